// Where the chunks of files are stored.

package import Base
import ClientAdmin
package import MartletKit
import Wire

package struct InfoReport: Report {
    private let files: [FileLocations]

    package init(_ files: [FileLocations]) { self.files = files }

    package func text(_ show: NameStyle) -> String {
        files.map { $0.text(show) }.joined(separator: "\n\n")
    }
    package var json: JSON {
        JSON(["schema": 1, "entries": files.map { $0.json(sets: $0.setsJSON) }])
    }
}

/// The chunks of a file, grouped by replica set.
package struct FileLocations {
    let path: String
    let attributes: Attributes
    let overview: CellOverview
    /// The indices of the allocated chunks in each set, in ascending order of sets.
    let sets: [(set: SetStatus, chunks: [UInt32])]
    /// The same for the groups of coded chunks.
    let groups: [(group: GroupStatus, chunks: [UInt32])]
    /// Chunks in sets that were created after the overview was read.
    let unknown: [UInt32]

    package init(
        _ path: RemotePath, _ admin: Admin, _ overview: CellOverview
    ) throws(MartletError) {
        self.path = path.text
        let found = try admin.resolve(path, followLast: path.meansDirectory)
        attributes = found
        var chunks: [LayoutChunk] = []
        if found.kind == .file {
            chunks = try admin.request(path.text) { () throws(FileError) in
                try admin.fileSystem.admin.places(
                    of: found.inode, size: found.size, admin.cancellation)
            }
        }
        var places: [SetID: [UInt32]] = [:]
        for chunk in chunks { places[chunk.set, default: []].append(chunk.chunk.index) }
        let ids = places.keys.sorted()
        let overview = try overview.loading(.named(ids), from: admin)
        self.overview = overview
        sets = ids.compactMap { id in overview.set(id).map { ($0, places[id] ?? []) } }
        groups = try overview.groups(of: ids.filter { overview.set($0) == nil }, from: admin)
            .compactMap { group in places[group.id].map { (group, $0) } }
        let known = Set(sets.map(\.set.id) + groups.map(\.group.id))
        unknown = chunks.filter { !known.contains($0.set) }.map(\.chunk.index)
    }

    /// The lowest goal of the file's sets; the cell's goal if it has no chunks.
    private var goal: Redundancy {
        sets.map { overview.goal(of: $0.set) }.min() ?? overview.cellGoal
    }
    /// A chunk with several layers counts once.
    private var chunkCount: Int {
        Set(unknown + sets.flatMap(\.chunks) + groups.flatMap(\.chunks)).count
    }
    private var codedCount: Int { groups.reduce(0) { $0 + $1.chunks.count } }
    private var allChunks: UInt64 {
        (attributes.size + UInt64(Limits.chunk) - 1) / UInt64(Limits.chunk)
    }
    /// The smallest number of current replicas of any chunk; nil if the file has no chunks.
    var fewestCopies: Int? {
        sets.map { set, _ in
            set.configuration.members.count { overview.state(of: $0, in: set) == .current }
        }.min()
    }
    /// The stored bytes of one replica, estimated from the compression ratio of its disks.
    private var storedEstimate: UInt64? {
        let disks = Set(sets.flatMap(\.set.configuration.members))
        let reports = disks.compactMap { disk in
            overview.server(of: disk)?.disks.first { $0.disk == disk }
        }
        let stored = reports.reduce(0) { $0 + $1.stored }
        let logical = reports.reduce(0) { $0 + $1.logical }
        guard logical > 0 else { return nil }
        return UInt64(Double(attributes.size) * min(1, Double(stored) / Double(logical)))
    }

    func head(_ show: NameStyle) -> String {
        var lines = [
            show(path),
            "  \(attributes.kind), inode \(attributes.inode), size \(attributes.size) "
                + "(\(Amounts.human(attributes.size))), goal \(goal)",
        ]
        guard attributes.kind == .file else { return lines.joined(separator: "\n") }
        var copies = "  \(chunkCount) of \(allChunks) chunks are allocated"
        if !sets.isEmpty || groups.isEmpty { copies += ", in \(sets.count) sets" }
        if let fewestCopies { copies += "; at least \(fewestCopies) current replicas of each" }
        lines.append(copies)
        if let spare = groups.map({ $0.group.spare() }).min() {
            lines.append(
                "  coded: \(counted(codedCount, "chunk")) in \(counted(groups.count, "group")); "
                    + (spare < 0 ? "some cannot be decoded" : "each can lose \(spare) more shards"))
        }
        if let stored = storedEstimate {
            lines.append(
                "  about \(Amounts.human(stored)) stored per replica, estimated from the disks' "
                    + "compression ratio")
        }
        if !unknown.isEmpty {
            lines.append(
                "  chunks \(Self.ranges(unknown)) were just allocated: run the command again")
        }
        return lines.joined(separator: "\n")
    }

    func groupsText(atMost count: Int) -> String {
        groups.prefix(count).map {
            "\n\nchunks \(Self.ranges($1)): " + GroupDescription($0, overview).text
        }.joined()
    }

    package func text(_ show: NameStyle) -> String {
        guard !sets.isEmpty else { return head(show) + groupsText(atMost: .max) }
        var rows = [["SET", "CHUNKS", "EPOCH"] + CellOverview.memberHead]
        for (set, chunks) in sets {
            for (index, row) in overview.memberRows(set).enumerated() {
                let first = ["\(set.id)", Self.ranges(chunks), "\(set.configuration.epoch)"]
                rows.append((index == 0 ? first : ["", "", ""]) + row)
            }
        }
        return head(show) + "\n\n" + table(rows) + groupsText(atMost: .max)
    }

    fileprivate var setsJSON: [JSON] {
        sets.map { set, chunks in overview.json(set) + JSON(["file_chunks": chunks]) }
    }

    func json(sets: [JSON]) -> JSON {
        JSON([
            "id": attributes.inode.rawValue, "path": path, "kind": "\(attributes.kind)",
            "size": attributes.size, "goal": goal.members, "chunks": chunkCount,
            "fewest_copies": fewestCopies, "stored_estimate": storedEstimate, "sets": sets,
            "groups": groups.map {
                GroupDescription($0, overview).json + JSON(["file_chunks": $1])
            },
        ])
    }

    /// Formats the first four ranges of ascending numbers: `0-3, 7`.
    package static func ranges(_ numbers: [UInt32]) -> String {
        var ranges: [ClosedRange<UInt32>] = []
        for number in numbers {
            if let last = ranges.last, last.upperBound + 1 == number {
                ranges[ranges.count - 1] = last.lowerBound...number
            } else {
                ranges.append(number...number)
            }
        }
        let shown = ranges.prefix(4).map {
            $0.count == 1 ? "\($0.lowerBound)" : "\($0.lowerBound)-\($0.upperBound)"
        }
        return shown.joined(separator: ", ") + (ranges.count > 4 ? ", …" : "")
    }
}
