// Measures the latency of client requests and disk syncs, and collects a server's metrics.

import Base
import LogStore
import Platform
import Transport
import Wire

struct LoopMeter {
    private var requests = [Distribution](repeating: Distribution(), count: RequestNames.all.count)
    private var syncs = Distribution()
    /// The start time of each sync in progress.
    private var open: [DiskOperation: Instant] = [:]
    /// The most recent slow syncs.
    private var slowSyncs: [(since: Instant, end: Instant)] = []
    /// Requests and syncs that take at least this long count as slow.
    private static let slow = (
        request: Interval.milliseconds(500), sync: Interval.milliseconds(100)
    )
    private var slowLog = LogThrottle()
    /// The callbacks that wait for the core's metrics, in the order in which the core was asked.
    private var waiting: [(scope: MeasureScope, callbacks: [([Measure]) -> Void])] = []

    /// Records the first reply to a request. For a slow request, returns a log line with the likely
    /// cause, at most once a second.
    mutating func answered(_ request: ClientBudget.Request, at now: Instant) -> String? {
        let time = now - request.since
        requests[request.number].add(time)
        guard time >= Self.slow.request else { return nil }
        let name = RequestNames.all[request.number]
        guard !RequestNames.isPatient(name), let others = slowLog.admit(now: now) else {
            return nil
        }
        // A sync that took a small part of the time does not explain it.
        let sync = slowSyncs.filter { $0.end > request.since }.map { $0.end - $0.since }
            .filter { $0 * 4 >= time }.max()
        let disk = sync.map { "a write to this disk took \($0.nanoseconds / 1_000_000) ms" }
        return "slow: \(name) took \(time.nanoseconds / 1_000_000) ms: "
            + (disk ?? "it waited for a client, for replicas or in a queue; this disk was not slow")
            + others
    }
    mutating func began(_ effect: DiskEffect, at now: Instant) {
        switch effect {
        case .write(let operation, _, _, _, durable: true), .sync(let operation, _):
            open[operation] = now
        default: break
        }
    }
    mutating func ended(_ operation: DiskOperation, at now: Instant) {
        guard let since = open.removeValue(forKey: operation) else { return }
        syncs.add(now - since)
        guard now - since >= Self.slow.sync else { return }
        if slowSyncs.count == 16 { slowSyncs.removeFirst() }
        slowSyncs.append((since, now))
    }

    /// Registers a callback for the metrics. Returns true if the core has not been asked yet.
    mutating func ask(_ scope: MeasureScope, _ hear: @escaping ([Measure]) -> Void) -> Bool {
        guard let index = waiting.firstIndex(where: { $0.scope == scope }) else {
            waiting.append((scope, [hear]))
            return true
        }
        waiting[index].callbacks.append(hear)
        return false
    }
    /// Adds the shell's metrics to those of the core, and passes them to the first callbacks.
    mutating func hear(_ ofCore: [Measure], _ transport: TransportStatistics) {
        let own = [
            Measure(.connections, transport.open), Measure(.badFrames, transport.badFrames),
            Measure(.refused, transport.refusedHandshakes),
            Measure(.received, transport.received), Measure(.sent, transport.sent),
            Measure(.diskSyncs, syncs),
            Measure(.busyTime, time: Measure.threadBusyTime),
        ]
        let times = zip(RequestNames.all, requests).compactMap { name, times in
            times.count == 0 ? nil : Measure(.requests, times, MeasureLabel("operation", name))
        }
        let all = ofCore + own + times + Measure.ofProcess
        guard !waiting.isEmpty else { return }
        for hear in waiting.removeFirst().callbacks { hear(all) }
    }
}
