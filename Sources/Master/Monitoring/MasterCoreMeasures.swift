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
        let (status, operations) = (status, operations)
        let resting = metadata.resting.map(\.server)
        let masters = status.masters.map { master in
            Measure(.masterUp, master.isUp ? 1 : 0, MeasureLabel("master", "\(master.id)"))
        }
        let servers = status.servers.flatMap { server in
            let label = MeasureLabel("chunkserver", name(of: server.id))
            return [
                Measure(.serverUp, server.isUp ? 1 : 0, label),
                Measure(.resting, resting.contains(server.id) ? 1 : 0, label),
                Measure(.capacity, server.disks.reduce(0) { $0 + $1.capacity }, label),
                Measure(.used, server.disks.reduce(0) { $0 + $1.used }, label),
            ]
        }
        let sets = [
            ("healthy", status.sets.healthy), ("waiting", status.sets.waiting),
            ("under_replicated", status.sets.underReplicated),
        ].map { Measure(.sets, $0.1, MeasureLabel("state", $0.0)) }
        let kept = metadata.tree.locks.counts
        return own + masters + servers + sets + [
            Measure(.files, status.files), Measure(.directories, status.directories),
            Measure(.fileBytes, status.fileBytes), Measure(.sessions, status.sessions),
            Measure(.rights, UInt64(kept.directories)), Measure(.locks, UInt64(kept.locks)),
            Measure(.repairBytes, operations.repairBytes),
            Measure(.copyRate, operations.copyRate),
            Measure(.drops, UInt64(metadata.tree.chunks.pendingCounts.drops)),
        ] + clientUse.measures
    }
}
