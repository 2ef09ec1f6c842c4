// Composes and sends one turn's orders to chunk servers.
//
// Invariants:
//  1. Orders go out in reply to every report, and at once to the members of a set that changed.
//  2. A configuration is sent until the member reports its epoch.
//  3. A server gets no orders for its sets while some of its reports are unprocessed. Those may
//     show that the masters have lost state (C10, S6).
//  4. No server gets orders for its sets once the masters have lost entries (M22).

import Base
import FileTree
import MasterState
import Wire

struct OrderWriter {
    /// The byte budgets of one turn. Once `listBytes` is spent, replies omit the orders for sets.
    private static let listBytes = 128 << 10
    private static let answerBytes = 2 << 20
    private static let configurationsPerPage = 1_024
    private static let discardsPerPage = 256

    private let masters: Membership
    private let secret: PermitSecret
    private let moves: [SetID: ReplicaMove]
    private let fenceVersion: UInt64
    private let changesSets: Bool

    init(
        masters: Membership, secret: PermitSecret, moves: [SetID: ReplicaMove], changesSets: Bool,
        _ context: MasterContext
    ) {
        (self.masters, self.moves, self.changesSets) = (masters, moves, changesSets)
        self.secret = PermitSecret(
            number: secret.number, bytes: secret.bytes, time: context.logTime)
        fenceVersion = context.metadata.sessions.fenceVersion
    }

    func sendDue(_ cluster: inout LiveCluster, _ context: inout MasterContext) {
        var bytes = 0
        while bytes < Self.answerBytes, let server = cluster.orders.nextAnswer() {
            bytes += send(to: server, withSets: bytes < Self.listBytes, &cluster, &context)
        }
        bytes = 0
        while bytes < Self.listBytes, let server = cluster.orders.nextOwed() {
            // Skip a busy server. It reports again soon, and the reply carries the next page.
            let history = cluster.orders.history(of: server)
            if history.isBusy, history.fences == fenceVersion { continue }
            bytes += send(to: server, withSets: true, &cluster, &context)
        }
    }

    /// Sends one server its orders. Returns their size in bytes.
    private func send(
        to server: ServerID, withSets: Bool, _ cluster: inout LiveCluster,
        _ context: inout MasterContext
    ) -> Int {
        context.work.servers += 1
        let history = cluster.orders.history(of: server)
        let fences = cluster.servers.table.read(server) { $0.fences } ?? 0
        let sessions = fences != fenceVersion ? context.metadata.sessions.fences : nil
        var next = ServerOrders(
            isLeader: true, leader: context.id, wantsAllSets: false, configurations: [],
            drops: [], cuts: [], scrub: context.metadata.scrubs.order(of: server),
            fences: FenceList(version: fenceVersion, sessions: sessions),
            masters: masters, isRemoved: context.metadata.cluster.hasRemoved(server))
        let isCurrent = !cluster.servers.hasUnreadReports(server)
        let disks =
            isCurrent && changesSets ? context.metadata.cluster.disks(of: server).map(\.id) : []
        var hasUnreported = false
        for disk in disks where withSets && !cluster.servers.table.absent.contains(disk) {
            let own = cluster.sets.on(disk)
            hasUnreported = hasUnreported || own.unreportedCount > 0
            if !own.unconfigured.isEmpty, cluster.servers.inventory(of: server).isSettled {
                let due = own.unconfigured.rotation(
                    after: history.lastConfigured, limit: Self.configurationsPerPage)
                let page = configurations(of: due, for: disk, cluster, context)
                context.work.sets += UInt64(page.count)
                next.configurations += page
            }
            let examined = addRepairs(own, on: disk, history, to: &next, cluster, context)
            context.work.sets += UInt64(examined)
            addDeletions(on: disk, fences: fences, to: &next, cluster, context)
        }
        if disks.count > 1 {
            next.configurations = next.configurations.prefix(fitting: ServerOrders.bytesPerList)
        }
        next.fills = next.fills.prefix(fitting: ServerOrders.bytesPerList)
        next.discards = next.discards.prefix(fitting: ServerOrders.bytesPerList)
        // While reports are unprocessed, a reported set can appear to be missing. Requesting all
        // sets again would enlarge the backlog.
        let isBehind = cluster.reviews.changedCount > 0 || !cluster.servers.backlog.isEmpty
        let isKnown = withSets && isCurrent && !(hasUnreported && isBehind)
        next.wantsAllSets = cluster.servers.requestsAllSets(
            of: server, answering: history.report, hasUnreported: isKnown ? hasUnreported : nil,
            context)
        sendPermitRules(to: server, &cluster, &context)
        let keys = cluster.orders.keyLists.frame(for: server, secret, context)
        if let keys { context.send(.server(server), keys) }
        let frame = next.frame(request: history.report)
        context.send(.server(server), frame)
        cluster.orders.noteSent(next, to: server, isComplete: withSets)
        if !withSets, isCurrent { cluster.orders.owe(server) }
        return frame.head.count + (keys?.head.count ?? 0)
    }

    /// Sends the last barrier, which a server needs before it serves any set.
    private func sendPermitRules(
        to server: ServerID, _ cluster: inout LiveCluster, _ context: inout MasterContext
    ) {
        if context.metadata.tree.hasVolumes, context.isConnected(.server(server)) {
            let receipt = cluster.servers.table.read(server) { $0.receipt } ?? VolumeReceipt()
            let notice = cluster.notices.next(to: server, receipt: receipt, fences: fenceVersion)
            context.send(.server(server), notice)
        }
    }

    /// The configurations that the disk has not adopted. `due` may be outdated, so each is checked.
    @inline(never) private func configurations(
        of due: [SetID], for disk: DiskID, _ cluster: LiveCluster, _ context: MasterContext
    ) -> [SetView] {
        let unadopted = due.filter { set in
            guard let state = cluster.sets[set] else { return false }
            return state.report(from: disk, context)?.epoch != state.configuration.epoch
        }
        return unadopted.lazy.compactMap { set in
            var view = cluster.servers.locate(set, context)
            view?.number = context.metadata.requiredNumber(of: set)
            view?.isDoubted = false
            return view
        }
        .prefix(fitting: ServerOrders.bytesPerList)
    }

    /// Adds backfills and deletions of stray replicas. Returns the number of examined sets.
    private func addRepairs(
        _ own: SetsOnDisk, on disk: DiskID, _ history: OrderQueue.History,
        to next: inout ServerOrders, _ cluster: LiveCluster, _ context: MasterContext
    ) -> Int {
        let (last, limit) = (history.lastDiscarded, Self.discardsPerPage)
        next.discards += cluster.sets.unknown.discards(
            on: disk, after: last, limit: limit, context.metadata.restore)
        for set in own.filling {
            guard let state = cluster.sets[set], let target = state.fill, !state.isFrozen,
                !state.isChanging, state.primaryReport(context)?.learner?.disk != target,
                // A disk that this leader has not heard may know of a later history (M22).
                let record = context.disk(target),
                cluster.servers.hasReported(record.server),
                let address = context.metadata.cluster.server(record.server)?.address
            else { continue }
            let learner = DiskLocation(
                disk: target, server: record.server, address: address,
                isUp: cluster.servers.isUp(record, now: context.now))
            next.fills.append(
                FillOrder(set: set, epoch: state.configuration.epoch, learner: learner))
        }
        let (discards, disks) = (
            own.discards.rotation(after: last, limit: limit), cluster.servers.disks
        )
        for set in discards {
            // Check the set again before a deletion, because its last review may be outdated.
            guard var state = cluster.sets[set], let record = context.metadata.cluster.set(set)
            else {
                continue
            }
            state.set(record, state.condition(under: record, disks, context), now: context.now)
            if state.discardableStrays(moves, disks, context).contains(disk) {
                next.discards.append(record.configuration)
            }
        }
        return own.filling.count + discards.count
    }

    private func addDeletions(
        on disk: DiskID, fences: UInt64, to next: inout ServerOrders, _ cluster: LiveCluster,
        _ context: MasterContext
    ) {
        next.drops += context.metadata.pendingDrops(
            ledBy: disk, limit: ServerOrders.dropsPerPage - next.drops.count,
            through: { cluster.lastDeletion(in: $0, context) }, where: cluster.sets.takesOrders)
        next.cuts += context.metadata.pendingCuts(
            ledBy: disk, limit: ServerOrders.cutsPerPage - next.cuts.count
        ) { cluster.sets.takesOrders($0) }
        guard cluster.orders.findsEnds(disk) else { return }
        next.ends += context.metadata.owedEnds(
            through: fences, limit: ServerOrders.cutsPerPage - next.ends.count
        ) { $0.configuration.primary == disk && cluster.sets.takesOrders($0) }
    }
}
