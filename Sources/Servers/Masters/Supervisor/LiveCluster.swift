// What the leader currently knows of servers, links and replica sets. `ClusterMap` is the durable
// counterpart in the log. Each table changes only through its own methods.

package import Base
import FileTree
import MasterState
package import Placement
package import Wire

/// The facts about the whole cell on which the state of every set depends.
struct CellConditions: Equatable, Sendable {
    var goal: Redundancy?
    var enforcedGoal: Redundancy?
    /// The classes of volumes, in ascending order of their goals.
    var setClasses: [SetClass] = []
    var trashTime = Interval.zero
    var adoption = Adoption.notOrdered
    var unreportedDisk: DiskID?
    var unusedRestore: UInt32?
    var awaitsAbsentList = false

    init() {}

    init(_ cluster: LiveCluster, _ context: MasterContext) {
        (goal, enforcedGoal) = (context.goal, context.metadata.settings.enforcedGoal)
        (setClasses, trashTime) = (context.metadata.tree.setClasses, context.trashTime)
        (adoption, unusedRestore) = (
            context.metadata.restore.adoption, context.metadata.unusedRestore
        )
        unreportedDisk = SetAdoption.unreportedDisk(cluster.servers, context)
        awaitsAbsentList = AbsentDisks.awaitsList(cluster.servers, context)
    }
}

package struct LiveCluster: Sendable {
    package var servers: ServerMonitor
    var links = LinkMonitor()
    var sets = SetTable()
    var views = PlacementViews()
    /// The sets that need a review, and the servers that need orders.
    var reviews = ReviewQueue()
    var orders = OrderQueue()
    var deletions = DeletionGate()
    var notices = PermitNotices()
    /// The sets for which writers wait, or have waited recently (C41).
    var starved: [SetID: Starvation] = [:]
    /// The conditions as of the last round.
    var conditions = CellConditions()

    init(_ context: MasterContext) {
        servers = ServerMonitor(context)
        // Review open sets first, so that chunks can be placed before all sets are loaded.
        for set in context.metadata.cluster.openSetIDs.suffix(Limits.reportedSets) {
            reviews.add(set, isUrgent: true)
        }
        reviews.addAllSets()
    }

    /// Queues the sets of a disk for a review. Open sets come first, because clients wait for them.
    mutating func queueSets(on disk: DiskID) {
        for set in sets.on(disk).notFull.prefix(64) { reviews.add(set, isUrgent: true) }
        reviews.addSets(on: disk)
    }

    /// Drops what is derived from the records of the servers.
    mutating func forgetServers() {
        servers.forgetNames()
        views.forgetHosts()
    }

    /// Starts to probe the link between the servers of two disks.
    mutating func suspectLink(_ one: DiskID, _ other: DiskID, _ context: MasterContext) {
        guard let one = context.disk(one), let other = context.disk(other) else { return }
        links.suspect(one.server, other.server)
    }

    // MARK: Disks and goals

    /// The disks as of the last round.
    package var disks: [ClusterView.Disk] { views.cell.disks }

    /// The lowest and the highest goal of the cell and its volumes.
    package func goals(_ context: MasterContext) -> ClosedRange<Redundancy> {
        let (cell, fixed) = (context.goal, conditions.setClasses.map(\.goal).filter { $0 != 0 })
        let lowest = min(cell, cell.overridden(by: fixed.first ?? 0))
        return lowest...max(cell, cell.overridden(by: fixed.last ?? 0))
    }

    /// Whether the cell, or too many of its disks, have less than 5 % of free space.
    package func isNearlyFull(_ context: MasterContext) -> Bool {
        guard let space = servers.statistics(context) else { return false }
        if space.free < space.capacity / 20 { return true }
        let reports = servers.table.states.flatMap(servers.diskReports)
        let full = reports.count { !$0.hasFailed && $0.used > $0.capacity - $0.capacity / 20 }
        return full > 0 && context.goal.isShort(max(reports.count, disks.count) - full)
    }

    /// Whether the disks for a volume's class are full.
    package func isFull(_ setClass: SetClass) -> Bool { views.full.contains(setClass) }
    package func isCrowded(_ setClass: SetClass) -> Bool { views.isCrowded(setClass) }

    /// Whether a new chunk can get no set, not even one that would refuse its data.
    package func refusesChunks(of setClass: SetClass) -> Bool {
        isFull(setClass) && views[setClass]?.sets.isEmpty == true && !reviews.isCatchingUp
    }

    /// Whether writers need new sets before they ask for them, because a disk is filling early.
    /// A large cell has too many writers for that.
    package func steersWriters(_ context: MasterContext) -> Bool {
        context.isSmallCell && disks.contains { !$0.hasFailed && views.cell.isFillingEarly($0) }
    }

    // MARK: Sets

    package var openSets: [SetID] { Array(sets.open) }
    package var hasWaitingSets: Bool { sets.counts.waiting > 0 }
    /// Whether deletions are waiting for the archive (A3).
    package var awaitsArchive: Bool { deletions.isWaiting }
    /// Whether a disk stores a set that the log does not know.
    package var hasUnknownSets: Bool { !sets.unknown.isEmpty }

    package func configuration(ofServing set: SetID) -> SetConfiguration? {
        sets[set].flatMap { $0.isServing && !$0.configuration.isLost ? $0.configuration : nil }
    }

    /// Whether the set has irreparable damage, or has not served for `outage`.
    package func mayBeLost(_ set: SetID, after outage: Interval, now: Instant) -> Bool {
        guard let state = sets[set] else { return false }
        return state.configuration.acceptsLoss || state.configuration.isLost
            || state.condition.isDamaged && state.configuration.members.count == 1
            || state.idleSince.map { now - $0 >= outage } ?? false
    }

    /// The last deletion order that a set may get. A full disk does not wait for the archive (A3).
    func lastDeletion(in set: SetID, _ context: MasterContext) -> UInt64 {
        let needsSpace = sets[set]?.configuration.members.contains { disk in
            views.cell.obstacle(disk) == .isFull
                || context.disk(disk).map(servers.refusesData) == true
        }
        return needsSpace == true ? .max : deletions.cleared
    }

    /// The highest record number that a member has reported.
    package func lastRecord(of set: SetConfiguration, _ context: MasterContext) -> RecordNumber? {
        guard let state = sets.state(of: set.set, context) else { return nil }
        return set.members.compactMap { state.report(from: $0, context)?.prepared }.max()
    }

    /// The lowest fence version or barrier time that all primaries have confirmed; nil if unknown.
    /// A set without a live member is ignored, because it learns the value before it serves again.
    package func enforced<Value: Comparable>(
        upTo newest: Value, _ context: MasterContext,
        _ confirmed: (_ fences: UInt64, VolumeReceipt) -> Value
    ) -> Value? {
        guard sets.isComplete(context), !reviews.isCatchingUp, sets.counts.blockingFences == 0
        else {
            return nil
        }
        var lowest = newest
        for disk in context.metadata.cluster.diskRecords
        where servers.disks.isUp(disk.id) && sets.on(disk.id).primaryCount > 0 {
            guard let value = servers.table.read(disk.server, { confirmed($0.fences, $0.receipt) })
            else { return nil }
            lowest = min(lowest, value)
        }
        return lowest
    }
}
