// `martlet master serve`: one master process.

import ArgumentParser
import Base
import Glibc
import LogStore
import Logging
import MartletAdmin
import MartletKit
import Master
import Node
import Platform
import Transport
import Wire

struct MasterCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "master", abstract: "Run, list, add and remove masters.",
        subcommands: [
            MasterServe.self, MasterList.self, MasterAdd.self, MasterRemove.self,
            MasterReplace.self, MasterTransfer.self,
        ])
}

struct MasterServe: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "serve", abstract: "Run a master in the foreground.")

    @Option(help: "The id of this master, 1 to 65535, unique in the cell.")
    var id: UInt16
    @Option(help: "All masters, including this one: ID=HOST:PORT[@SOCKET],…")
    var peers: String
    @Flag(help: "Join an existing cell. Run `martlet master add` afterwards.")
    var join = false
    @Option(help: "Replicas per chunk in a new cell (default: 3). See `martlet settings goal`.")
    var goal: Int?
    @Option(help: "Owner of the root directory of a new cell, as numeric UID:GID.")
    var owner = "0:0"
    @Option(help: "Hours that a new cell keeps stray replicas after a failure (default: 24).")
    var trashHours: Int?
    @Option(
        help: ArgumentHelp("Seconds before a lost replica is replaced.", visibility: .hidden))
    var repairDelay: Int64?
    @Option(help: ArgumentHelp("Fewest log entries between checkpoints.", visibility: .hidden))
    var checkpointEntries = Limits.checkpointEntries
    @Option(help: ArgumentHelp("Stored bytes at which a replica set closes.", visibility: .hidden))
    var setSize: String?
    @Flag(
        help: ArgumentHelp(
            "Offset the wall clock by the seconds in DIR/wall-error.", visibility: .hidden))
    var wallError = false
    @OptionGroup var server: ServeOptions

    func validate() throws {
        if let goal, !(1...Limits.members).contains(goal) {
            throw ValidationError("--goal must be from 1 to \(Limits.members)")
        }
        if let trashHours, !(0...Int(CellPolicy.maximumTrashHours)).contains(trashHours) {
            throw ValidationError("--trash-hours must be from 0 to 8760")
        }
        if let repairDelay, !(0...86_400).contains(repairDelay) {
            throw ValidationError("--repair-delay must be from 0 to 86400 seconds")
        }
        if checkpointEntries == 0 {
            throw ValidationError("--checkpoint-entries must be at least 1")
        }
    }

    mutating func run() throws {
        let masters = try masterAddresses(peers)
        let setSize = try setSize.map(Self.setSizeBytes)
        let id = MasterID(rawValue: self.id)
        guard join || masters.contains(where: { $0.id == id }) else {
            throw MartletError(.usage, "--peers must include this master (id \(id))")
        }
        let own = masters.first { $0.id == id }?.address.network
        try server.checkReachable(by: masters, advertised: own, isMaster: true)
        let disk = ServerDirectory.disk(in: server.dir)
        let (keys, cell) = try server.prepare(marker: "\(disk)/\(DiskFile.superblock.path)")
        try DiskFolder.check(disk, isOf: .master(id), in: cell)
        if let refusal = DiskFolder.refusal(toOpen: disk, with: keys.storage) { throw refusal }
        let logger = Logger(label: "master-\(id)")
        noteDoubts(own, logger)
        let owner = owner.split(separator: ":", omittingEmptySubsequences: false).map { UInt32($0) }
        guard owner.count == 2, let user = owner[0], let group = owner[1] else {
            throw MartletError(.usage, "--owner must be USER:GROUP, as numbers")
        }
        var random = SystemRandomNumberGenerator()
        try LocalFile.makeDirectories(disk)
        server.mounts.remember([disk], logger)
        var configuration = server.configuration(
            PeerIdentity(cell: cell, role: .master, node: UInt64(self.id)), keys, masters,
            disk: disk)
        let pages = WebPages(masters: masters.map(\.address.network), cell: cell, keys: keys)
        configuration.pages = { pages.answer($0, $1) }
        configuration.socketThreads = try Self.socketThreads()
        if wallError { configuration.wallError = Self.readWallError(server.dir) }
        var master = MasterConfiguration(
            cell: cell, id: id, masters: masters, isJoining: join, goal: goal ?? 3,
            disk: DiskID(rawValue: random.next()), seed: random.next(),
            secret: randomBytes(32),
            segmentSize: server.segmentBytes, rootUser: user, rootGroup: group,
            repairDelay: repairDelay.map(Interval.seconds) ?? Limits.repairDelay,
            trashTime: trashHours.map { .seconds(Int64($0) * 3_600) } ?? Limits.trashTime,
            checkpointEntries: checkpointEntries)
        if let setSize { master.setSize = UInt64(setSize) }
        if goal != nil { master.explicitOptions.append(.goal) }
        if trashHours != nil { master.explicitOptions.append(.trashHours) }
        if repairDelay != nil { master.explicitOptions.append(.repairDelay) }
        do throws(NodeError) {
            let running = try MasterServer.start(
                configuration, master, logger: logger,
                halted: halt(logger))
            logger.info("serving", metadata: ["address": "\(running.address.network)"])
            server.leaveContact(masters, address: own ?? running.address.network, logger)
            server.waitForEnd(logger)
            running.stop()
        } catch {
            logger.critical("\(error)")
            throw MartletError(.failed, "master \(id): \(error)")
        }
    }

    static func setSizeBytes(_ text: String) throws(MartletError) -> Int {
        try Amounts.size(text, of: "--set-size", atLeast: 4 << 10)
    }

    /// For tests, MARTLET_SOCKET_THREADS gives every accepted connection to so many threads.
    private static func socketThreads() throws(MartletError) -> SocketThreadPolicy {
        guard let text = getenv("MARTLET_SOCKET_THREADS").map({ String(cString: $0) }) else {
            return SocketThreadPolicy(cores: Resources.cores)
        }
        guard let count = Int(text), (0...SocketThreadPolicy.most).contains(count) else {
            throw MartletError(
                .usage, "MARTLET_SOCKET_THREADS must be from 0 to \(SocketThreadPolicy.most)")
        }
        return SocketThreadPolicy(forcing: count)
    }

    /// Where the others look for this master and where it listens may differ on purpose.
    private func noteDoubts(_ own: String?, _ logger: Logger) {
        func port(_ address: String) -> Substring? { address.split(separator: ":").last }
        guard let own, port(own) != port(server.listen) else { return }
        logger.warning(
            """
            --peers lists this master at \(own), but it listens on \(server.listen): other \
            masters can reach it only if that port is forwarded
            """)
    }

    /// For tests of wrong clocks: the machine has one clock for all masters.
    private static func readWallError(_ folder: String) -> @Sendable () -> Interval {
        { () -> Interval in
            guard let file = try? LocalFile.read(folder + "/wall-error") else { return .zero }
            let text = String(decoding: file, as: UTF8.self)
            return .seconds(text.split(separator: "\n").first.flatMap { Int64($0) } ?? 0)
        }
    }
}
