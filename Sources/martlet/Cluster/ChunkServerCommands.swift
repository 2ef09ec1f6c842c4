// `martlet chunkserver list|drain|undrain|remove|can-stop`.

import ArgumentParser
import Base
import Client
import Glibc
import MartletAdmin
import MartletKit
import Placement
import Wire

struct ChunkServerList: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "Show chunk servers, and how far drained ones are.")

    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        let fileSystem = try cell.connect("chunkserver list")
        defer { fileSystem.close() }
        let picture = try CellPicture(fileSystem)
        print(json ? Self.json(picture).encoded(indented: true) : Self.text(picture))
    }

    private static func state(_ server: ServerStatus, _ picture: CellPicture) -> String {
        let isDraining = picture.isDraining(server)
        if server.isRefused { return "refused" }
        if !server.isUp { return isDraining ? "down, draining" : "down" }
        if server.disks.contains(where: \.hasFailed) { return "disk failed" }
        guard isDraining else { return "up" }
        return picture.sets(on: server).isEmpty ? "drained" : "draining"
    }

    private static func remarks(_ server: ServerStatus, _ picture: CellPicture) -> String {
        (picture.repair.unreachable.contains(server.id) ? ", unreachable" : "")
            + (picture.rest(of: server) == nil ? "" : ", maintenance")
    }

    private static func text(_ picture: CellPicture) -> String {
        var rows = [
            ["CHUNK SERVER", "ID", "RACK", "STATE", "SETS", "USED", "CAPACITY", "USE", "TRASH"]
        ]
        for server in picture.servers {
            let used = server.disks.reduce(0) { $0 + $1.used }
            let capacity = server.disks.reduce(0) { $0 + $1.capacity }
            let percent = capacity == 0 ? 0 : Double(used) * 100 / Double(capacity)
            rows.append([
                server.name, "\(server.id)", server.rack.isEmpty ? "-" : server.rack,
                state(server, picture) + remarks(server, picture),
                "\(picture.sets(on: server).count)",
                Amounts.human(used), Amounts.human(capacity),
                Amounts.decimal(percent, places: 1) + " %",
                Amounts.human(picture.trash(on: server)),
            ])
            for disk in server.lost {
                rows.append([
                    server.name, "disk \(disk)", "-", "lost",
                    "\(picture.copies(on: [disk]))", "-", "-", "-", "-",
                ])
            }
        }
        return table(rows)
    }

    private static func json(_ picture: CellPicture) -> JSON {
        let servers = picture.servers.map { server in
            JSON.object([
                ("id", .string("\(server.id)")), ("name", .string(server.name)),
                ("rack", .string(server.rack)), ("state", .string(state(server, picture))),
                ("up", .bool(server.isUp)), ("draining", .bool(picture.isDraining(server))),
                ("sets", .unsigned(UInt64(picture.sets(on: server).count))),
                ("used", .unsigned(server.disks.reduce(0) { $0 + $1.used })),
                ("capacity", .unsigned(server.disks.reduce(0) { $0 + $1.capacity })),
                ("trash", .unsigned(picture.trash(on: server))),
                ("maintenance_seconds_left", picture.rest(of: server).map(JSON.unsigned) ?? .null),
                ("unreachable", .bool(picture.repair.unreachable.contains(server.id))),
                (
                    "lost_disks",
                    .array(
                        server.lost.map { disk in
                            .object([
                                ("id", .string("\(disk)")),
                                ("sets", .integer(Int64(picture.copies(on: [disk])))),
                            ])
                        })
                ),
            ])
        }
        return .object([("schema", .integer(1)), ("chunkservers", .array(servers))])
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
        let fileSystem = try cell.connect("chunkserver drain")
        defer { fileSystem.close() }
        let picture = try CellPicture(fileSystem)
        let wanted = try picture.servers(named: servers)
        try carryOut(wanted, fileSystem) { .drain($0, isDraining: true) }
        let command = "martlet chunkserver list"
        guard !wait.detach else { return print("draining: \(command) shows how far") }
        let total = wanted.reduce(0) { $0 + picture.sets(on: $1).count }
        try Waiting.until(wait, "chunkserver drain", shownBy: command) {
            () throws(MartletError) in
            let now = try CellPicture(fileSystem)
            if let undone = wanted.first(where: { !now.operations.draining.contains($0.id) }) {
                throw MartletError(.failed, "the drain of \(undone.name) was taken back")
            }
            let sets = wanted.flatMap { now.sets(on: $0) }
            return Waiting.Step(
                done: total - min(total, sets.count), mark: now.copied, total: total, unit: "sets",
                blocker: now.blocker(of: sets),
                left: Waiting.left(
                    bytes: sets.reduce(0) { $0 + $1.stored }, now.operations.copyRate))
        }
        print("drained: \(wanted.map(\.name).joined(separator: ", "))")
    }
}

struct ChunkServerUndrain: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "undrain", abstract: "Take a drain back; copies that left stay away.")

    @Argument(help: "Chunk servers, by name or id; NAME/2 is one disk of several.")
    var servers: [String]
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let fileSystem = try cell.connect("chunkserver undrain")
        defer { fileSystem.close() }
        let picture = try CellPicture(fileSystem)
        try carryOut(try picture.servers(named: servers), fileSystem) {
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
        let fileSystem = try cell.connect("chunkserver remove")
        defer { fileSystem.close() }
        let picture = try CellPicture(fileSystem)
        // What was removed before, and is in cell.json still.
        let leftOver = Self.members(of: folder, without: picture).map(\.name)
        let wanted = try picture.servers(named: servers.filter { !leftOver.contains($0) })
        if !wanted.isEmpty {
            try carryOut(wanted, isForced: force, fileSystem) { .removeServer($0) }
            print("removed: \(wanted.map(\.name).joined(separator: ", "))")
        }
        guard let folder else { return }
        let now = try CellPicture(fileSystem)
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
        let fileSystem = try cell.connect("chunkserver can-stop")
        defer { fileSystem.close() }
        var wanted: [ServerStatus] = []
        let (picture, problems) = try CellPicture.stopping(fileSystem) {
            (picture) throws(MartletError) in
            wanted = try picture.servers(named: servers)
            return wanted
        }
        if json {
            let list = problems.map { problem in
                JSON.object([
                    ("set", .unsigned(problem.set.rawValue)),
                    ("left", .integer(Int64(problem.left))),
                    ("needed", .integer(Int64(problem.needed))),
                ])
            }
            print(
                JSON.object([
                    ("schema", .integer(1)), ("can_stop", .bool(problems.isEmpty)),
                    ("problems", .array(list)),
                ]).encoded(indented: true))
        } else if problems.isEmpty {
            print("yes: reads and writes go on without \(names(wanted))")
        }
        if let first = problems.first {
            throw MartletError(
                .refusedAsUnsafe, "no: " + picture.text(first, problems.count, wanted))
        }
    }

    private func names(_ servers: [ServerStatus]) -> String {
        servers.map(\.name).joined(separator: ", ")
    }
}

extension CellPicture {
    /// The cell, and what would wait without some servers. A master that has just begun to lead has
    /// not heard yet who has what: a second look decides.
    static func stopping(
        _ fileSystem: FileSystem,
        _ servers: (CellPicture) throws(MartletError) -> [ServerStatus]
    ) throws(MartletError) -> (CellPicture, [StopProblem]) {
        let end = Clock.now + .seconds(2)
        while true {
            let picture = try CellPicture(fileSystem)
            let problems = picture.problems(stopping: try servers(picture))
            if problems.isEmpty || Clock.now >= end { return (picture, problems) }
            usleep(200_000)
        }
    }

    /// Sets whose reads or writes would wait without these servers.
    private func problems(stopping servers: [ServerStatus]) -> [StopProblem] {
        StopCheck.problems(
            stopping: Set(servers.flatMap(\.disks).map(\.disk)), sets: sets.map(\.configuration),
            isSound: isSound)
    }
    /// The first of so many.
    func text(_ problem: StopProblem, _ count: Int, _ servers: [ServerStatus]) -> String {
        "without \(servers.map(\.name).joined(separator: ", ")) set \(problem.set) would have "
            + "\(problem.left) of at least \(problem.needed) sound copies (\(count) sets in all): "
            + "martlet health shows what is missing, drain moves copies away"
    }

    /// Up, in the present epoch, without damage.
    private func isSound(_ set: SetID, _ disk: DiskID) -> Bool {
        guard server(of: disk)?.isUp == true, let state = sets.first(where: { $0.id == set }),
            let copy = state.copies.first(where: { $0.disk == disk })
        else { return false }
        return copy.epoch == state.configuration.epoch && !copy.hasRot
    }
}

/// Carries the same out for each of several servers, or for none of them.
func carryOut(
    _ servers: [ServerStatus], isForced: Bool = false, _ fileSystem: FileSystem,
    _ operation: (ServerID) -> Operation
) throws(MartletError) {
    try carryOut(
        .together(servers.map { operation($0.id) }, isForced: isForced),
        servers.map(\.name).joined(separator: ", "), fileSystem)
}

/// Carries an operation out; a refusal ends the command and says why.
func carryOut(
    _ operation: Operation, _ what: String, _ fileSystem: FileSystem
) throws(MartletError) {
    let refusal: Refusal?
    do throws(FileError) {
        refusal = try fileSystem.operate(operation)
    } catch {
        throw error == .notSupported ? .olderMasters : MartletError(file: error, what)
    }
    if let refusal { throw MartletError(.refusedAsUnsafe, "\(what): \(refusal)") }
}
