// Counts the connections and requests of a gateway, for its limits, its shutdown and its metrics.
//
// Invariant: requests without a signature and idle connections never take the place of a signed
// request (G19).

import Base
import NIOCore
import Platform
import S3Protocol
import Wire

final class GatewayMeter: Sendable {
    private struct State {
        var connections = 0
        /// The connections without a request, and since when.
        var idle: [ObjectIdentifier: (channel: any Channel, since: Instant)] = [:]
        var (signed, unsigned) = (0, 0)
        var requests: Int { signed + unsigned }
        var isDraining = false
        var times: [S3Operation?: Distribution] = [:]
        var statuses: [Int: UInt64] = [:]
        var (received, sent) = (0 as UInt64, 0 as UInt64)
    }
    private let state = Monitor(State())

    /// Returns an idle connection that must be closed to make room.
    func connect(_ channel: any Channel) -> (any Channel)? {
        let now = BootClock.now()
        return state.withLock { state in
            state.connections += 1
            defer { state.idle[ObjectIdentifier(channel)] = (channel, now) }
            guard state.connections > S3Limits.connections,
                let oldest = state.idle.min(by: { $0.value.since < $1.value.since })
            else { return nil }
            return state.idle.removeValue(forKey: oldest.key)?.channel
        }
    }
    func disconnect(_ channel: any Channel) {
        state.withLock { state in
            state.connections -= 1
            state.idle[ObjectIdentifier(channel)] = nil
        }
    }
    func noteIdle(_ channel: any Channel) {
        let now = BootClock.now()
        state.withLock { $0.idle[ObjectIdentifier(channel)] = (channel, now) }
    }

    /// Returns false if the request is beyond the limit. It counts until `endRequest` anyway.
    func beginRequest(on channel: (any Channel)?, isSigned: Bool) -> Bool {
        state.withLock { state in
            if let channel { state.idle[ObjectIdentifier(channel)] = nil }
            if isSigned { state.signed += 1 } else { state.unsigned += 1 }
            return (isSigned ? state.signed : state.unsigned) <= S3Limits.requests
        }
    }
    func endRequest(_ operation: S3Operation?, _ entry: AccessLog.Entry, took time: Interval) {
        state.withLock { state in
            if entry.isSigned { state.signed -= 1 } else { state.unsigned -= 1 }
            state.times[operation, default: Distribution()].add(time)
            state.statuses[entry.status, default: 0] += 1
            state.received += entry.received
            state.sent += entry.sent
        }
    }

    var isDraining: Bool { state.withLock { $0.isDraining } }

    /// Waits for the requests in progress. Returns the number that is left after `limit`.
    func drain(within limit: Interval) -> Int {
        state.withLock { $0.isDraining = true }
        return state.wait(atMost: limit) { $0.requests == 0 ? 0 : nil }
            ?? state.withLock { $0.requests }
    }

    var measures: [Measure] {
        let state = state.withLock { $0 }
        let times = state.times.map { ($0?.rawValue ?? "other", $1) }.sorted { $0.0 < $1.0 }
        return times.map { Measure(.s3Requests, $1, MeasureLabel("operation", $0)) }
            + state.statuses.sorted { $0.key < $1.key }.map {
                Measure(.s3Responses, $1, MeasureLabel("status", "\($0)"))
            } + [
                Measure(.s3Received, state.received), Measure(.s3Sent, state.sent),
                Measure(.s3Connections, UInt64(state.connections)),
            ]
    }
}
