// `martlet verify`.

import ArgumentParser
import MartletAdmin
import MartletKit

struct Verify: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "verify",
        abstract: "Read and compare all replicas of a file or directory tree.",
        discussion: """
            Exits with 0 if all replicas are intact and identical, and with 4 otherwise. Snapshots \
            are read only if a path names one. `martlet scrub start` reads all data, including \
            that of deleted files.
            """)

    @Argument(help: "Absolute paths in the cell.")
    var paths: [String]
    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        let paths = try paths.map { try RemotePath($0) }
        let report = try withProgress { progress in
            let admin = try cell.admin("verify")
            defer { admin.close() }
            return try VerifyReport(paths, admin, progress)
        }
        print(report, asJSON: json)
        if !report.isClean {
            throw MartletError(
                .differences,
                "replicas are damaged, different or unreadable: martlet scrub status shows "
                    + "repairs, and martlet fsck shows missing replicas")
        }
    }
}
