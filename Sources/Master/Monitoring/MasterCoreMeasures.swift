// What a master tells of itself, beside what its loop measures; of the cell only who leads.

import Base
import Consensus
import FileTree
import MasterState
import Node
import Wire

extension MasterCore {
    var measures: [Measure] {
        let own = [
            Measure(.leads, lead == nil ? 0 : 1),
            Measure(.chosenSlot, (paxos?.chosen ?? .none).rawValue),
            Measure(.appliedSlot, applied.rawValue), Measure(.masterFree, space.free),
            Measure(.unpermitted, unpermitted),
        ]
        guard lead != nil else { return own }
        let (counts, setCounts, operations) = (metadata.counts, setCounts, operations)
        let resting = Set(metadata.resting.map(\.server))
        let masters = masterStatus.map { master in
            Measure(.masterUp, master.isUp ? 1 : 0, MeasureLabel("master", "\(master.id)"))
        }
        let servers = metadata.cluster.serverRecords.flatMap { server in
            let state = self.servers[server.id]
            let disks = disks(of: server.id, state)
            let label = MeasureLabel("chunkserver", name(of: server.id))
            return [
                Measure(.serverUp, state?.isUp == true ? 1 : 0, label),
                Measure(.resting, resting.contains(server.id) ? 1 : 0, label),
                Measure(.capacity, disks.reduce(0) { $0 + $1.capacity }, label),
                Measure(.used, disks.reduce(0) { $0 + $1.used }, label),
            ]
        }
        let sets = [
            ("healthy", setCounts.healthy), ("waiting", setCounts.waiting),
            ("under_replicated", setCounts.underReplicated),
        ].map { Measure(.sets, $0.1, MeasureLabel("state", $0.0)) }
        let kept = metadata.tree.locks.counts
        // Servers and volumes come last, because a reply that exceeds a frame is truncated.
        return own + masters + sets + [
            Measure(.files, counts.files), Measure(.directories, counts.directories),
            Measure(.fileBytes, counts.fileBytes), Measure(.sessions, counts.sessions),
            Measure(.rights, UInt64(kept.directories)), Measure(.locks, UInt64(kept.locks)),
            Measure(.repairBytes, operations.repairBytes),
            Measure(.copyRate, operations.copyRate),
            Measure(.drops, UInt64(metadata.tree.chunks.pendingCounts.drops)),
            Measure(.archiveLag, UInt64(ArchiveStatus(metadata, at: logTime).lagSeconds)),
        ] + clientUse.measures + servers + volumeMeasures
    }
}
