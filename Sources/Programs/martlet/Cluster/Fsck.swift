// `martlet fsck`.

import ArgumentParser
import Glibc
import MartletAdmin
import MartletKit

struct Fsck: ParsableCommand {
    /// The exit codes of fsck(8); 16 is for wrong usage.
    enum Exit: Int32 {
        case clean = 0
        case corrected = 1
        case left = 4
        case operational = 8
        case usage = 16
    }
    static let configuration = CommandConfiguration(
        commandName: "fsck",
        abstract: "Check that the chunk servers hold the replicas that the masters expect.",
        discussion: """
            It also lists the files that lost data, and recounts the totals of directories and \
            owners. Exit codes: 0, no findings; 1, all findings corrected; \
            4, findings remain; 8, the check failed; 16, usage error.
            """)

    @Flag(
        help: """
            Wait until the cell has added missing replicas, moved misplaced ones and \
            removed surplus ones. Replicas that the masters do not know are never touched.
            """)
    var repair = false
    @Option(help: "With --repair, the number of seconds to wait for repairs.")
    var wait = 300
    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    func validate() throws {
        guard (0...86_400).contains(wait) else {
            throw ValidationError("--wait must be from 0 to 86400 seconds")
        }
    }

    mutating func run() throws {
        let exit: Exit
        do throws(MartletError) {
            let admin = try cell.admin("fsck")
            defer { admin.close() }
            let report = try FsckReport(admin, repairSeconds: repair ? wait : nil)
            print(report, asJSON: json)
            exit = !report.isClean ? .left : report.hasFindings ? .corrected : .clean
        } catch {
            write(error: "martlet: \(error.message)")
            exit = .operational
        }
        martlet.exit(exit.rawValue)
    }
}
