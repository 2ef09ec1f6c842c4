// `martlet fsck`: what the masters say of the copies of all sets against what chunk servers have.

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
        abstract: "Compare the masters' view of all copies with what chunk servers have.",
        discussion: """
            Changes nothing without --repair. Ends with 0: nothing found, 1: all was corrected, \
            4: something is left, 8: the check could not be made, 16: wrong usage.
            """)

    @Flag(
        help: """
            Move misplaced copies, and wait until the cell has made and removed the copies it has \
            to. Never touches copies that the masters do not know.
            """)
    var repair = false
    @Option(help: "With --repair, wait so many seconds.")
    var wait = 300
    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    func validate() throws {
        guard (0...86_400).contains(wait) else {
            throw ValidationError("--wait is a number of seconds, 0 to 86400")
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
        Glibc.exit(exit.rawValue)
    }

}
