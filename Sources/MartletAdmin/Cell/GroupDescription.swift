// Describes groups and their columns for `info`, `explain` and `health`.

import Base
import MartletKit
import Placement
import Wire

extension StorageObstacle {
    var text: String {
        switch self {
        case .tooFewDisks: "too few hosts or disks are available"
        case .full: "too few disks have room"
        }
    }
}

extension GroupStatus {
    var unsound: [Column] { columns.filter { !$0.isSound } }
}

extension CellOverview {
    /// The groups of the loaded sets, in ascending order.
    var groups: [GroupStatus] {
        Set(sets.flatMap(\.groups)).sorted { $0.id < $1.id }
    }

    var hostMap: HostMap {
        HostMap(status.servers.map { ($0.id, $0.address) }, countsServers: storage.countsServers)
    }

    func state(of group: GroupStatus) -> String {
        // A column that was given up has a new disk, which never had its shards.
        let givenUp = group.columns.count(where: \.isGivenUp)
        let missing =
            group.unsound.filter { !$0.isGivenUp }.map { name(of: $0.disk) }
            + (givenUp == 0 ? [] : [counted(givenUp, "abandoned disk")])
        let rebuild = group.replacement.map { "; its stripes are moving to group \($0)" } ?? ""
        guard !missing.isEmpty else { return "has all its shards" + rebuild }
        let effect =
            group.spare() < 0 ? "cannot be decoded" : "can lose \(group.spare()) more"
        return "lacks its shards on \(missing.joined(separator: ", ")), and \(effect)"
            + (group.spare() < 0 ? "" : rebuild)
    }

    func text(_ group: GroupStatus) -> String {
        let rows = group.columns.enumerated().map { position, column in
            [
                position < group.code.data ? "data" : "parity", "\(column.set)",
                name(of: column.disk), "\(column.disk)",
                server(of: column.disk)?.address.network ?? "-",
                column.isSound ? "intact" : column.isGivenUp ? "given up" : "missing or damaged",
            ]
        }
        return
            "group \(group.id), code \(group.code), \(counted(group.stripes, "stripe")): "
            + state(of: group) + "\n\n"
            + table([["SHARD", "SET", "CHUNK SERVER", "DISK", "ADDRESS", "STATE"]] + rows)
    }

    func json(_ group: GroupStatus) -> JSON {
        let columns = group.columns.map { column in
            JSON([
                "set": column.set.rawValue, "disk": "\(column.disk)",
                "chunkserver": name(of: column.disk), "intact": column.isSound,
            ])
        }
        return JSON([
            "id": group.id.rawValue, "code": "\(group.code)", "stripes": group.stripes,
            "spare": group.spare(), "replacement": group.replacement.map { $0.rawValue },
            "columns": columns,
        ])
    }
}
