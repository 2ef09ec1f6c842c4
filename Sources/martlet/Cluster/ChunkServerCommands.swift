// `martlet chunkserver list|drain|undrain|remove|can-stop`.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit
import Wire

struct ChunkServerList: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "Show chunk servers, and how far drained ones are.")

    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        try cell.show("chunkserver list", asJSON: json) { ChunkServerReport(try $0.picture()) }
    }

}

struct ChunkServerDrain: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "drain", abstract: "Move every copy off chunk servers, and wait for it.",
        discussion: """
            Copies are made elsewhere before they leave: redundancy never drops below what it is. \
            Interrupting the command changes nothing; undrain takes the drain back.
            """)

    @Argument(help: "Chunk servers, by name or id; NAME/2 is one disk of several.")
    var servers: [String]
    @OptionGroup var wait: WaitOptions
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("chunkserver drain")
        defer { admin.close() }
        let drain = try Drain(starting: servers, admin)
        let command = "martlet chunkserver list"
        guard !wait.detach else { return print("draining: \(command) shows how far") }
        try Waiting.until(wait, "chunkserver drain", shownBy: command, drain.progress)
        print("drained: \(drain.names)")
    }
}

struct ChunkServerUndrain: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "undrain", abstract: "Take a drain back; copies that left stay away.")

    @Argument(help: "Chunk servers, by name or id; NAME/2 is one disk of several.")
    var servers: [String]
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("chunkserver undrain")
        defer { admin.close() }
        let picture = try admin.picture()
        try admin.perform(on: try picture.servers(named: servers)) {
            .drain($0, isDraining: false)
        }
    }
}

struct ChunkServerRemove: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "remove", abstract: "Forget chunk servers that hold no copy any more.",
        discussion: """
            Refused while a set lacks copies and the server may have one: it may only reboot. \
            A removed server can't come back with its folder: start one in a new folder. Where \
            CELL is a folder made by `martlet up` its process ends; on other hosts end it yourself.
            """)

    @Argument(help: "Chunk servers, by name or id; NAME/2 is one disk of several.")
    var servers: [String]
    @Flag(help: "Forget them although sets lack copies that they may have.")
    var force = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let folder = try cell.folder()
        try folder?.lock()
        let admin = try cell.admin("chunkserver remove")
        defer { admin.close() }
        let picture = try admin.picture()
        // What was removed before, and is in cell.json still.
        let leftOver = Self.members(of: folder, without: picture).map(\.name)
        let wanted = try picture.servers(named: servers.filter { !leftOver.contains($0) })
        if !wanted.isEmpty {
            try admin.perform(on: wanted, isForced: force) { .removeServer($0) }
            print("removed: \(wanted.names)")
        }
        guard let folder else { return }
        let now = try admin.picture()
        let gone = Set(wanted.map(\.id.unit))
        for member in Self.members(of: folder, without: now) {
            let isGone = folder.server(in: member).map { gone.contains($0.unit) } ?? false
            guard isGone || servers.contains(member.name) else { continue }
            try folder.forget(member)
            print(
                "its process has ended; its folder can be deleted: "
                    + folder.folder(of: member.name))
        }
    }

    /// Members of a cell's folder that the masters do not know, though they ran.
    private static func members(
        of folder: CellFolder?, without picture: CellPicture
    ) -> [Member] {
        let known = Set(picture.servers.map(\.id.unit))
        let members = (try? folder?.description())?.chunkServers ?? []
        return members.filter { member in
            folder?.server(in: member).map { !known.contains($0.unit) } ?? false
        }
    }
}

struct ChunkServerCanStop: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "can-stop",
        abstract: "Say whether chunk servers can be stopped together while programs go on.",
        discussion: "Ends with 0 if they can, with 9 if not.")

    @Argument(help: "Chunk servers, by name or id; NAME/2 is one disk of several.")
    var servers: [String]
    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        let admin = try cell.admin("chunkserver can-stop")
        defer { admin.close() }
        let report = try StopReport(admin) { (picture) throws(MartletError) in
            try picture.servers(named: servers)
        }
        if json { print(report.json.encoded(indented: true)) }
        if let problem = report.problem { throw MartletError(.refusedAsUnsafe, "no: " + problem) }
        if !json { print("yes: reads and writes go on without \(report.servers.names)") }
    }

}
