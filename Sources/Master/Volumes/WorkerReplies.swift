// Connects `LayerJobs` with the leader's turns and with the queries of the layer workers.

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
        step(Self.inspector(context), now: context.now)
    }

    mutating func answer(declined: [LayerJob], _ cluster: LiveCluster, _ context: MasterContext)
        -> VolumeReply
    {
        let inspector = Self.inspector(context)
        decline(declined, inspector, now: context.now)
        guard !context.metadata.archive.pausesMerges(at: context.metadata.time) else {
            return .jobs([], isSweeping: false)
        }
        let found = take(inspector, now: context.now) {
            cluster.configuration(ofServing: $0) != nil
        }
        return .jobs(found.jobs, isSweeping: found.hasMore)
    }

    @inline(never) private static func inspector(_ context: MasterContext) -> ChainInspector {
        ChainInspector(context.metadata.tree, cellGoal: context.goal) {
            [cluster = context.metadata.cluster] in cluster.set($0)?.configuration.goal ?? 0
        }
    }
}
