// `martlet health`: what an operator should know, with codes that do not change, the cause, and the
// command to run next. Ends as monitoring plugins do.

import ArgumentParser
import Base
import Glibc
import MartletAdmin
import MartletKit
import Wire

struct Health: ParsableCommand {
    typealias Exit = HealthReport.Level

    static let configuration = CommandConfiguration(
        commandName: "health",
        abstract: "Show what is wrong with the cell, why, and the command to run next.",
        discussion: """
            Ends with 0: nothing found, 1: warnings, 2: something critical, 3: it could not be \
            found out (wrong key, wrong usage). docs/OPERATIONS.md lists the codes.
            """,
        subcommands: [HealthMute.self, HealthUnmute.self])

    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false
    @Flag(help: "Name damaged files by inode, without searching for their paths.")
    var noPaths = false

    mutating func run() throws {
        let report: HealthReport
        do throws(MartletError) {
            let admin = try cell.admin("health")
            defer { admin.close() }
            report = try HealthReport(admin, withPaths: !noPaths)
        } catch {
            report = HealthReport(failure: error)
        }
        print(report, asJSON: json)
        if json, let failure = report.failure { write(error: "martlet: \(failure)") }
        Glibc.exit(report.level.rawValue)
    }

}

struct HealthMute: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "mute", abstract: "Let a code count for nothing for a while.")

    @Argument(help: "As health shows it: MASTER_DOWN.")
    var code: String
    @Option(name: .customLong("for"), help: "How long: 45m, 2h, 3d.")
    var time = "2h"
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let seconds = try Amounts.seconds(time, of: "--for")
        let code = try HealthReport.code(code)
        let admin = try cell.admin("health mute")
        defer { admin.close() }
        try admin.perform(.mute(code, seconds: seconds), code)
    }
}

struct HealthUnmute: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "unmute", abstract: "Let a code count again.")

    @Argument(help: "As health shows it.")
    var code: String
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let code = try HealthReport.code(code)
        let admin = try cell.admin("health unmute")
        defer { admin.close() }
        try admin.perform(.mute(code, seconds: 0), code)
    }
}
