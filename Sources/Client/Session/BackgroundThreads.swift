// The background threads of a client.

import Base
import Platform

/// The threads of a client, from `connect` to `close`.
final class BackgroundThreads: Sendable {
    private struct State {
        var threads: [NamedThread] = []
        var failure: ThreadError?
        var isClosed = false
    }
    private let state = Monitor(State())

    /// Set once a thread could not be started. The client is then unusable and must be closed.
    var failure: ThreadError? { state.withLock { $0.failure } }

    /// Returns false, and sets `failure`, if the thread could not be started.
    @discardableResult
    func start(_ name: String, _ body: @escaping @Sendable () -> Void) -> Bool {
        do throws(ThreadError) {
            let thread = try NamedThread(starting: name, body)
            state.withLock { $0.threads.append(thread) }
            return true
        } catch {
            state.withLock { $0.failure = error }
            return false
        }
    }
    /// Sleeps for `interval`. Returns false if the client is closing.
    func pause(_ interval: Interval) -> Bool {
        state.wait(atMost: interval, polling: false) { $0.isClosed ? () : nil } == nil
    }
    /// Joins all threads. The caller must have ended their work.
    func close() {
        let threads = state.update { state in
            state.isClosed = true
            defer { state.threads = [] }
            return state.threads
        }
        for thread in threads { thread.join() }
    }
}
