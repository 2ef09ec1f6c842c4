// `martlet meta dump|verify|load|adopt`: metadata backup and restore (docs/decisions/0014).

import ArgumentParser
import Base
import Client
import MartletAdmin
import MartletKit
import Node
import Transport
import Wire

struct MetaCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "meta", abstract: "Back up and restore the metadata.",
        subcommands: [MetaDump.self, MetaVerify.self, MetaLoad.self, MetaAdopt.self])
}

struct MetaDump: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "dump", abstract: "Write the metadata of a running cell to a file.",
        discussion: """
            The dump contains all names, attributes and chunk locations as of one moment after the \
            command started. It contains no file data. Check it with `martlet meta verify FILE`.
            """)

    @Argument(help: "The dump file to create.")
    var file: String
    @Flag(help: "Replace the file if it exists.")
    var force = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let target = try cell.target()
        let backup = try MetadataBackup(to: file, replacing: force)
        let admin = try cell.admin("meta dump")
        defer { admin.close() }
        print("slot \(try backup.write(admin)) of cell \(target.cell): \(file)")
    }

}

struct MetaVerify: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "verify", abstract: "Check a dump and summarize its contents.",
        discussion: "Checks everything that `meta load` requires, without a running cell.")

    @Argument(help: "The dump file.")
    var file: String
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        print(try DumpReport(file: file), asJSON: json)
    }
}

struct MetaLoad: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "load", abstract: "Create master directories from a dump.",
        discussion: """
            Restore every master of the cell from the same dump and with the same --peers. In a \
            cell created by `martlet up`, this command restores all masters at once. Otherwise it \
            restores one master; pass the options that `martlet master serve` will get. The chunk \
            servers are not changed. Afterwards, start the masters and run `martlet meta adopt`.
            """)

    @Argument(help: "The dump file.")
    var file: String
    @Option(help: "A cell directory created by `martlet up` (default: MARTLET_CELL).")
    var cell: String?
    @Option(help: "For one master: its directory, as for `martlet master serve`.")
    var dir: String?
    @Option(help: "For one master: its ID.")
    var id: UInt16?
    @Option(help: "For one master: all masters, including this one: ID=HOST:PORT[@SOCKET],…")
    var peers: String?
    @Option(help: "For one master: the cell's key file.")
    var key: String?
    @Option(help: "For one master: the log segment size (default: based on the disk size).")
    var segmentSize: String?

    mutating func run() throws {
        var restore = try MetadataRestore(file: file)
        let (places, masters, target, size) = try plan()
        startLogging(to: nil)
        try restore.load(places, masters: masters, target, segmentSize: size)
        print(
            "restored " + places.map { "master \($0.id)" }.joined(separator: ", ")
                + " from slot \(restore.slot)"
                + "\nnext: restore and start all masters, start every chunk server, and make sure "
                + "that no old master is running; then run martlet meta adopt")
    }

    private typealias Place = MetadataRestore.Place

    private func plan() throws(MartletError) -> ([Place], [MasterMember], CellTarget, Int?) {
        if let dir, let id, let peers, let key {
            let masters = try masterAddresses(peers)
            let file = try KeyFile(reading: key)
            guard let cell = file.cell, masters.contains(where: { $0.id.rawValue == id }) else {
                throw MartletError(
                    .usage, "--peers must include master \(id), and \(key) must contain the cell ID"
                )
            }
            let size = segmentSize.flatMap { Amounts.segment($0) }
            guard segmentSize == nil || size != nil else {
                throw MartletError(.usage, "--segment-size must be from 1MiB to 1GiB")
            }
            let targets = masters.map { MasterTarget(id: $0.id, address: $0.address) }
            return (
                [Place(id: MasterID(rawValue: id), folder: dir)], masters,
                CellTarget(cell: cell, keys: KeyRing(file.keys), masters: targets), size
            )
        }
        guard dir == nil, id == nil, peers == nil, key == nil,
            let name = cell ?? environmentVariable("MARTLET_CELL"),
            case .folder(let folder, _)? = try? CellChoice(name, key: nil).address
        else {
            throw MartletError(
                .usage,
                "specify either --cell DIR (a directory created by `martlet up`), or --dir, --id, "
                    + "--peers and --key for one master")
        }
        let description = try folder.description()
        try folder.lock()
        let running = description.masters.first {
            Daemon(folder: folder, name: $0.name).process != nil
        }
        if let running {
            throw MartletError(
                .refusedAsUnsafe, "\(running.name) is running: stop it first; nothing was changed")
        }
        let places = description.masters.map {
            Place(id: MasterID(rawValue: UInt16($0.id)), folder: folder.folder(of: $0.name))
        }
        let masters = description.masters.map {
            MasterMember(id: MasterID(rawValue: UInt16($0.id)), address: folder.address(of: $0))
        }
        return (places, masters, try folder.target(), description.segmentSize)
    }

}

struct MetaAdopt: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "adopt",
        abstract: "Bring replica sets online after a metadata restore.",
        discussion: """
            Run this command when every chunk server of the cell is up and no master from before \
            the restore is running. A replica set comes online when all disks have reported and \
            all of its replicas are present; the command waits for that. The adoption continues if \
            this command is interrupted.
            """)

    @Flag(help: "Treat servers that are down as lost, and adopt every set with a replica left.")
    var withoutMissing = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("meta adopt")
        defer { admin.close() }
        print(
            try MetadataRestore.adopt(withoutMissing: withoutMissing, within: cell.interval, admin))
    }
}
