// Connects `LayerJobs` and the supervisor's rebuilds with the leader's turns, and with the requests
// of the layer workers.

import Base
import FileTree
import MasterState
import Supervisor
import Wire

extension LayerJobs {
    /// Runs in every turn. The context is `inout` only to avoid its copy.
    mutating func advance(_ context: inout MasterContext) {
        let changes = context.metadata.tree.layers.changeCount
        guard isDue(changes: changes, cellGoal: context.goal, now: context.now) else { return }
        step(ChainInspector(context), now: context.now)
    }

    /// Rebuilds come first, and continue while the archive lags (A3).
    mutating func answer(
        declined: [LayerJob], _ supervisor: inout Supervisor, _ context: MasterContext
    ) -> VolumeReply {
        let inspector = ChainInspector(context)
        decline(declined, inspector, now: context.now)
        if let job = supervisor.groups.takeRebuild(failed: declined, context) {
            return .jobs([job], isSweeping: true)
        }
        // Until the upgrade, no inquiry keeps a worker from taking a lost layer for holes (L1).
        guard !context.metadata.archive.pausesMerges(at: context.metadata.time),
            context.isUpgraded || !context.metadata.hasHadLosses
        else {
            return .jobs([], isSweeping: false)
        }
        let (cluster, groups) = (supervisor.cluster, supervisor.groups)
        var random = context.random
        let found = take(inspector, now: context.now) {
            context.metadata.tree.stripes[$0] == nil
                ? cluster.configuration(ofServing: $0) != nil
                    && !context.metadata.doubts.inquiries.contains($0) : groups.isReadable($0)
        } hasRoom: { target in
            switch target {
            case .groups(let kind, let length):
                groups.chooseGroup(kind, length: length, random: &random, cluster, context) != nil
            case .sets(let kind): !cluster.isCrowded(kind)
            }
        }
        return .jobs(found.jobs, isSweeping: found.hasMore)
    }
}

extension ChainInspector {
    @inline(never) fileprivate init(_ context: MasterContext) {
        self.init(context.metadata.tree, cellGoal: context.goal, rules: context.metadata.rules) {
            [cluster = context.metadata.cluster] in cluster.setClass(of: $0)
        }
    }
}

extension Supervisor {
    /// The group for an encoding of the layer; none if it needs no encoding, or no group has room.
    @inline(never) func chooseGroup(for id: ChunkID, _ context: inout MasterContext) -> SetID {
        guard let layer = context.metadata.tree.frozenLayer(id),
            let wanted = ChainInspector(context).wantedClass(of: id)
        else { return .none }
        var random = context.random
        defer { context.random = random }
        return groups.chooseGroup(
            wanted, length: layer.bounds.length, random: &random, cluster, context) ?? .none
    }
}
