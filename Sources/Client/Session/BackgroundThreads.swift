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

    /// Starts a thread.
    func start(_ name: String, _ body: @escaping @Sendable () -> Void) {
        let thread = NamedThread(name, body)
        state.withLock { $0.threads.append(thread) }
    }
    /// Waits so long; false when the client closes.
    func pause(_ interval: Interval) -> Bool {
        state.wait(atMost: interval) { $0.isClosed ? () : nil } == nil
    }
    /// Waits for all threads; their work must be ended first.
    func close() {
        let threads = state.update { state in
            state.isClosed = true
            defer { state.threads = [] }
            return state.threads
        }
        for thread in threads { thread.join() }
    }
}
