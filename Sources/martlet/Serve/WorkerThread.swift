// The thread of a chunk server process that runs its layer worker. A cell without volumes has none.

import Base
import Client
import ClientSessions
import LayerWorker
import Logging
import Platform

final class WorkerThread: Sendable {
    private struct State {
        var isStarted = false
        var worker: LayerWorker?
        var thread: NamedThread?
    }
    /// The time that the client gets to connect, and to close its session.
    private static let timeout = Interval.seconds(2)
    private static let retryPause = Interval.seconds(5)

    private let target: CellTarget
    private let name: String
    private let logger: Logger
    private let state = Locked(State())
    private let stopped = Latch()

    init(target: CellTarget, name: String, logger: Logger) {
        (self.target, self.name, self.logger) = (target, name, logger)
    }

    /// Starts the thread, unless it runs. Each disk calls this when it learns of volumes.
    func start() {
        state.withLock { state in
            guard !state.isStarted else { return }
            do throws(ThreadError) {
                state.thread = try NamedThread(starting: "layer-worker") { [self] in run() }
                state.isStarted = true
            } catch {
                logger.error("cannot start the layer worker: \(error); restart this chunk server")
            }
        }
    }

    /// Waits until the worker has closed its session.
    func stop() {
        stopped.signal()
        let (worker, thread) = state.withLock { state in
            state.isStarted = true
            return (state.worker, state.thread)
        }
        worker?.stop()
        thread?.join()
    }

    private func run() {
        let label = String("layer worker of \(name)".prefix(64))
        let options = ClientOptions(label: label, cacheBytes: 1 << 20, deadline: Self.timeout)
        repeat {
            do throws(ClientError) {
                let files = try FileSystem(starting: target, options: options)
                defer { files.close() }
                try files.connect()
                let worker = LayerWorker(files)
                state.withLock { $0.worker = worker }
                if !stopped.wait(atMost: .zero) { worker.run() }
            } catch {
                logger.warning("the layer worker cannot connect, and will retry: \(error)")
            }
        } while !stopped.wait(atMost: Self.retryPause)
    }
}
