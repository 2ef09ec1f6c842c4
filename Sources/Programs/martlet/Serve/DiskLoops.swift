// The event loops of a chunk server's disks.
//
// Invariant: a disk that fails stops its own loop, and the process ends with the last one (S4).

import Base
import ChunkServer
import ClientSessions
import Logging
import MartletKit
import Node
import Platform

final class DiskLoops: Sendable {
    fileprivate enum State {
        case starting
        case serving(ChunkServer)
        case failed
    }
    private let states: Locked<[State]>
    /// Why disks on the command line were not started.
    private let refusals: Locked<[String]>
    private let count: Int
    private let worker: WorkerThreads
    private let logger: Logger

    init(count: Int, refusals: [String], worker: WorkerThreads, logger: Logger) {
        self.refusals = Locked(refusals)
        self.worker = worker
        states = Locked([])
        self.count = count
        self.logger = logger
    }

    /// Starts the next disk. A disk that cannot be opened does not affect the others. Throws if the
    /// address cannot be bound, or if the only disk cannot be opened.
    func start(
        _ configuration: ServerConfiguration, _ options: ChunkServer.Options, in cell: CellTarget,
        _ logger: Logger
    ) throws(MartletError) {
        let index = states.withLock { states in
            states.append(.starting)
            return states.count - 1
        }
        // The loop reports a failure here when it opens the directory.
        try? LocalFile.makeDirectories(configuration.folder)
        do throws(NodeError) {
            let server = try ChunkServer(
                configuration, options, logger: logger, volumesEnabled: worker.start
            ) { reason in
                logger.critical("halted: \(reason)")
                self.end(index, isRemoved: reason == ChunkServer.removed)
            }
            logger.info("serving", metadata: ["address": "\(server.address.network)"])
            do throws(MartletError) {
                try DiskHome(at: server.address.network, in: cell).keep(in: configuration.folder)
            } catch { logger.warning("cannot record the disk's address: \(error)") }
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
            refusals.withLock { $0.append("\(error)") }
            end(index)
        }
    }

    var unusedDisks: [String] { refusals.withLock { $0 } }

    /// Marks a disk as failed. Another thread stops its loop, because that loop may be the caller.
    private func end(_ index: Int, isRemoved: Bool = false) {
        let (server, isLast) = states.withLock { states -> (ChunkServer?, Bool) in
            var server: ChunkServer?
            if case .serving(let running) = states[index] { server = running }
            states[index] = .failed
            return (server, states.count == count && states.allSatisfy(\.isFailed))
        }
        if isLast {
            logger.critical("all disks have stopped, for the reasons above: exiting")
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

    /// Stops the worker and all disks.
    func stop() {
        worker.stop()
        for server in running.servers { server.stop() }
    }
}

extension DiskLoops.State {
    fileprivate var isFailed: Bool { if case .failed = self { true } else { false } }
}
