// `martlet maintenance start|end|status`: hosts and servers that may be down for a while.

import ArgumentParser
import Base
import Client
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
        let fileSystem = try cell.connect("maintenance start")
        defer { fileSystem.close() }
        var away: [ServerStatus] = []
        let (picture, problems) = try CellPicture.stopping(fileSystem) {
            (picture) throws(MartletError) in
            let wanted = try MaintenanceTargets(servers, in: picture).servers
            // Servers that are already in maintenance may be down at the same time.
            away = picture.servers.filter { wanted.contains($0) || picture.rest(of: $0) != nil }
            return away
        }
        var targets = try MaintenanceTargets(servers, in: picture)
        let problem =
            problems.first.map { picture.text($0, problems.count, away) }
            ?? targets.quorumProblem(in: picture)
        if let problem, !force { throw MartletError(.refusedAsUnsafe, problem) }
        targets.restrict(toFormat: picture.facts.format)
        try carryOut(targets.operation(seconds: seconds), targets.names, fileSystem)
        print(
            "\(targets.names): in maintenance for \(Amounts.duration(UInt64(seconds))); "
                + (problem == nil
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
        let fileSystem = try cell.connect("maintenance end")
        defer { fileSystem.close() }
        let picture = try CellPicture(fileSystem)
        var targets =
            servers.isEmpty
            ? MaintenanceTargets(current: picture) : try MaintenanceTargets(servers, in: picture)
        guard !targets.isEmpty else { return print("no chunk server is in maintenance") }
        targets.restrict(toFormat: picture.facts.format)
        try carryOut(targets.operation(seconds: 0), targets.names, fileSystem)
        print("\(targets.names): no maintenance")
    }
}

struct MaintenanceStatus: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "status", abstract: "Show which servers are in maintenance.")

    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        let fileSystem = try cell.connect("maintenance status")
        defer { fileSystem.close() }
        let picture = try CellPicture(fileSystem)
        let (servers, masters) = (picture.serverMaintenance, picture.masterMaintenance)
        guard !json else {
            return print(
                JSON.object([
                    ("schema", .integer(1)), ("maintenance", .array(servers.map(\.json))),
                    ("masters", .array(masters.map(\.json))),
                ]).encoded(indented: true))
        }
        let rows = (servers + masters).map {
            [$0.shownName, $0.isUp ? "up" : "down", Amounts.duration($0.secondsLeft)]
        }
        guard !rows.isEmpty else { return print("no chunk server is in maintenance") }
        print(table([["SERVER", "STATE", "LEFT"]] + rows))
    }
}

/// A chunk server or master in maintenance.
private struct MaintenanceRow {
    var id: String
    var name: String
    /// Includes the id if the name is ambiguous.
    var shownName: String
    var isUp: Bool
    var secondsLeft: UInt64

    var json: JSON {
        .object([
            ("id", .string(id)), ("name", .string(name)), ("up", .bool(isUp)),
            ("seconds_left", .unsigned(secondsLeft)),
        ])
    }
}

extension CellPicture {
    /// The seconds left of a server's maintenance; nil if it is not in maintenance.
    func rest(of server: ServerStatus) -> UInt64? {
        secondsLeft(facts.resting.first { $0.server == server.id }?.until)
    }
    func rest(of master: MasterStatus) -> UInt64? {
        secondsLeft(diagnostics.policy.maintenance.first { $0.master == master.id }?.until)
    }
    private func secondsLeft(_ end: Timestamp?) -> UInt64? {
        guard let end, end > facts.time else { return nil }
        return UInt64((end - facts.time).wholeSeconds)
    }

    fileprivate var serverMaintenance: [MaintenanceRow] {
        servers.compactMap { server in
            rest(of: server).map {
                MaintenanceRow(
                    id: "\(server.id)", name: server.name, shownName: name(of: server),
                    isUp: server.isUp, secondsLeft: $0)
            }
        }
    }
    fileprivate var masterMaintenance: [MaintenanceRow] {
        status.masters.compactMap { master in
            rest(of: master).map {
                MaintenanceRow(
                    id: "\(master.id)", name: master.name, shownName: master.name,
                    isUp: master.isUp, secondsLeft: $0)
            }
        }
    }
    /// The line of `status` and `health` that lists everything in maintenance.
    var restingServers: String? {
        let names = (serverMaintenance + masterMaintenance).map {
            "\($0.shownName) for \(Amounts.duration($0.secondsLeft)) more"
        }
        return names.isEmpty ? nil : "maintenance   " + names.joined(separator: ", ")
    }
}
