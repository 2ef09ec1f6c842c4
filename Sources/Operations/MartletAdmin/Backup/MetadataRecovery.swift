// Builds a dump from the metadata archive on the chunk servers (decision 0054).

package import Base
package import ClientSessions
package import MartletKit
import Master
import MasterState
import Node

package struct MetadataRecovery: PlainReport {
    private let file: String
    private let recovered: RecoveredState
    private let now = NodeTime.current.wall
    private let others: [ArchiveCatalog.Archive]
    /// The addresses of the cell's disks that were not read.
    private let unread: [String]
    /// The reasons why the disks may hold newer metadata than the dump.
    package private(set) var warnings: [String]

    /// Writes the dump. `wanted` names an archive; the default is the newest complete one.
    package init(
        to file: String, replacing: Bool, from servers: [PeerAddress], archive wanted: String?,
        _ target: CellTarget, timeout: Interval
    ) throws(MartletError) {
        let output = try DumpOutput(file, replacing: replacing)
        let survey = try ArchiveSurvey(servers, withLaterDisks: true, target, timeout: timeout)
        var (found, doubts) = (RecoveredState?.none, [String]())
        for archive in survey.catalog.archives where wanted == nil || wanted == "\(archive.id)" {
            found = try survey.recover(archive)
            if found?.slot ?? .none < archive.end {
                doubts.append("archive \(archive.id) reaches slot \(archive.end), but lacks parts")
            }
            if found != nil { break }
        }
        guard let found else { throw Self.failure(survey, wanted: wanted) }
        (self.file, recovered) = (file, found)
        others = survey.catalog.archives.filter { $0.id != found.archive }
        let cluster = found.state.cluster
        unread = cluster.diskRecords.filter { !survey.hasAnswered($0.id) }
            .compactMap { cluster.server($0.server)?.address.network }.sorted()
        warnings = survey.failures + doubts
        if wanted == nil, let longer = others.first(where: { $0.end > found.slot }) {
            warnings.append(
                "archive \(longer.id) reaches a later slot, \(longer.end). If an outdated dump "
                    + "was restored by mistake, add --archive \(longer.id)")
        }
        if !survey.catalog.damaged.isEmpty {
            warnings.append(
                "archive chunks without an intact copy: \(survey.catalog.damaged.count)")
        }
        if !unread.isEmpty {
            warnings.append(
                "these disks were not read, and may hold newer metadata: "
                    + "\(abridged(unread, to: 16)). If they still exist, start their servers and "
                    + "repeat the command with all addresses")
        }
        do throws(DumpFault) {
            try found.writeDump(of: target.cell, at: now, output.write)
        } catch { throw MartletError(.failed, "archive \(found.archive): \(error)") }
        try output.finish()
    }

    private static func failure(_ survey: ArchiveSurvey, wanted: String?) -> MartletError {
        let details = survey.failures.map { "\n  " + $0 }.joined()
        guard survey.diskCount > 0 else {
            return MartletError(
                .unreachable,
                "no chunk server can be read: check that they run, and the key; they need no master"
                    + details)
        }
        let names = survey.catalog.archives.map { "\($0.id)" }
        if let wanted, !names.isEmpty, !names.contains(wanted) {
            return MartletError(
                .notFound,
                "there is no archive '\(wanted)'; the disks hold \(abridged(names, to: 16))"
                    + details)
        }
        return MartletError(
            .notFound,
            "these chunk servers hold no complete metadata archive: name all chunk servers of the "
                + "cell, or restore a file of martlet meta dump" + details)
    }

    private var age: UInt64 { UInt64((now - recovered.state.date).wholeSeconds) }

    package var text: String {
        let counts = recovered.state.counts
        let lines = [
            "recovered slot \(recovered.slot) from archive \(recovered.archive): \(file)",
            "last change  \(Amounts.time(recovered.state.date)), \(Amounts.duration(age)) ago",
            "files        \(counts.files), with \(Amounts.human(counts.fileBytes))",
            "directories  \(counts.directories)",
        ]
        let rest = others.map { "also found   archive \($0.id), up to slot \($0.end)" }
        return (lines + rest + ["next: restore every master from this file with martlet meta load"])
            .joined(separator: "\n")
    }

    package var json: JSON {
        JSON([
            "schema": 1, "archive": "\(recovered.archive)", "slot": recovered.slot.rawValue,
            "time": Amounts.time(recovered.state.date), "age_seconds": age,
            "files": recovered.state.counts.files,
            "directories": recovered.state.counts.directories, "unread": unread,
            "other_archives": others.map { "\($0.id)" }, "warnings": warnings,
        ])
    }
}
