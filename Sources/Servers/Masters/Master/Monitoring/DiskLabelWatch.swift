// Logs the labels that chunk servers report for their disks, and one event for each failed disk.

import Base
import MasterState
import Node
import Supervisor
import Wire

struct DiskLabelWatch: Sendable {
    private static let period = Interval.seconds(2)
    /// The disks of a process start and stop at slightly different times.
    private static let grace = Interval.seconds(5)
    private static let batch = 256

    private var next = Instant.zero
    /// When each disk was first seen to differ from its logged state.
    private var differing: [ServerID: Instant] = [:]

    mutating func record(
        _ reported: [ServerID: DiskLabel], _ servers: ServerMonitor, _ context: inout MasterContext
    ) {
        guard context.now >= next, !reported.isEmpty, context.isUpgraded,
            !context.proposals.isPending(.diskLabel)
        else { return }
        next = context.now + Self.period
        for operation in changes(reported, servers, context).prefix(Self.batch) {
            context.submit(.operate(operation), for: .diskLabel)
        }
    }

    private mutating func changes(
        _ reported: [ServerID: DiskLabel], _ servers: ServerMonitor, _ context: MasterContext
    ) -> [Operation] {
        let (all, earlier) = (servers.all, exchange(&differing, with: [:]))
        let running = Set(all.filter(servers.isUp).map(\.unit))
        var operations: [Operation] = []
        for server in all where running.contains(server.unit) {
            let (logged, isUp) = (context.metadata.cluster.labelled(server), servers.isUp(server))
            // This master's report of a disk that is down may predate the logged label.
            guard let label = (isUp ? reported[server] : nil) ?? logged?.label ?? reported[server],
                context.metadata.cluster.server(server) != nil
            else { continue }
            var hasFailed = logged?.hasFailed ?? false
            let isFailing =
                !isUp || servers.knownDisks(of: server, context).contains(where: \.hasFailed)
            if isFailing != hasFailed {
                let since = earlier[server] ?? context.now
                differing[server] = since
                if !isFailing || context.now - since >= Self.grace { hasFailed = isFailing }
            }
            guard label != logged?.label || hasFailed != logged?.hasFailed else { continue }
            operations.append(.labelDisk(label, hasFailed: hasFailed))
        }
        return operations
    }
}
