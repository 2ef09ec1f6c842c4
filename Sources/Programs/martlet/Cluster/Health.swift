// `martlet health [mute|unmute]`. The exit codes are those of monitoring plugins.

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
        abstract: "Report problems of the cell, with their causes and remedies.",
        discussion: """
            Exit codes: 0, healthy; 1, warning; 2, critical; 3, unknown (for example, a wrong key \
            or a usage error). docs/reference/HEALTH.md lists the health codes.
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
            let admin = try cell.admin("health", needs: .monitor)
            defer { admin.close() }
            report = try HealthReport(admin, withPaths: !noPaths)
        } catch {
            report = HealthReport(failure: error)
        }
        print(report, asJSON: json)
        if json, let failure = report.failure { write(error: "martlet: \(failure)") }
        martlet.exit(report.level.rawValue)
    }
}

struct HealthMute: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "mute", abstract: "Suppress a health code for a limited time.")

    @Argument(help: "The health code, such as MASTER_DOWN.")
    var code: String
    @Option(name: .customLong("for"), help: "The duration, such as 45m, 2h or 3d.")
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
        commandName: "unmute", abstract: "Report a muted health code again.")

    @Argument(help: "The health code, such as MASTER_DOWN.")
    var code: String
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let code = try HealthReport.code(code)
        let admin = try cell.admin("health unmute")
        defer { admin.close() }
        try admin.perform(.mute(code, seconds: 0), code)
    }
}
