// Answers the monitoring queries about servers and replica sets.
//
// Invariant: a reply examines at most one page of sets, or the identifiers of one disk's sets.

package import Base
import FileTree
package import MasterState
import Placement
package import Wire

/// A read-only view of the supervisor for one query. Do not retain the view, because the
/// supervisor's next change would then copy the shared tables.
package struct ClusterReport {
    /// The maximum number of down servers that one reply checks for needed replicas. The check is
    /// expensive, so further servers are reported as needed.
    private static let searchLimit = 16

    private let supervisor: Supervisor
    private let context: MasterContext
    private var map: ClusterMap { context.metadata.cluster }
    private var sets: SetTable { supervisor.cluster.sets }
    private var servers: ServerMonitor { supervisor.cluster.servers }
    private var totals: SetTotals { supervisor.census.totals }
    private var check: CellCheck {
        CellCheck(goal: context.goal, in: servers.reportedView(context))
    }

    package init(_ supervisor: Supervisor, _ context: MasterContext) {
        (self.supervisor, self.context) = (supervisor, context)
    }

    // MARK: Totals

    package var setCounts: SetCounts {
        // A set that is not loaded yet is not known to serve, so it counts as waiting.
        let total = map.setCount - context.metadata.tree.stripes.columnCount
        return SetCounts(
            total: UInt64(total), healthy: UInt64(sets.counts.healthy),
            waiting: UInt64(sets.counts.waiting + total - (sets.count - sets.counts.columns)),
            underReplicated: UInt64(sets.counts.short))
    }

    package var summary: SetSummary {
        let members = map.diskRecords.map { [map] in ($0.id, map.setCount(on: $0.id)) }
        return totals.summary(
            members: Dictionary(uniqueKeysWithValues: members),
            uncounted: max(0, map.setCount - totals.count))
    }

    /// The drains, the rebalance plan and the progress of repairs.
    package var operations: CellOperations {
        CellOperations(
            draining: map.draining, rebalance: context.metadata.rebalancer.plan,
            unknownSets: sets.unknown.kept(context.metadata.restore, limit: Limits.reportedSets),
            repairBytes: totals.repairBytes, copyRate: totals.copyRate,
            repairWait: totals.repairWait(now: context.now),
            leading: (context.now - servers.since).wholeSeconds,
            usesJournals: context.metadata.tree.delegations.isEnabled == true)
    }

    // MARK: Servers

    package var impairedDisks: [ImpairedDisk] { supervisor.slowDisks.impaired(context) }

    /// The running disks that lack synced writes of a set that is not serving (C30).
    package var outdatedDisks: [DiskID] {
        let stopped = sets.unhealthy.prefix(Limits.reportedSets).compactMap { sets[$0] }
        let disks = stopped.flatMap { state in
            state.reports(context).map(\.disk).filter { state.isOutdated($0, context) }
        }
        return Set(disks).filter(servers.disks.isUp).sorted()
    }

    /// Broken links and stalled backfills. `cutOff` has the servers that cannot reach the leader.
    package func repairDiagnostics(cutOff: [BrokenLink]) -> RepairDiagnostics {
        let (broken, up) = (supervisor.cluster.links.broken, servers.up)
        let failedCallers = Dictionary(broken.map { ($0.to.unit, 1) }, uniquingKeysWith: +)
        let peers = Set(up.map(\.unit)).count - 1
        let stalledMoves = sets.stalled.prefix(Limits.reportedSets)
            .filter { supervisor.repairer.queue.openMove(of: $0) != nil }
            .compactMap { sets[$0]?.watch.stalledTime.wholeSeconds }
        return RepairDiagnostics(
            brokenLinks: broken.map { BrokenLink(from: $0.from, to: $0.to) } + cutOff,
            unreachable: up.filter { failedCallers[$0.unit] == peers },
            stalledCopies: sets.stalledCopies, planStalledSeconds: stalledMoves.max() ?? 0)
    }

    package func status(of records: [ServerRecord]) -> [ServerStatus] {
        var searches = 0
        func neededBy(_ server: ServerID) -> SetID? {
            searches += 1
            if searches > Self.searchLimit { return allSets(after: .none, limit: 1).first }
            return Retirement.neededSet(of: [server], isExact: false, supervisor.cluster, context)
        }
        return records.map { record in
            let state = servers.table[record.id] ?? ServerState(id: record.id)
            let away = state.isUp ? nil : servers.silence(of: record.id, context)
            let isOutdated = state.outdated.map { context.now - $0 < Limits.serverSilence } ?? false
            return ServerStatus(
                id: record.id, name: record.name, rack: record.rack, address: record.address,
                isUp: state.isUp, isRefused: state.isRefused && state.isUp || isOutdated,
                disks: servers.knownDisks(of: record.id, context),
                lost: map.disks(of: record.id).filter(servers.isLost).map(\.id),
                silence: away?.length.wholeSeconds ?? 0, isSilentLonger: away?.isLonger ?? false,
                neededBy: state.isUp ? nil : neededBy(record.id), connections: state.connections)
        }
    }

    // MARK: Pages of sets

    package func setMap(after last: SetID) -> SetMap {
        let (sets, next) = page(of: allSets(after: last, limit: Limits.mappedSets + 1))
        return SetMap(sets: sets, isLast: next == nil)
    }

    package func selectedSets(_ selection: SetSelection, after last: SetID) -> CellReply {
        let limit = Limits.mappedSets + 1
        let found: (sets: [SetStatus], next: SetID?)
        switch selection {
        case .named(let ids): found = page(of: Self.ascending(ids, after: last, limit: limit))
        case .disk(let disk):
            let ids = map.setIDs(on: disk) + totals.sets(targeting: disk)
            found = page(of: Self.ascending(ids, after: last, limit: limit))
        case .irregular:
            found = page(of: irregularSets(after: last, limit: limit), where: check.isIrregular)
        }
        return .sets(found.sets, next: found.next)
    }

    package func faults(after last: SetID) -> CellReply {
        let ids = irregularSets(after: last, limit: SetFault.page)
        guard !ids.isEmpty else { return .faults([], next: nil) }
        let faults = ids.compactMap { [check] id -> SetFault? in
            guard let state = sets.state(of: id, context) else { return nil }
            var status = state.status(context)
            if state.record.isColumn { status.groups = groups(of: [id]) }
            return check.fault(of: status)
        }
        return .faults(faults, next: ids.count == SetFault.page ? ids.last : nil)
    }

    /// The groups with these identifiers or columns, in ascending order.
    package func groups(of ids: [SetID]) -> [GroupStatus] {
        let stripes = context.metadata.tree.stripes
        let found = Set(ids + ids.flatMap { stripes.groups(listing: $0).map(\.key) })
        return found.sorted().compactMap { stripes[$0] }.map {
            supervisor.groups.state(of: $0, supervisor.cluster, context).status
        }
    }

    /// The first sets of `ids` that fit into a reply, and a cursor if any are left.
    private func page(of ids: [SetID], where isWanted: (SetStatus) -> Bool = { _ in true })
        -> (sets: [SetStatus], next: SetID?)
    {
        let examined = ids.prefix(Limits.mappedSets)
        let wanted = examined.compactMap { sets.state(of: $0, context)?.status(context) }.filter(
            isWanted)
        let fitting = wanted.prefix(fitting: Limits.frameHead / 2)
        if fitting.count < wanted.count { return (fitting, fitting.last?.id) }
        return (fitting, examined.count < ids.count ? examined.last : nil)
    }

    private func allSets(after last: SetID, limit: Int) -> [SetID] {
        guard last.rawValue < .max else { return [] }
        return map.setRecords(from: SetID(rawValue: last.rawValue + 1), limit: limit).map(\.key)
    }

    /// The sets that may be irregular. Every set qualifies until a new leader has loaded its table.
    private func irregularSets(after last: SetID, limit: Int) -> [SetID] {
        guard sets.isComplete(context) else { return allSets(after: last, limit: limit) }
        let ids = [sets.unhealthy, supervisor.census.flagged].flatMap {
            $0.ids(after: last, limit: limit)
        }
        return Self.ascending(ids, after: last, limit: limit)
    }

    /// The lowest identifiers above `last`, without duplicates.
    private static func ascending(_ ids: [SetID], after last: SetID, limit: Int) -> [SetID] {
        Array(Set(ids).filter { $0 > last }.sorted().prefix(limit))
    }
}
