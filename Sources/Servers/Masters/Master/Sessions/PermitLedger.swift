// Records which sessions have write permits for which sets, by volume. A barrier voids only those
// permits, and its snapshot can be read once those sets have confirmed that (V10, V24).
//
// Invariants:
//  1. Every write permit is in the ledger, has expired, is refused by its set, or was issued up to
//     the horizon.
//  2. A new permit starts after the last time through which permits were voided.
//
// This state is not replicated. A new leader sets the horizon, and so voids all earlier permits.

import Base
import FileTree
import MasterState
import Supervisor
import Wire

struct PermitLedger: Sendable {
    /// The start of the last write permit of each session and for each set.
    private struct Grants: Sendable {
        var sessions: [SessionID: Timestamp] = [:]
        var sets: [SetID: Timestamp] = [:]
    }
    /// The sets that have yet to confirm a barrier.
    private struct Wait: Sendable {
        let time: Timestamp
        let volumes: [VolumeID]
        var sets: [SetID]
    }
    private static let pruneInterval = Interval.seconds(60)

    private var grants: [VolumeID: Grants] = [:]
    @Indirect private var files = PermitHolders()
    /// The time through which a clone has voided the permits of each session.
    private var voided: [SessionID: Timestamp] = [:]
    private var waits: [BarrierNumber: Wait] = [:]
    /// Nil until the cell has a volume.
    private var horizon: Timestamp?
    private var awaitsHorizon = false
    private var lastBarrier = BarrierNumber.none
    private var lastVoid = Timestamp.zero
    private var nextPrune = Instant.zero
    /// A counter that rises whenever a snapshot may have become readable.
    private(set) var releases: UInt64 = 0

    var awaitsReceipts: Bool { awaitsHorizon || !waits.isEmpty }
    /// The horizon, until every server has confirmed it.
    var awaitedHorizon: Timestamp? { awaitsHorizon ? horizon ?? .zero : nil }

    // MARK: Permits

    /// The start of a new permit. It is backdated, so that a barrier that is proposed but not yet
    /// applied also voids the permit.
    func start(_ context: MasterContext) -> Timestamp {
        max(context.metadata.time, lastVoid + Interval(nanoseconds: 1))
    }

    mutating func record(_ holder: Permit.Holder, writing file: InodeID, _ context: MasterContext) {
        guard horizon != nil else { return }
        let (volume, time) = (context.metadata.tree.volume(of: file), start(context))
        grants[volume, default: Grants()].sessions[holder.session] = time
        grants[volume]?.sets[holder.set] = time
        files.record(.init(session: holder.session, key: holder.key, start: time), of: file)
    }

    /// Whether any key but this one may have a write permit for one of the chunks.
    func hasPermit(for chunks: [LayoutChunk], beside key: UInt64) -> Bool {
        awaitsHorizon || files.holders(of: chunks).contains { $0.key != key }
    }

    /// Voids the write permits for chunks. Returns the time that their sets must confirm, if any.
    mutating func voidPermits(
        for chunks: [LayoutChunk], _ cluster: inout LiveCluster, _ context: MasterContext
    ) -> Timestamp? {
        let all = files.holders(of: chunks)
        let fresh = all.filter { [voided] in $0.start > voided[$0.session] ?? .zero }
        void(Set(fresh.map(\.session)), &cluster, context)
        for holder in fresh { voided[holder.session] = lastVoid }
        let times = all.compactMap { [voided] in voided[$0.session] }
        return (times + [awaitedHorizon].compactMap(\.self)).max()
    }

    /// Each notice to the chunk servers needs a later time than the one before.
    private mutating func void(
        _ sessions: Set<SessionID>, _ cluster: inout LiveCluster, _ context: MasterContext
    ) {
        guard !sessions.isEmpty else { return }
        lastVoid = start(context)
        cluster.voidPermits(of: sessions.sorted(), through: lastVoid)
    }

    // MARK: Barriers

    /// Voids the permits of earlier leaders, or those from before the first volume.
    mutating func setHorizon(_ cluster: inout LiveCluster, _ context: MasterContext) {
        guard context.metadata.tree.hasVolumes else { return }
        (lastVoid, lastBarrier) = (context.metadata.time, context.metadata.tree.lastBarrier)
        (horizon, awaitsHorizon) = (lastVoid, true)
        cluster.voidAllPermits(through: lastVoid)
    }

    /// Must follow every command. A command passes at most one barrier.
    mutating func didApply(
        _ action: Command.Action, _ cluster: inout LiveCluster, _ context: MasterContext
    ) {
        if case .begin = action { horizon = nil }
        guard horizon != nil else { return setHorizon(&cluster, context) }
        guard context.metadata.tree.lastBarrier != lastBarrier else { return }
        lastBarrier = context.metadata.tree.lastBarrier
        if let volume = context.metadata.tree.volume(ofBarrier: lastBarrier) {
            voidPermits(in: volume, &cluster, context)
        }
    }

    @inline(never) private mutating func voidPermits(
        in volume: VolumeID, _ cluster: inout LiveCluster, _ context: MasterContext
    ) {
        let volumes = grantingVolumes(of: volume, context)
        var (sessions, sets) = (Set<SessionID>(), Set<SetID>())
        for volume in volumes {
            guard let granted = grants[volume] else { continue }
            sessions.formUnion(granted.sessions.keys)
            sets.formUnion(granted.sets.keys)
            grants[volume]?.sessions = [:]
        }
        void(sessions, &cluster, context)
        guard !sets.isEmpty else { return }
        let wait = Wait(time: lastVoid, volumes: volumes, sets: sets.sorted())
        for set in wait.sets { cluster.requestReceipt(of: set, for: wait.time, context) }
        waits[lastBarrier] = wait
    }

    /// The volumes under which permits for the files of this volume may be recorded: itself, the
    /// nested ones, and those from which files have recently moved here.
    private func grantingVolumes(of volume: VolumeID, _ context: MasterContext) -> [VolumeID] {
        let moves = context.metadata.tree.chunks.footprints.moves.filter {
            context.logTime < $0.time + Footprints.memory
        }
        var found = Set(context.metadata.tree.volumes.covered(by: volume))
        while let move = moves.first(where: { found.contains($0.to) && !found.contains($0.from) }) {
            found.insert(move.from)
        }
        return found.filter { grants[$0] != nil }.sorted()
    }

    /// Evaluates the receipts of the chunk servers. The leader calls this in every round.
    mutating func applyReceipts(_ cluster: inout LiveCluster, _ context: MasterContext) {
        if awaitsHorizon, let horizon,
            context.logTime >= horizon + Limits.permitTime
                || cluster.enforced(upTo: horizon, context, { $1.lastBarrier }) == horizon
        {
            awaitsHorizon = false
            releases += 1
        }
        for (barrier, wait) in waits.sorted(by: { $0.key < $1.key }) {
            let hasExpired = context.logTime >= wait.time + Limits.permitTime
            var left: [SetID] = []
            for set in wait.sets {
                if hasExpired || cluster.enforces(.permits(wait.time), in: set, context) {
                    forget(set, after: wait)
                } else {
                    // The set may have a new primary.
                    cluster.requestReceipt(of: set, for: wait.time, context)
                    left.append(set)
                }
            }
            waits[barrier]?.sets = left
            guard left.isEmpty else { continue }
            waits[barrier] = nil
            releases += 1
        }
        if context.now >= nextPrune { prune(context) }
    }

    private mutating func forget(_ set: SetID, after wait: Wait) {
        for volume in wait.volumes {
            guard let start = grants[volume]?.sets[set], start <= wait.time else { continue }
            grants[volume]?.sets[set] = nil
            if grants[volume]?.sets.isEmpty == true { grants[volume] = nil }
        }
    }

    private mutating func prune(_ context: MasterContext) {
        nextPrune = context.now + Self.pruneInterval
        let oldest = context.logTime + Footprints.memory * -1
        files.forget(through: oldest)
        voided = voided.filter { $0.value > oldest }
        grants = grants.compactMapValues { old -> Grants? in
            let sets = old.sets.filter { $0.value > oldest }
            if sets.isEmpty { return nil }
            return Grants(sessions: old.sessions.filter { $0.value > oldest }, sets: sets)
        }
    }

    // MARK: Readers

    /// Returns a conflict if an inode is in a snapshot that an old write permit could still change.
    func conflict(reading inodes: @autoclosure () -> [InodeID], _ context: MasterContext)
        -> Conflict?
    {
        guard awaitsReceipts else { return nil }
        return inodes().compactMap { context.metadata.tree.snapshot(containing: $0) }
            .map { Conflict.permits(before: $0) }.first { blocks($0, context) }
    }

    /// The same for the sources of a clone. `LiveSources` deals with those outside snapshots.
    func conflict(cloning change: Change, _ context: MasterContext) -> Conflict? {
        switch change {
        case .volume(.clone(let items)): return conflict(reading: items.map(\.source), context)
        case .volume(.cloneContent(let source, _)):
            return conflict(reading: [source.inode], context)
        case .volume(.share(let request)): return conflict(reading: [request.source], context)
        default: return nil
        }
    }

    func blocks(_ conflict: Conflict, _ context: MasterContext) -> Bool {
        guard case .permits(let barrier) = conflict, !context.metadata.keys.isEmpty,
            let time = context.metadata.tree.snapshots[barrier]?.time
        else { return false }
        return waits[barrier] != nil || awaitsHorizon && context.logTime < time + Limits.permitTime
    }
}
