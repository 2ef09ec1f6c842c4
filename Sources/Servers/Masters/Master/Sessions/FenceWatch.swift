// Frees the locks and write leases of ended sessions once their writes cannot arrive any more.
//
// If all sets of the cell have fenced a session, one command frees everything. Otherwise the leader
// examines only the footprints in which the session could write (V23, V25).

import Base
import FileTree
import MasterState
import Supervisor
import Wire

struct FenceWatch: Sendable {
    /// The examination of one footprint, which can take several rounds.
    private struct Scan: Hashable, Sendable {
        let ban: WriteBan
        let volume: VolumeID
        /// Files that move into the volume restart the scan.
        let lastArrival: Timestamp?
    }
    private static let setsPerRound = 4_096

    /// The first set that has not passed each scan, as of the last round and of this one.
    private var previous: [Scan: SetID] = [:]
    private var cursors: [Scan: SetID] = [:]
    private var budget = 0

    static func isWaiting(_ context: MasterContext) -> Bool {
        context.metadata.tree.leases.expiredCount > 0
            || !context.metadata.tree.locks.awaitingFence.isEmpty
            || !context.metadata.awaitingFence.isEmpty
    }

    /// Proposes to free what the sets have confirmed. The leader calls this in every round.
    mutating func advance(_ cluster: LiveCluster, _ context: inout MasterContext) {
        guard !context.proposals.isPending(.fence) else { return }
        if let action = Self.releaseByCell(cluster, context) {
            return context.submit(action, for: .fence)
        }
        (previous, cursors, budget) = (cursors, [:], Self.setsPerRound)
        guard Self.isWaiting(context), context.metadata.tree.hasVolumes
        else { return }
        for action in releasesByFootprint(cluster, context) { context.submit(action, for: .fence) }
    }

    private static func releaseByCell(_ cluster: LiveCluster, _ context: MasterContext)
        -> Command.Action?
    {
        let newest = context.metadata.sessions.fenceVersion
        if let owed = context.metadata.owedFence,
            let version = cluster.enforced(upTo: newest, context, { fences, _ in fences }),
            owed <= version
        {
            return .confirmFences(version)
        }
        guard !cluster.hasWaitingSets, let owed = context.metadata.owedLeaseFence,
            let version = cluster.enforced(upTo: newest, context, { $1.fences }), owed <= version
        else { return nil }
        return .freeLeases(version)
    }

    private mutating func releasesByFootprint(_ cluster: LiveCluster, _ context: MasterContext)
        -> [Command.Action]
    {
        let (tree, sessions) = (context.metadata.tree, context.metadata.sessions)
        let leases = tree.expiredLeases.map {
            (held: $0, version: sessions.fenceVersion(of: $0.session))
        }
        var actions: [Command.Action] = []
        for (lease, version) in leases where !tree.awaitsLocks(lease) {
            if isEnforced(.ended(version), in: lease.volume, cluster, context) {
                actions.append(.freeLease(lease.session, lease.volume))
            }
        }
        for session in context.metadata.awaitingFence {
            // A lock can protect any file. After a conversion, the lease of a later session stands
            // for this one in the new volume.
            let version = sessions.fenceVersion(of: session)
            let later = leases.filter { $0.version >= version }.map { $0.held.volume }
            let (ban, volumes) = (WriteBan.fenced(version), later + [VolumeID.none])
            guard volumes.allSatisfy({ isEnforced(ban, in: $0, cluster, context) }),
                !tree.hasDelegations(session)
                    || isEnforced(ban, inOpenSetsOf: volumes, cluster, context)
            else { continue }
            actions.append(.freeLocks(session))
        }
        return actions
    }

    private mutating func isEnforced(
        _ ban: WriteBan, in volume: VolumeID, _ cluster: LiveCluster, _ context: MasterContext
    ) -> Bool {
        let footprints = context.metadata.tree.chunks.footprints
        for part in context.metadata.tree.volumesSharingFiles(with: volume) {
            let arrival = footprints.moves.last { $0.to == part }?.time
            let scan = Scan(ban: ban, volume: part, lastArrival: arrival)
            let first = cursors[scan] ?? previous[scan] ?? SetID.none
            for set in footprints.sets(of: part, from: first) {
                guard budget > 0, cluster.enforces(ban, in: set, context) else {
                    cursors[scan] = set
                    return false
                }
                budget -= 1
            }
            cursors[scan] = SetID(rawValue: .max)
        }
        return true
    }

    /// The holder of a delegation writes chunks before it reports them. Its successor could
    /// allocate the same chunk in any open set.
    private mutating func isEnforced(
        _ ban: WriteBan, inOpenSetsOf volumes: [VolumeID], _ cluster: LiveCluster,
        _ context: MasterContext
    ) -> Bool {
        guard budget > 0 else { return false }
        let goals = Set(volumes.map { context.metadata.tree.volumes.goal(of: $0) })
        for set in cluster.openSets
        where goals.contains(context.metadata.cluster.set(set)?.configuration.goal ?? 0) {
            guard cluster.enforces(ban, in: set, context) else { return false }
            budget -= 1
        }
        return true
    }
}
