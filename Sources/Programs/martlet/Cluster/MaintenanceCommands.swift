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
            During maintenance, the cell does not re-replicate the servers' data and does not \
            report the servers as down. New data goes to other servers if enough are available. \
            The command is refused with exit code 9 if reads or writes would block without the \
            servers. Maintenance ends automatically. A replica set that cannot be written is \
            repaired even during maintenance.
            """)

    @Argument(help: "A HOST (including its master), master-N, or a chunk server's name or ID.")
    var servers: [String]
    @Option(name: .customLong("for"), help: "The duration, such as 45m or 2h.")
    var time = "30m"
    @Flag(help: "Start even if reads or writes will block.")
    var force = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let seconds = try Amounts.seconds(time, of: "--for")
        guard seconds > 0, seconds <= CellSettings.longestDelay else {
            throw MartletError(
                .usage, "--for must be between one second and one week, not '\(time)'")
        }
        let admin = try cell.admin("maintenance start")
        defer { admin.close() }
        let (names, isSafe) = try Maintenance.start(
            servers, seconds: seconds, isForced: force, admin)
        print(
            "\(names): in maintenance for \(Amounts.duration(UInt64(seconds))); "
                + (isSafe
                    ? "reads and writes continue during the downtime" : "reads or writes may block")
        )
    }
}

struct MaintenanceEnd: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "end", abstract: "End the maintenance of hosts or servers.")

    @Argument(help: "Hosts or servers, as for `maintenance start` (default: all).")
    var servers: [String] = []
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("maintenance end")
        defer { admin.close() }
        let names = try Maintenance.end(servers, admin)
        print(names.map { "\($0): maintenance ended" } ?? "no server is in maintenance")
    }
}

struct MaintenanceStatus: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "status", abstract: "Show which servers are in maintenance.")

    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        try cell.show("maintenance status", asJSON: json) {
            MaintenanceReport(try $0.overview(with: []))
        }
    }
}
