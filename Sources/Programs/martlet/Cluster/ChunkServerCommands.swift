// `martlet chunkserver list|drain|undrain|remove|can-stop|media`.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit
import Wire

struct ChunkServerList: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "List chunk servers with their state and usage.")

    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        try cell.show("chunkserver list", asJSON: json) {
            ChunkServerReport(try $0.overview(with: []), try $0.encryption())
        }
    }
}

struct ChunkServerDrain: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "drain", abstract: "Move all replicas off chunk servers.",
        discussion: """
            Each replica is copied to another server before it is removed, so redundancy never \
            drops. The drain continues if this command is interrupted. To cancel it, run `martlet \
            chunkserver undrain`. Exits with 9 if the other disks have no room, or if damage would \
            stop the drain. Warns if data will change its medium.
            """)

    @Argument(help: "Chunk server names or IDs. NAME/2 selects the second disk of a server.")
    var servers: [String]
    @OptionGroup var wait: WaitOptions
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("chunkserver drain")
        defer { admin.close() }
        let drain = try Drain(starting: servers, admin)
        for warning in drain.warnings { Warnings.report(warning) }
        let command = "martlet chunkserver list"
        guard !wait.detach else { return print("draining: \(command) shows the progress") }
        try Waiting.until(
            patience: wait.patience, "chunkserver drain", shownBy: command, drain.progress)
        print("drained: \(drain.names)")
    }
}

struct ChunkServerUndrain: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "undrain", abstract: "Cancel a drain. Replicas that have moved stay there.")

    @Argument(help: "Chunk server names or IDs. NAME/2 selects the second disk of a server.")
    var servers: [String]
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("chunkserver undrain")
        defer { admin.close() }
        let overview = try admin.overview(with: [])
        try admin.perform(on: try overview.servers(named: servers)) {
            .drain($0, isDraining: false)
        }
    }
}

struct ChunkServerRemove: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "remove", abstract: "Remove chunk servers that no longer hold replicas.",
        discussion: """
            Removal is refused while the server may hold a replica of an under-replicated set, \
            because the server may only be rebooting. A removed server cannot rejoin with its old \
            directory. In a cell created by `martlet up`, this command also stops the process; on \
            other hosts, stop it yourself.
            """)

    @Argument(help: "Chunk server names or IDs. NAME/2 selects the second disk of a server.")
    var servers: [String]
    @Flag(help: "Remove the servers even if under-replicated sets may need their replicas.")
    var force = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let folder = try cell.folder()
        try folder?.lock()
        let admin = try cell.admin("chunkserver remove")
        defer { admin.close() }
        let overview = try admin.overview(with: [])
        // Servers that were removed earlier but are still listed in cell.json.
        let leftOver = Self.members(of: folder, without: overview).map(\.name)
        let wanted = try overview.servers(named: servers.filter { !leftOver.contains($0) })
        if !wanted.isEmpty {
            let releases = try force ? LossPlan.releasingEmptySets(of: wanted, admin) : []
            try admin.perform(
                .together(releases + wanted.map { .removeServer($0.id) }, isForced: force),
                wanted.names)
            print("removed: \(wanted.names)")
        }
        guard let folder else { return }
        let now = try admin.overview(with: [])
        let gone = Set(wanted.map(\.id.unit))
        for member in Self.members(of: folder, without: now) {
            let isGone = folder.server(in: member).map { gone.contains($0.unit) } ?? false
            guard isGone || servers.contains(member.name) else { continue }
            try folder.forget(member)
            print(
                "the process was stopped; its directory can be deleted: "
                    + folder.folder(of: member.name))
        }
    }

    /// The members of a local cell that have run but that the masters no longer know.
    private static func members(
        of folder: CellFolder?, without overview: CellOverview
    ) -> [Member] {
        let known = Set(overview.servers.map(\.id.unit))
        let members = (try? folder?.description())?.chunkServers ?? []
        return members.filter { member in
            folder?.server(in: member).map { !known.contains($0.unit) } ?? false
        }
    }
}

struct ChunkServerCanStop: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "can-stop",
        abstract: "Check whether the cell stays available without some chunk servers.",
        discussion: "Exits with 0 if the servers can be stopped together, and with 9 otherwise.")

    @Argument(help: "Chunk server names or IDs. NAME/2 selects the second disk of a server.")
    var servers: [String]
    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        let admin = try cell.admin("chunkserver can-stop", needs: .monitor)
        defer { admin.close() }
        let report = try StopReport(admin) { (overview) throws(MartletError) in
            try overview.servers(named: servers)
        }
        if json { print(report.json.encoded(indented: true)) }
        if let problem = report.problem { throw MartletError(.refusedAsUnsafe, "no: " + problem) }
        if let caveat = report.caveat { Warnings.report(caveat) }
        if !json { print("yes: reads and writes continue without \(report.servers.names)") }
    }
}

struct ChunkServerMedia: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "media", abstract: "Set the medium of disks, instead of the detected one.",
        usage: "martlet chunkserver media <servers> ... ssd|hdd",
        discussion: """
            Data whose volume asks for the former medium then moves to other disks. `martlet \
            chunkserver list` shows the media.
            """)

    @Argument(help: "Chunk server names or IDs, and then ssd or hdd. NAME/2 selects one disk.")
    var servers: [String]
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        guard let medium = servers.last.flatMap(Medium.init(named:)), servers.count > 1 else {
            throw MartletError(.usage, "give chunk servers and then a medium: NAME... ssd|hdd")
        }
        let admin = try cell.admin("chunkserver media")
        defer { admin.close() }
        let chosen = try admin.overview(with: []).servers(named: servers.dropLast())
        let changes = chosen.flatMap(\.disks).map {
            Operation.setMedium($0.disk, medium, isDetected: false)
        }
        try admin.perform(.together(changes, isForced: false), chosen.names)
        print("\(medium): \(chosen.names)")
    }
}
