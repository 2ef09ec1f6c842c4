// Writes the lines of a log on a thread, so that a blocked reader or disk delays no caller.

package import Base
import Glibc

package final class LineWriter<Line: Sendable>: Sendable {
    private struct State {
        var lines: [Line] = []
        var isWriting = false
        var dropped: UInt64 = 0
    }

    private let backlog: Int
    private let state = Monitor(State())

    /// At most `backlog` lines wait. `write` receives a batch and the total of dropped lines, and
    /// returns how many lines it failed to write. A `pause` after each batch makes batches larger.
    package init(
        _ name: String, backlog: Int, pause: Interval = .zero,
        write: @escaping @Sendable (_ lines: [Line], _ dropped: UInt64) -> Int
    ) {
        self.backlog = backlog
        // The thread inherits this mask, so it takes no signal that the process waits for.
        var (all, previous) = (sigset_t(), sigset_t())
        sigfillset(&all)
        pthread_sigmask(SIG_BLOCK, &all, &previous)
        defer { pthread_sigmask(SIG_SETMASK, &previous, nil) }
        NamedThread.detach(name) { [state] in
            while true {
                let (lines, dropped) = state.wait { state -> ([Line], UInt64)? in
                    state.isWriting = !state.lines.isEmpty
                    return state.isWriting ? (exchange(&state.lines, with: []), state.dropped) : nil
                }
                let failed = write(lines, dropped)
                if pause > .zero { BootClock.sleep(pause) }
                state.update { ($0.isWriting, $0.dropped) = (false, $0.dropped + UInt64(failed)) }
            }
        }
    }

    /// The lines that could not be written, or did not fit into the backlog.
    package var dropped: UInt64 { state.withLock { $0.dropped } }

    package func add(_ line: Line) {
        let isIdle = state.withLock { state in
            if state.lines.count < backlog { state.lines.append(line) } else { state.dropped += 1 }
            return !state.isWriting
        }
        if isIdle { state.wakeAll() }
    }

    /// Waits a bounded time for the lines that are not written yet.
    package func drain() {
        _ = state.wait(atMost: .seconds(2)) { $0.lines.isEmpty && !$0.isWriting ? () : nil }
    }
}

/// The writer of this process's log, once logging has started.
package enum ProcessLog {
    private static let current = Locked<LineWriter<String>?>(nil)

    package static var writer: LineWriter<String>? {
        get { current.withLock { $0 } }
        set { current.withLock { $0 = newValue } }
    }
}

/// Ends the process after its last log lines. It runs no exit handlers, because libcrypto would
/// free its state while other threads use it.
package func endProcess(_ status: Int32) -> Never {
    ProcessLog.writer?.drain()
    _exit(status)
}
