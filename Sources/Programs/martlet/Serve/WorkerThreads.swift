// The threads of a chunk server process that run its layer workers. A cell without volumes has
// none. From its first job with a stripe on, a process has one for each disk, up to four. A
// large host has more.

import Base
import Client
import ClientSessions
import LayerWorker
import Logging
import Platform

final class WorkerThreads: Sendable {
    private struct State {
        var isStopped = false
        var workers: [LayerWorker] = []
        var threads: [NamedThread] = []
    }
    /// The time that the client gets to connect, and to close its session.
    private static let timeout = Interval.seconds(2)
    private static let retryPause = Interval.seconds(5)
    private static let mostThreads = 4 * Resources.scale

    private let target: CellTarget
    private let name: String
    private let disks: Int
    private let logger: Logger
    private let state = Locked(State())
    private let stopped = Latch()

    init(target: CellTarget, name: String, disks: Int, logger: Logger) {
        (self.target, self.name, self.disks, self.logger) = (target, name, disks, logger)
    }

    /// Starts the first thread, unless it runs. Each disk calls this when it learns of volumes.
    func start() { start(threads: 1) }

    private func start(threads count: Int) {
        state.withLock { state in
            do throws(ThreadError) {
                while !state.isStopped, state.threads.count < count {
                    state.threads.append(
                        try NamedThread(starting: "layer-worker") { [self] in run() })
                }
            } catch {
                logger.error("cannot start the layer worker: \(error); restart this chunk server")
            }
        }
    }

    /// Waits until the workers have closed their sessions.
    func stop() {
        stopped.signal()
        let (workers, threads) = state.withLock { state in
            state.isStopped = true
            return (exchange(&state.workers, with: []), state.threads)
        }
        for worker in workers { worker.stop() }
        for thread in threads { thread.join() }
    }

    private func run() {
        let label = String("layer worker of \(name)".prefix(64))
        let options = ClientOptions(label: label, cacheBytes: 1 << 20, deadline: Self.timeout)
        repeat {
            do throws(ClientError) {
                let files = try FileSystem(starting: target, options: options)
                defer { files.close() }
                try files.connect()
                let worker = LayerWorker(files) { [self] in
                    start(threads: min(disks, Self.mostThreads))
                }
                state.withLock { $0.workers.append(worker) }
                if !stopped.wait(atMost: .zero) { worker.run() }
            } catch {
                logger.warning("the layer worker cannot connect, and will retry: \(error)")
            }
        } while !stopped.wait(atMost: Self.retryPause)
    }
}
