// The background threads of a client.

import Base
import Platform

/// The threads of a client, from `connect` to `close`.
final class BackgroundThreads: Sendable {
    private struct State {
        var threads: [NamedThread] = []
        var isClosed = false
    }
    private let state = Monitor(State())

    func start(_ name: String, _ body: @escaping @Sendable () -> Void) {
        let thread = NamedThread(name, body)
        state.withLock { $0.threads.append(thread) }
    }
    /// Sleeps for `interval`. Returns false if the client is closing.
    func pause(_ interval: Interval) -> Bool {
        state.wait(atMost: interval) { $0.isClosed ? () : nil } == nil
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
