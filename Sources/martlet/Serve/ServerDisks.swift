// The disks of a chunk server process: who each of them is, and their loops.
//
// Invariants:
//  1. Nothing is started before every disk that can be read is known to be this server's, and to be
//     there once; a disk of somebody else is refused and not touched (S8).
//  2. A disk that fails stops its own loop; the process ends with the last one (S4).

import Base
import ChunkServer
import Glibc
import Logging
import MartletKit
import Node
import Platform
import Store
import Synchronization

/// One disk of a server.
struct ServerDisk {
    var path: String
    var id: ServerID
    var name: String
    /// Its folder has no superblock that can be read.
    var isNew: Bool
}

enum ServerDisks {
    /// What a server's folder has in it since its first start.
    static let identityFile = "server-id"

    /// The server's identity, which is that of its first disk; nil: it never started.
    static func identity(in folder: String) throws(MartletError) -> ServerID? {
        let path = "\(folder)/\(identityFile)"
        guard LocalFile.exists(path) else { return nil }
        guard let line = try TextFile(reading: path).lines.first,
            let value = UInt64(line.content, radix: 16)
        else { throw MartletError(.failed, "\(path) is damaged: it does not contain a server id") }
        return ServerID(rawValue: value)
    }
    /// A random one, which is kept in the folder before anybody hears of it (S8).
    static func keep(_ identity: ServerID, in folder: String) throws(MartletError) {
        let digits = String(identity.rawValue, radix: 16)
        try LocalFile.write(Array("\(digits)\n".utf8), to: "\(folder)/\(identityFile)")
        try LocalFile.syncDirectory(folder.directoryPart)
    }

    /// Gives each folder its identity: what its superblock says, or, for one that is new, the
    /// lowest number that is free.
    static func assign(
        _ paths: [String], of server: ServerID, in cell: CellID, called name: String
    ) throws(MartletError) -> [ServerDisk] {
        let known = try paths.map { (path) throws(MartletError) in
            try number(of: path, server, cell)
        }
        for (index, number) in known.enumerated() where number != nil {
            guard let other = known[..<index].firstIndex(of: number) else { continue }
            throw MartletError(
                .refusedAsUnsafe,
                "\(paths[other]) and \(paths[index]) are copies of the same disk: specify "
                    + "only the one that was used last")
        }
        var free = (0..<ServerID.disks).filter { !known.contains($0) }
        return zip(paths, known).map { path, known in
            let number = known ?? free.removeFirst()
            return ServerDisk(
                path: path, id: server.disk(number),
                name: paths.count > 1 ? "\(name)/\(number + 1)" : name, isNew: known == nil)
        }
    }

    /// Which disk of the server a folder is; nil: a new one, or one that can't be read, which its
    /// loop will find out.
    private static func number(
        of path: String, _ server: ServerID, _ cell: CellID
    ) throws(MartletError) -> Int? {
        guard let superblock = DiskFolder.superblock(of: path) else { return nil }
        try DiskFolder.check(path, superblock, isIn: cell)
        guard case .server(let owner) = superblock.owner, let number = server.number(of: owner)
        else {
            throw MartletError(
                .refusedAsUnsafe,
                "\(path) is disk \(superblock.disk) of "
                    + "\(DiskFolder.words(superblock.owner)), not of this chunk server "
                    + "(\(server)), and was not modified. Start it with its original --dir, or "
                    + "use an empty directory. To move replicas, use martlet chunkserver drain")
        }
        return number
    }
}

/// The loops of a server's disks.
final class DiskLoops: Sendable {
    fileprivate enum State {
        case starting
        case serving(ChunkServer)
        case failed
    }
    private let states: Mutex<[State]>
    private let count: Int
    private let worker: WorkerThread
    private let logger: Logger

    init(count: Int, worker: WorkerThread, logger: Logger) {
        self.worker = worker
        states = Mutex([])
        self.count = count
        self.logger = logger
    }

    /// Starts the next disk. One that can't be opened leaves the others alone; an address that
    /// can't be listened on is the operator's to change.
    func start(
        _ configuration: ServerConfiguration, _ options: ChunkServer.Options, _ logger: Logger
    ) throws(MartletError) {
        let index = states.withLock { states in
            states.append(.starting)
            return states.count - 1
        }
        // What fails here fails again, with its reason, where the loop opens the folder.
        try? LocalFile.makeDirectories(configuration.folder)
        do throws(NodeError) {
            let server = try ChunkServer(
                configuration, options, logger: logger, volumesEnabled: worker.start
            ) { reason in
                logger.critical("halted: \(reason)")
                self.end(index, isRemoved: reason == ChunkServer.removed)
            }
            logger.info("serving", metadata: ["address": "\(server.address.network)"])
            let hasFailed = states.withLock { states in
                if case .failed = states[index] { return true }
                states[index] = .serving(server)
                return false
            }
            if hasFailed { server.stop() }
        } catch {
            logger.critical("\(configuration.folder): \(error)")
            guard case .storage = error, count > 1 else {
                throw MartletError(.failed, "chunk server \(options.name): \(error)")
            }
            end(index)
        }
    }

    /// The loop of a disk halted, maybe on itself: it is stopped from another thread.
    private func end(_ index: Int, isRemoved: Bool = false) {
        let (server, isLast) = states.withLock { states -> (ChunkServer?, Bool) in
            var server: ChunkServer?
            if case .serving(let running) = states[index] { server = running }
            states[index] = .failed
            return (server, states.count == count && states.allSatisfy(\.isFailed))
        }
        if isLast {
            logger.critical("all disks have failed: exiting")
            exit(isRemoved ? staysDown : ExitStatus.failed.rawValue)
        }
        if let server { NamedThread.detach("disk-stop") { server.stop() } }
    }

    /// The disks that have not failed, and whether every disk has been started.
    var running: (servers: [ChunkServer], isComplete: Bool) {
        states.withLock { states in
            let servers: [ChunkServer] = states.compactMap { state in
                if case .serving(let server) = state { server } else { nil }
            }
            return (servers, servers.count + states.count(where: \.isFailed) == count)
        }
    }

    /// Ends them all.
    func stop() {
        worker.stop()
        for server in running.servers { server.stop() }
    }
}

extension DiskLoops.State {
    fileprivate var isFailed: Bool { if case .failed = self { true } else { false } }
}
