// `martlet meta`: metadata backup and restore (decisions 0014 and 0054).

import ArgumentParser
import Base
import ClientSessions
import MartletAdmin
import MartletKit
import Node
import Transport
import Wire

struct MetaCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "meta", abstract: "Back up and restore the metadata.",
        subcommands: [
            MetaDump.self, MetaRecover.self, MetaVerify.self, MetaLoad.self, MetaAdopt.self,
            MetaDiscard.self,
        ])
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
        let admin = try cell.admin("meta dump", needs: .cell)
        defer { admin.close() }
        print("slot \(try backup.write(admin)) of cell \(target.cell): \(file)")
    }
}

struct MetaRecover: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "recover",
        abstract: "Build a dump from the chunk servers, after the masters are lost.",
        discussion: """
            The leader keeps an archive of the metadata on the chunk servers. This command reads \
            the archive and writes an ordinary dump for `martlet meta load`. It needs the cell \
            key but no master, and changes nothing in the cell.
            """)

    @Argument(help: "The dump file to create.")
    var file: String
    @Argument(
        help: """
            All chunk servers, as HOST[:PORT]; the default port is 7421. The address of a \
            server's first disk stands for all its disks. A cell folder supplies the default.
            """)
    var server: [String] = []
    @Option(help: "The archive to read, if the disks hold several (default: the newest).")
    var archive: String?
    @Flag(help: "Replace the file if it exists.")
    var force = false
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let servers = try servers()
        // The key is enough, because no master is contacted.
        if try cell.choice() == nil, CellOptions.keyPath(cell.key) != nil {
            cell.cell = servers[0].network
        }
        let recovery = try MetadataRecovery(
            to: file, replacing: force, from: servers, archive: archive, try cell.target(),
            timeout: cell.interval)
        for warning in recovery.warnings { Warnings.report(warning) }
        print(recovery, asJSON: json)
    }

    private func servers() throws -> [PeerAddress] {
        var found = try server.flatMap { $0.split(separator: ",") }.map {
            PeerAddress(
                network: try networkAddress(String($0), port: 7_421), socket: "", machine: "")
        }
        if found.isEmpty, case .folder(let folder, _)? = try cell.choice()?.address {
            found = try folder.description().chunkServers.map(folder.address)
        }
        guard !found.isEmpty else {
            throw MartletError(.usage, "name the chunk servers: meta recover FILE HOST[:PORT]...")
        }
        return found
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
        let restored = places.map { "master \($0.id)" }.joined(separator: ", ")
        print(
            "restored \(restored) from slot \(restore.slot)"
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
                CellTarget(cell: cell, keys: file.ring, masters: targets), size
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
            this command is interrupted. Exits with 9 if the chunk servers hold newer metadata \
            than the dump, or if one of them does not answer.
            """)

    @Flag(help: "Treat servers that are down as lost, and adopt every set with a replica left.")
    var withoutMissing = false
    @Flag(help: "Give up newer metadata on the chunk servers. Keys that it revokes stay revoked.")
    var ignoreArchive = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("meta adopt", needs: .cell)
        defer { admin.close() }
        let check = try AdoptionCheck(
            admin, ignoresArchive: ignoreArchive, withoutMissing: withoutMissing,
            within: cell.interval)
        for name in try check.prepare(admin) { print("revoked \(name.shown), as after the dump") }
        print(
            try MetadataRestore.adopt(withoutMissing: withoutMissing, within: cell.interval, admin))
    }
}

struct MetaDiscard: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "discard", abstract: "Delete the replica sets that a restore left behind.",
        discussion: """
            Restored masters do not know the replica sets that were created after their dump, and \
            `martlet health` reports MASTERS_LOST_STATE. This command lists these sets, the \
            chunks that were written after the dump, and the metadata archives from before the \
            restore. With --yes, it deletes them permanently. \
            It refuses while an archive that is newer than the dump refers to the sets.
            """)

    @Flag(help: "Delete without asking.")
    var yes = false
    @Flag(help: "Also give up archives that are newer than the restored dump.")
    var ignoreArchive = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("meta discard", needs: .cell)
        defer { admin.close() }
        let plan = try DiscardPlan(admin, ignoresArchive: ignoreArchive, timeout: cell.interval)
        for line in plan.lines { print(line) }
        if let obstacle = plan.obstacle { throw obstacle }
        guard !plan.isEmpty else { return print("there is nothing to discard") }
        if !yes { try confirm("this deletes the listed data permanently") }
        print(try plan.perform(admin))
    }
}
