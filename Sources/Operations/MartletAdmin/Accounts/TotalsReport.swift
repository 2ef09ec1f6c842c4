// The totals of paths and of their subdirectories, as `martlet du` prints them.

package import Base
package import MartletKit

package struct TotalsReport: Report {
    /// The order of the subdirectories of one directory. Numbers descend, and names ascend.
    package enum Order: String, CaseIterable, Sendable {
        case name, size, files, changed

        fileprivate func rank(_ totals: DirectoryTotals) -> UInt64 {
            switch self {
            case .name: 0
            case .size: totals.bytes
            case .files: totals.files
            case .changed: UInt64(clamping: totals.changed.nanoseconds)
            }
        }
    }
    package struct Entry: Sendable {
        package let path: [UInt8]
        /// 0 for a path that was asked for.
        package let depth: Int
        package let totals: DirectoryTotals
    }

    /// Each directory precedes its subdirectories.
    package private(set) var entries: [Entry] = []
    /// The subdirectories that the caller may not read.
    package private(set) var unreadable: [[UInt8]] = []
    private let order: Order
    private let isHuman: Bool

    package init(sortedBy order: Order = .name, isHuman: Bool = true) {
        (self.order, self.isHuman) = (order, isHuman)
    }

    package mutating func append(_ other: TotalsReport) {
        entries += other.entries
        unreadable += other.unreadable
    }

    /// Appends a survey. `path` is the text for its top.
    package mutating func add(_ survey: TreeSurvey, as path: [UInt8]) {
        let (rows, order) = (survey.rows, order)
        var below = [[Int]](repeating: [], count: rows.count)
        for (index, row) in rows.enumerated() {
            if let parent = row.parent { below[parent].append(index) }
        }
        var waiting = [(row: 0, path: path, depth: 0)]
        while let (row, path, depth) = waiting.popLast() {
            entries.append(Entry(path: path, depth: depth, totals: rows[row].totals))
            let lastFirst = below[row].sorted {
                let (left, right) = (order.rank(rows[$0].totals), order.rank(rows[$1].totals))
                return left == right
                    ? rows[$1].name.lexicographicallyPrecedes(rows[$0].name) : left < right
            }
            waiting += lastFirst.map { ($0, path.appending(rows[$0].name), depth + 1) }
        }
        unreadable += survey.unreadable.map { $0.reduce(path) { $0.appending($1) } }
            .sorted { $0.lexicographicallyPrecedes($1) }
    }

    /// The size and the path, and between them the figure by which the lines are sorted.
    package func text(_ show: NameStyle) -> String {
        entries.map { entry in
            let totals = entry.totals
            var fields = [isHuman ? Amounts.human(totals.bytes) : "\(totals.bytes)"]
            if order == .files { fields.append("\(totals.files)") }
            if order == .changed { fields.append(Amounts.local(totals.changed)) }
            return (fields + [show(entry.path.name)]).joined(separator: "\t")
        }.joined(separator: "\n")
    }

    package var json: JSON {
        let paths = entries.map { entry in
            JSON([
                "id": entry.path.name, "bytes": entry.totals.bytes, "files": entry.totals.files,
                "directories": entry.totals.directories,
                "changed": Amounts.time(entry.totals.changed), "depth": entry.depth,
            ])
        }
        return JSON(["schema": 1, "paths": paths, "unreadable": unreadable.map(\.name)])
    }
}
