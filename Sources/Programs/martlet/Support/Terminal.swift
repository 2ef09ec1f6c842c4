// What long commands share: a line of progress, and interruption by a signal.

import Base
import Glibc
import MartletKit
import Platform

/// From now on SIGINT or SIGTERM calls `stop`, and a second signal ends the process. No thread may
/// have been started yet, because threads inherit the signal mask.
func onInterruption(_ stop: @escaping @Sendable () -> Void) {
    var blocked = sigset_t()
    sigemptyset(&blocked)
    sigaddset(&blocked, SIGINT)
    sigaddset(&blocked, SIGTERM)
    pthread_sigmask(SIG_BLOCK, &blocked, nil)
    NamedThread.detach("signals") { [blocked] in
        var signals = blocked
        var number: Int32 = 0
        sigwait(&signals, &number)
        stop()
        sigwait(&signals, &number)
        _exit(ExitStatus.interrupted.rawValue)
    }
}

/// A line on standard error that is redrawn until `finish`. It appears only on a terminal.
final class ProgressLine: Sendable {
    private let isShowing: Locked<Bool>

    init(isWanted: Bool = true) { isShowing = Locked(isWanted && isatty(2) == 1) }

    /// Redraws the line on a thread. `text` may keep its own state between calls.
    func show<State: Sendable>(
        from first: State, _ text: @escaping @Sendable (inout State) -> String
    ) {
        guard isShowing.withLock({ $0 }) else { return }
        NamedThread.detach("progress") { [self] in
            var state = first
            repeat { usleep(200_000) } while replace(with: text(&state))
        }
    }
    func finish() { _ = draw("", isLast: true) }

    /// Returns false if the line is not shown, or is finished.
    func replace(with text: String) -> Bool { draw(text, isLast: false) }

    private func draw(_ text: String, isLast: Bool) -> Bool {
        isShowing.withLock { isShowing in
            guard isShowing else { return false }
            let line = Array(("\r\u{1B}[K" + text).utf8)
            _ = line.withUnsafeBytes { Glibc.write(2, $0.baseAddress, $0.count) }
            isShowing = !isLast
            return isShowing
        }
    }
}
