// The upgrade switch (decision 0031). The leader raises the log to the current format once every
// server runs the current release. That turns on all features of the release together.

import Base
import FileTree
import MasterState
import Supervisor
import Wire

extension Leader {
    /// Also raises a log that is older than the previous release, whose masters cannot connect.
    func upgrade(_ local: LocalMaster, _ context: inout MasterContext) {
        guard !context.proposals.isPending(.operate) else { return }
        // Enable client journals in a new cell. In an existing cell, an operator must enable them.
        if context.metadata.tree.delegations.isEnabled == nil, context.metadata.isUntouched {
            context.submit(.operate(.useJournals(true)), for: .operate)
        }
        guard !context.isUpgraded else { return }
        let format = (awaitedServers(local, context).isEmpty ? Release.current : .previous).format
        if !context.metadata.rules.includes(format: format) {
            context.submit(.raise(format: format), for: .operate)
        }
    }

    /// The servers that keep the cell at the previous release. The switch would lock out an absent
    /// server of that release, so it also waits for the absent ones that the cell needs.
    func awaitedServers(_ local: LocalMaster, _ context: MasterContext) -> [Peer] {
        guard !context.isUpgraded else { return [] }
        let (cluster, isNew) = (context.metadata.cluster, context.metadata.isUntouched)
        let masters = local.masters.members.map { Peer.master($0.id) }.filter {
            context.isOutdated($0)
                || !isNew && $0 != .master(context.id) && !context.isConnected($0)
        }
        let used = Set(cluster.diskRecords.filter { cluster.setCount(on: $0.id) > 0 }.map(\.server))
        let servers = cluster.serverRecords.map(\.id)
        // The disks of one process run the same release.
        let connected = Set(servers.filter { context.isConnected(.server($0)) }.map(\.unit))
        // A running server needs time to connect to a new leader.
        let isEarly =
            !isNew && context.now - supervisor.cluster.servers.since < Limits.serverSilence
        var listed: Set<UInt64> = []
        return masters
            + servers.filter {
                (context.isOutdated(.server($0))
                    || (isEarly || used.contains($0)) && !connected.contains($0.unit))
                    && listed.insert($0.unit).inserted
            }.map(Peer.server)
    }
}
