// `martlet meta dump|verify|load|adopt`: the masters' state as a file, and a cell from it
// (docs/decisions/0014).

import ArgumentParser
import Base
import Client
import Glibc
import MartletAdmin
import MartletKit
import Node
import Transport
import Wire

struct MetaCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "meta", abstract: "Back up the masters' state, and start a cell from it.",
        subcommands: [MetaDump.self, MetaVerify.self, MetaLoad.self, MetaAdopt.self])
}

struct MetaDump: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "dump", abstract: "Write the masters' state to a file, while the cell runs.",
        discussion: """
            All names, attributes and places of data as of one moment after the command began; \
            not the data itself. `martlet meta verify FILE` checks it.
            """)

    @Argument(help: "The file to make.")
    var file: String
    @Flag(help: "Replace the file if it is there.")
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
        commandName: "verify", abstract: "Check a dump, and show what is in it.",
        discussion: "Needs no cell. Everything that `load` needs is checked.")

    @Argument(help: "The file.")
    var file: String
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        print(try DumpReport(file: file), asJSON: json)
    }
}

struct MetaLoad: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "load", abstract: "Make the folders of masters that start from a dump.",
        discussion: """
            All masters of the cell must be new, each made from the same file and with the same \
            --peers. Where CELL is a folder made by `martlet up`, all of its masters are made at \
            once; else one, with the words that it is then served with. The chunk servers stay as \
            they are. Then start the masters and run `martlet meta adopt`.
            """)

    @Argument(help: "The file.")
    var file: String
    @Option(help: "The cell: a folder made by `up`. Also from MARTLET_CELL.")
    var cell: String?
    @Option(help: "Of one master: its folder, as in `martlet master serve`.")
    var dir: String?
    @Option(help: "Of one master: its number.")
    var id: UInt16?
    @Option(help: "Of one master: all masters, this one too: ID=HOST:PORT[@SOCKET],…")
    var peers: String?
    @Option(help: "Of one master: the key file of the cell.")
    var key: String?
    @Option(help: "Of one master: the size of a segment of its log (as fits the disk).")
    var segmentSize: String?

    mutating func run() throws {
        var restore = try MetadataRestore(file: file)
        let (places, masters, target, size) = try plan()
        startLogging(to: nil)
        try restore.load(places, masters: masters, target, segmentSize: size)
        print(
            "restored " + places.map { "master \($0.id)" }.joined(separator: ", ")
                + " from slot \(restore.slot)"
                + "\nnext: make and start all masters, start every chunk server, make sure that "
                + "no old master runs; then: martlet meta adopt")
    }

    private typealias Place = MetadataRestore.Place

    private func plan() throws(MartletError) -> ([Place], [MasterAddress], CellTarget, Int?) {
        if let dir, let id, let peers, let key {
            let masters = try masterAddresses(peers)
            let file = try KeyFile(reading: key)
            guard let cell = file.cell, masters.contains(where: { $0.id.rawValue == id }) else {
                throw MartletError(
                    .usage, "--peers must name master \(id) itself, and \(key) the cell")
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
            let name = cell ?? getenv("MARTLET_CELL").map({ String(cString: $0) }),
            case .folder(let folder, _)? = try? CellChoice(name, key: nil).address
        else {
            throw MartletError(
                .usage,
                "give --cell DIR, a folder made by `martlet up`; or --dir, --id, --peers "
                    + "and --key of one master")
        }
        let description = try folder.description()
        try folder.lock()
        let running = description.masters.first {
            Daemon(folder: folder, name: $0.name).process != nil
        }
        if let running {
            throw MartletError(
                .refusedAsUnsafe, "\(running.name) runs: nothing was changed; end it first")
        }
        let places = description.masters.map {
            Place(id: MasterID(rawValue: UInt16($0.id)), folder: folder.folder(of: $0.name))
        }
        let masters = description.masters.map {
            MasterAddress(id: MasterID(rawValue: UInt16($0.id)), address: folder.address(of: $0))
        }
        return (places, masters, try folder.target(), description.segmentSize)
    }

}

struct MetaAdopt: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "adopt",
        abstract: "Bring replica sets online after a metadata restore.",
        discussion: """
            Run it when every chunk server that the cell had is up, and no master that is older \
            than the load. A set goes on when all disks have reported and all its copies are \
            there; the command waits for that. Interrupting it takes nothing back.
            """)

    @Flag(help: "What is not up is lost: go on without it, where one copy is left.")
    var withoutMissing = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("meta adopt")
        defer { admin.close() }
        print(
            try MetadataRestore.adopt(withoutMissing: withoutMissing, within: cell.interval, admin))
    }
}
