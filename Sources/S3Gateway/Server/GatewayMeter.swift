// Counts the connections and requests of a gateway, for its limits, its shutdown and its metrics.

import Base
import Platform
import S3Protocol
import Wire

final class GatewayMeter: Sendable {
    private struct State {
        var connections = 0
        var requests = 0
        var isDraining = false
        var times: [S3Operation?: Distribution] = [:]
        var statuses: [Int: UInt64] = [:]
        var (received, sent) = (0 as UInt64, 0 as UInt64)
    }
    private let state = Monitor(State())

    /// Returns false if the connection is beyond the limit. It counts until `disconnect` anyway.
    func connect() -> Bool {
        state.withLock { state in
            state.connections += 1
            return state.connections <= S3Limits.connections
        }
    }
    func disconnect() { state.withLock { $0.connections -= 1 } }

    func beginRequest() { state.withLock { $0.requests += 1 } }
    func endRequest(_ operation: S3Operation?, _ entry: AccessLog.Entry, took time: Interval) {
        state.withLock { state in
            state.requests -= 1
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
