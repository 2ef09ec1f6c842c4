// The background threads of a client.

package import Base
package import Platform

/// The threads of a client, from `connect` to `close`.
package final class BackgroundThreads: Sendable {
    private struct State {
        var threads: [NamedThread] = []
        var failure: ThreadError?
        var isClosed = false
    }
    private let state = Monitor(State())

    package init() {}

    /// Set once a thread could not be started. The client is then unusable and must be closed.
    package var failure: ThreadError? { state.withLock { $0.failure } }

    /// Returns false, and sets `failure`, if the thread could not be started.
    @discardableResult
    package func start(_ name: String, _ body: @escaping @Sendable () -> Void) -> Bool {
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
    package func pause(_ interval: Interval) -> Bool {
        state.wait(atMost: interval, polling: false) { $0.isClosed ? () : nil } == nil
    }
    /// Joins all threads. The caller must have ended their work.
    package func close() {
        let threads = state.update { state in
            state.isClosed = true
            defer { state.threads = [] }
            return state.threads
        }
        for thread in threads { thread.join() }
    }
}
