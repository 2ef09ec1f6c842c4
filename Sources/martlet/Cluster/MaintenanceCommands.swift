// `martlet maintenance start|end|status`: hosts and servers that may be down for a while.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit
import Wire

struct MaintenanceCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "maintenance",
        abstract: "Stop hosts or servers for a while without repairs or health warnings.",
        subcommands: [MaintenanceStart.self, MaintenanceEnd.self, MaintenanceStatus.self])
}

struct MaintenanceStart: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "start", abstract: "Announce that hosts or servers may be down for a while.",
        discussion: """
            No copies are made because of them, health does not complain, and nothing new goes \
            there, if enough others are there. Refused where reads or writes would wait without \
            them (exit code 9). It ends by itself; a set that can't be written is repaired all the \
            same.
            """)

    @Argument(help: "HOST (with its master), master-N, or a chunk server's name or id.")
    var servers: [String]
    @Option(name: .customLong("for"), help: "How long: 45m, 2h.")
    var time = "30m"
    @Flag(help: "Although reads or writes will wait.")
    var force = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let seconds = try Amounts.seconds(time, of: "--for")
        guard seconds > 0, seconds <= CellSettings.longestDelay else {
            throw MartletError(.usage, "--for is a time of up to a week, not '\(time)'")
        }
        let admin = try cell.admin("maintenance start")
        defer { admin.close() }
        let (names, isSafe) = try Maintenance.start(
            servers, seconds: seconds, isForced: force, admin)
        print(
            "\(names): in maintenance for \(Amounts.duration(UInt64(seconds))); "
                + (isSafe
                    ? "reads and writes go on during the downtime" : "reads or writes may wait"))
    }
}

struct MaintenanceEnd: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "end", abstract: "End the maintenance of hosts or servers.")

    @Argument(help: "As for `maintenance start`; by default, everything in maintenance.")
    var servers: [String] = []
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("maintenance end")
        defer { admin.close() }
        let names = try Maintenance.end(servers, admin)
        print(names.map { "\($0): no maintenance" } ?? "no chunk server is in maintenance")
    }
}

struct MaintenanceStatus: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "status", abstract: "Show which servers are in maintenance.")

    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        try cell.show("maintenance status", asJSON: json) { MaintenanceReport(try $0.picture()) }
    }
}
