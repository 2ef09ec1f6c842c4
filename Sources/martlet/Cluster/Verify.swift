// `martlet verify`: reads every copy of every block of files, and compares them.

import ArgumentParser
import MartletAdmin
import MartletKit

struct Verify: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "verify",
        abstract: "Read every copy of every block of a file or tree, and compare them.",
        discussion: "Ends with 0 if all copies are sound and the same, with 4 if not.")

    @Argument(help: "Absolute paths in the cell.")
    var paths: [String]
    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        let paths = try paths.map { (text) throws(MartletError) in try RemotePath(text) }
        let admin = try cell.admin("verify")
        defer { admin.close() }
        let report = try VerifyReport(paths, admin)
        print(report, asJSON: json)
        if !report.isClean {
            throw MartletError(
                .differences,
                "copies are damaged, differ or can't be read: martlet scrub status shows what is "
                    + "being repaired, martlet fsck what is missing")
        }
    }

}
