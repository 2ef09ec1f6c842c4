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

struct GroupDescription {
    private let group: GroupStatus
    private let overview: CellOverview

    init(_ group: GroupStatus, _ overview: CellOverview) {
        (self.group, self.overview) = (group, overview)
    }

    var summary: String { "group \(group.id) (\(group.code)) " + state }

    private var state: String {
        // A column that was given up has a new disk, which never had its shards.
        let givenUp = group.columns.count(where: \.isGivenUp)
        let missing =
            group.unsound.filter { !$0.isGivenUp }.map { overview.name(of: $0.disk) }
            + (givenUp == 0 ? [] : [counted(givenUp, "abandoned disk")])
        let rebuild = group.replacement.map { "; its stripes are moving to group \($0)" } ?? ""
        guard !missing.isEmpty else { return "has all its shards" + rebuild }
        let effect =
            group.spare() < 0 ? "cannot be decoded" : "can lose \(group.spare()) more"
        return "lacks its shards on \(missing.joined(separator: ", ")), and \(effect)"
            + (group.spare() < 0 ? "" : rebuild)
    }

    var text: String {
        let rows = group.columns.enumerated().map { position, column -> [String] in
            let shard = [position < group.code.data ? "data" : "parity", "\(column.set)"]
            guard !column.isGivenUp else { return shard + ["-", "-", "-", "given up"] }
            let address = overview.server(of: column.disk)?.address.network ?? "-"
            let state = column.isSound ? "intact" : "missing or damaged"
            return shard + [overview.name(of: column.disk), "\(column.disk)", address, state]
        }
        return
            "group \(group.id), code \(group.code), \(counted(group.stripes, "stripe")): "
            + state + "\n\n"
            + table([["SHARD", "SET", "CHUNK SERVER", "DISK", "ADDRESS", "STATE"]] + rows)
    }

    var json: JSON {
        let columns = group.columns.map { column in
            JSON([
                "set": column.set.rawValue, "disk": "\(column.disk)",
                "chunkserver": overview.name(of: column.disk), "intact": column.isSound,
            ])
        }
        return JSON([
            "id": group.id.rawValue, "code": "\(group.code)", "stripes": group.stripes,
            "spare": group.spare(), "replacement": group.replacement.map { $0.rawValue },
            "columns": columns,
        ])
    }
}
