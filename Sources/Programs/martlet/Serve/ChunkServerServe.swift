// `martlet chunkserver serve`: one chunk server process, a loop for each of its disks.

import ArgumentParser
import Base
import ChunkServer
import ClientSessions
import LogStore
import Logging
import MartletAdmin
import MartletKit
import Node
import Transport
import Wire

struct ChunkServerCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "chunkserver", abstract: "Run, list, drain and remove chunk servers.",
        subcommands: [
            ChunkServerServe.self, ChunkServerList.self, ChunkServerDrain.self,
            ChunkServerUndrain.self, ChunkServerRemove.self, ChunkServerCanStop.self,
            ChunkServerMedia.self,
        ])
}

struct ChunkServerServe: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "serve", abstract: "Run a chunk server in the foreground.")

    @Option(help: "All masters: ID=HOST:PORT[@SOCKET],…")
    var masters: String
    @Option(help: "The name shown in `martlet status` (default: the address).")
    var name: String?
    @Option(
        help: """
            The HOST:PORT that is advertised to masters, clients and other chunk servers \
            (default: --listen).
            """)
    var address: String?
    @Option(help: "The rack of this server. Replicas go to different racks where possible.")
    var rack = ""
    @Option(
        help: """
            The physical machine. Give the same name to all containers and virtual machines on \
            it, so that replicas go to different machines. By default each kernel is one machine.
            """)
    var host: String?
    @Option(
        help: """
            The directory of a disk; repeat for each disk (default: DIR/disk). Each further disk \
            listens on the next port after that of --listen.
            """)
    var disk: [String] = []
    @Option(help: "The scrub period: all data on a disk is verified within this many days.")
    var scrubDays = 14
    @Option(help: "Maximum scrub throughput in bytes per second (K, M, G).")
    var scrubRate = "\(Limits.scrubRate)"
    @Option(
        help: """
            Memory limit for the index of each disk, at least 1M (K, M, G). A disk counts as full \
            when its index reaches the limit. The default is 1/2048 of the disk's capacity, at \
            most the disk's share of half the host's memory, and at least 1G.
            """)
    var indexMemory: String?
    @OptionGroup var server: ServeOptions

    func validate() throws {
        if let host, !(1...59).contains(host.utf8.count) || host.shown != host {
            throw ValidationError("--host must have 1 to 59 printable characters")
        }
        // Reports allow 300 bytes, and the number of a disk is appended to the name.
        guard (name ?? "").utf8.count <= 296, rack.utf8.count <= 300 else {
            throw ValidationError("--name is limited to 296 bytes and --rack to 300")
        }
        guard (1...365).contains(scrubDays) else {
            throw ValidationError("--scrub-days must be from 1 to 365")
        }
        guard let rate = Amounts.bytes(scrubRate), rate > 0 else {
            throw ValidationError("--scrub-rate must be a size such as 50M, not '\(scrubRate)'")
        }
        if let indexMemory, Amounts.bytes(indexMemory) ?? 0 < 1 << 20 {
            throw ValidationError(
                "--index-memory must be a size of at least 1M, not '\(indexMemory)'")
        }
        guard disk.count <= ServerID.disks, Set(disk).count == disk.count else {
            throw ValidationError("--disk accepts at most \(ServerID.disks) distinct directories")
        }
    }

    mutating func run() throws {
        let masters = try masterAddresses(self.masters)
        let port = NetworkName(server.listen)?.port ?? 0
        let address = try address.map { try networkAddress($0, port: port) }
        try server.checkReachable(by: masters, advertised: address)
        let (keys, cell) = try server.prepare(marker: "\(server.dir)/\(ServerDisks.identityFile)")
        let name = name ?? address ?? server.listen
        let logger = Logger(label: name)
        let targets = masters.map { MasterTarget(id: $0.id, address: $0.address) }
        let target = CellTarget(cell: cell, keys: keys, masters: targets)
        let disks = try findDisks(in: target, at: address ?? server.listen, called: name, logger)
        var random = SystemRandomNumberGenerator()
        let memory = indexMemory.flatMap { Amounts.bytes($0) }
        let index =
            memory.map { IndexConfiguration(memory: $0) }
            ?? IndexConfiguration(sharedBy: paths.count)
        let worker = WorkerThreads(
            target: target, name: name, disks: disks.usable.count, logger: logger)
        let running = DiskLoops(
            count: disks.usable.count, refusals: disks.refusals.map(\.message), worker: worker,
            logger: logger)
        let readiness = ReadinessCheck(of: running, in: target)
        let witness = WitnessFile(in: server.dir, logger)
        for disk in disks.usable {
            let identity = PeerIdentity(cell: cell, role: .chunkServer, node: disk.id.rawValue)
            var options = ChunkServer.Options(
                name: disk.name, rack: rack, newDisk: DiskID(rawValue: random.next()),
                segmentSize: server.segmentBytes,
                scrub: ScrubConfiguration(
                    period: .seconds(Int64(scrubDays) * 86_400),
                    bytesPerSecond: UInt64(Amounts.bytes(scrubRate) ?? 1)),
                index: index)
            options.laterDisks = UInt8(paths.count - 1 - disk.position)
            options.witness = witness.stored
            var configuration = server.configuration(
                identity, keys, masters, disk: disk.path, position: disk.position, told: address)
            configuration.host = host
            configuration.unusedDisks = { running.unusedDisks }
            configuration.pages = { $0.path == "/ready" ? readiness.answer($1) : $1(.notFound) }
            try running.start(configuration, options, in: target, Logger(label: disk.name))
        }
        witness.follow(running)
        server.leaveContact(masters, address: address ?? server.listen, logger)
        server.waitForEnd(logger)
        running.stop()
    }

    private var defaultPath: String { ServerDirectory.disk(in: server.dir) }
    private var paths: [String] { disk.isEmpty ? [defaultPath] : disk }

    /// Fails only if no disk can be used.
    private func findDisks(
        in target: CellTarget, at address: String, called name: String, _ logger: Logger
    )
        throws(MartletError) -> ServerDisks
    {
        try ServerDisks.lock(server.dir, logger)
        let (known, mounts) = (try ServerDisks.identity(in: server.dir), server.mounts)
        if disk.isEmpty, let refusal = mounts.refusal(toCreateDefault: defaultPath) {
            throw refusal
        }
        let homes = paths.enumerated().map { position, path in
            (path, DiskHome(at: ServeOptions.address(address, ofDisk: position), in: target))
        }
        let copies = try DiskHome.copies(among: homes, in: target)
        // The server that these disks name may still run on its own host, with its other disks.
        let haveMoved = homes.contains { $1.isOnAnotherHost(than: $0) }
        let identity = known ?? (haveMoved ? ServerID(rawValue: .random(in: 0 ... .max)) : nil)
        var disks = ServerDisks(paths, of: identity, in: target.cell, called: name) {
            path, isEmpty in
            guard isEmpty else {
                return copies[path] ?? DiskFolder.refusal(toOpen: path, with: target.keys.storage)
            }
            return server.mustExist
                ? MartletError(.notFound, "\(path) is empty: is its disk mounted?")
                : mounts.refusal(toFill: path)
        }
        disks.noteOmission(of: defaultPath, from: paths, in: target.cell)
        if disks.usable.isEmpty, !copies.isEmpty {
            // A clone that systemd restarted would take over at the next restart of its original.
            for refusal in disks.refusals { logger.critical("halted: \(refusal)") }
            martlet.exit(staysDown)
        }
        if disks.usable.isEmpty, let first = disks.refusals.first {
            throw MartletError(first.status, disks.refusals.map(\.message).joined(separator: "\n"))
        }
        for refusal in disks.refusals { logger.critical("a disk is not used: \(refusal)") }
        if known == nil { try disks.keepIdentity(in: server.dir) }
        mounts.remember(paths, logger)
        return disks
    }
}
