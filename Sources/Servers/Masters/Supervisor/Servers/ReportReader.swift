// Processes the reports of chunk servers.
//
//   the report has                       the leader
//   a new name, address or incarnation   registers the server through the log
//   an unloaded set, as the log has it   stages the report until the set's first review
//   a set that has changed               queues the set for a review
//   a set in an epoch above the log's    freezes the set and deletes nothing (C10, S6)
//   completed deletions and truncations  confirms them through the log, in batches
//
// Invariant: every report is answered at once. Its sets may be processed in a later turn.

package import Base
import MasterState
package import Wire

extension ServerReport {
    /// Reports up to this size are processed on arrival. Larger ones go through the backlog.
    fileprivate static let smallBytes = 1 << 10

    /// Decodes a small report completely, and only the heading of a large one.
    package init(onArrivalOf frame: Frame) throws(DecodeError) {
        self = try frame.head.count <= Self.smallBytes ? Self(frame) : Self(headingOf: frame)
    }
}

/// Identifies one replica of a set.
struct ReplicaKey: Hashable, Sendable {
    var set: SetID
    var disk: DiskID
}

struct ReportReader: Sendable {
    private struct CutKey: Hashable, Sendable {
        var chunk: ChunkID
        var truncation: UInt32
    }

    private static let bytesPerTurn = 64 << 10
    /// Reports stay in the backlog while this many sets await a review.
    private static let changedSetLimit = 2_048
    private static let confirmedPerDisk = 4_096

    /// The deletions and truncations whose confirmation has been proposed.
    private var confirmingDrops: Set<UInt64> = []
    private var confirmingCuts: Set<CutKey> = []
    /// The replicas that raised an alarm, because they appeared after their restored set resumed.
    private var alarmed: Set<ReplicaKey> = []

    mutating func receive(
        _ report: ServerReport, in frame: Frame, _ cluster: inout LiveCluster,
        _ slowDisks: inout SlowDiskDetector, _ context: inout MasterContext
    ) {
        let (server, isSmall) = (report.server, frame.head.count <= ServerReport.smallBytes)
        var report = report
        context.work.servers += 1
        if !isSmall, let known = cluster.servers.table.read(server, { $0.connections }) {
            report.connections = known
        }
        cluster.servers.recordHeading(of: report, number: frame.request, &context)
        cluster.orders.oweAnswer(to: server, report: frame.request)
        let hasRoom = report.sets.isEmpty || cluster.reviews.changedCount < Self.changedSetLimit
        if isSmall, hasRoom, !cluster.servers.backlog.contains(server) {
            read(report, number: frame.request, &cluster, &slowDisks, &context)
        } else {
            cluster.servers.postpone(frame, from: server)
        }
    }

    static func canReadBacklog(_ cluster: LiveCluster) -> Bool {
        !cluster.servers.backlog.isEmpty && cluster.reviews.changedCount < changedSetLimit
    }

    /// Processes one turn's share of the backlog.
    mutating func readBacklog(
        _ cluster: inout LiveCluster, _ slowDisks: inout SlowDiskDetector,
        _ context: inout MasterContext
    ) {
        var bytes = 0
        while bytes < Self.bytesPerTurn, Self.canReadBacklog(cluster),
            let (frame, server) = cluster.servers.takePostponed()
        {
            bytes += frame.head.count
            do throws(DecodeError) {
                read(try ServerReport(frame), number: frame.request, &cluster, &slowDisks, &context)
            } catch {
                context.report("ignoring an invalid report from chunk server \(server): \(error)")
                cluster.servers.dropPage(of: server)
            }
            if !cluster.servers.backlog.contains(server) { cluster.orders.owe(server) }
        }
    }

    private mutating func read(
        _ report: ServerReport, number: UInt64, _ cluster: inout LiveCluster,
        _ slowDisks: inout SlowDiskDetector, _ context: inout MasterContext
    ) {
        SetAdoption.collectRestores(in: report, &cluster.sets.unknown, context)
        let isForeign = cluster.servers.rejectIfForeign(report, &context)
        for set in report.sets where !isForeign {
            guard let index = report.disks.firstIndex(where: { $0.disk == set.disk }) else {
                continue
            }
            let changed = record(set, from: report.disks[index].incarnation, &cluster, &context)
            if !set.slow.isEmpty, let changed { slowDisks.suspectMembers(of: changed, context) }
        }
        confirm(report, cluster.sets, &context)
        cluster.servers.recordBody(of: report, number: number)
    }

    /// Stores the report of one replica. Returns the set's state if the report has changed it.
    private mutating func record(
        _ set: SetReport, from incarnation: Incarnation, _ cluster: inout LiveCluster,
        _ context: inout MasterContext
    ) -> SetState? {
        func alarm(_ detail: String) {
            let name = cluster.servers.name(of: set.disk, context)
            context.report("\(name) has set \(set.set)\(detail)", isAlarm: true)
        }
        context.work.sets += 1
        if cluster.sets.stage(set, from: incarnation, context) {
            context.inference.observe(set, context.metadata)
            return nil
        }
        guard let state = cluster.sets.load(set.set, context) else {
            if cluster.sets.unknown.put(
                Replica(set, incarnation: incarnation), of: set.set,
                isDiscarded: context.metadata.restore.isDiscarded(set.set))
            {
                alarm(", which the masters do not know; the replica is kept; run martlet fsck")
            }
            return nil
        }
        let current = state.configuration
        let replica = Replica(set, incarnation: incarnation, sharing: current.members)
        if let old = state.replica(on: set.disk) {
            if old == replica { return nil }
            // The disk has since moved to another server, whose report came first.
            if old.incarnation > incarnation, old.isCurrent(context) { return nil }
        }
        if set.isUnseen(context), alarmed.insert(ReplicaKey(set: set.set, disk: set.disk)).inserted
        {
            alarm(
                " in epoch \(set.epoch), which was unknown when the set was adopted; the "
                    + "replica is kept, because it may have newer data; run martlet fsck")
        }
        let isAhead = set.epoch > current.epoch && !state.isFrozen
        if isAhead {
            alarm(
                " in epoch \(set.epoch), but the log has only epoch \(current.epoch): the "
                    + "masters have lost state; the set is frozen; see docs/operating/RESTORE.md")
        }
        cluster.reviews.add(state)
        context.inference.observe(set, context.metadata)
        return cluster.sets.record(replica, of: set.set, freezes: isAhead)
    }

    /// Logs the deletions and truncations that a primary has completed, if they are still pending.
    private mutating func confirm(
        _ report: ServerReport, _ sets: SetTable, _ context: inout MasterContext
    ) {
        let limit = Self.confirmedPerDisk
        if !report.dropped.isEmpty {
            let done = Set(report.dropped)
            let orders = context.metadata.cluster.disks(of: report.server).flatMap {
                context.metadata.pendingDrops(ledBy: $0.id, limit: limit, where: sets.takesOrders)
            }.map(\.order).filter { done.contains($0) && confirmingDrops.insert($0).inserted }
            if !orders.isEmpty { context.submit(.confirmDrops(orders), for: .confirm) }
        }
        if !report.cut.isEmpty {
            let done = Set(report.cut.map { CutKey(chunk: $0.chunk, truncation: $0.truncation) })
            let cuts = context.metadata.cluster.disks(of: report.server).flatMap {
                context.metadata.pendingCuts(ledBy: $0.id, limit: limit, where: sets.takesOrders)
            }.filter { cut in
                let key = CutKey(chunk: cut.chunk, truncation: cut.truncation)
                return done.contains(key) && confirmingCuts.insert(key).inserted
            }
            if !cuts.isEmpty { context.submit(.confirmCuts(cuts), for: .confirm) }
        }
        if !report.ends.isEmpty { context.submit(.confirmEnds(report.ends), for: .confirm) }
    }

    mutating func finishConfirmation() { (confirmingDrops, confirmingCuts) = ([], []) }
}
