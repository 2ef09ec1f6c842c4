// How the totals of a directory divide: its largest subdirectories, the others, and its own files.

import Base
import MartletKit

struct SpaceMap: JSONConvertible {
    private static let limit = 50

    let json: JSON

    /// The subject is `ORDER,SKIP,PATH`. SKIP omits so many of the first subdirectories.
    init(_ text: String, _ admin: Admin) throws(MartletError) {
        let subject = try WebSubject(text, settings: "ORDER", "SKIP")
        let order = try subject.value("ORDER", TotalsReport.Order.init(rawValue:)) ?? .size
        let skip = Int(try subject.value("SKIP") { UInt32($0) } ?? 0)
        let (source, path) = (try PageSource(admin), RemotePath(names: subject.path.names).given)
        let survey = try accounting(path.name) { () throws(FileError) in
            try TreeSurvey(of: subject.path.appending([]), depth: 1, source)
        }
        var report = TotalsReport(sortedBy: order)
        report.add(survey, as: path)

        let (whole, inner) = (report.entries[0].totals, report.entries.dropFirst())
        let (rest, all) = (inner.dropFirst(skip), Self.sum(inner))
        let (shown, others) = (rest.prefix(Self.limit), rest.dropFirst(Self.limit))
        // A file with hard links in several subdirectories counts in each of them.
        let own = JSON([
            "bytes": whole.bytes - min(whole.bytes, all.bytes),
            "files": whole.files - min(whole.files, all.files),
        ])
        json = JSON([
            "schema": 1, "path": path.name, "totals": Self.fields(whole),
            "subdirectories": shown.map { JSON(["path": $0.path.name]) + Self.fields($0.totals) },
            "others": others.isEmpty
                ? nil : JSON(["count": others.count]) + Self.fields(Self.sum(others)),
            "own": own,
        ])
    }

    private static func sum(_ entries: ArraySlice<TotalsReport.Entry>) -> DirectoryTotals {
        entries.reduce(DirectoryTotals()) { $0 + $1.totals }
    }

    private static func fields(_ totals: DirectoryTotals) -> JSON {
        JSON([
            "bytes": totals.bytes, "files": totals.files, "directories": totals.directories,
            "changed": Amounts.time(totals.changed),
        ])
    }
}
