// Waiting for a background operation. A terminal gets a progress bar; otherwise a line goes to
// standard error whenever the blocker changes. The wait ends if there is no progress for too long.

import ArgumentParser
import Base
import Glibc
import MartletAdmin
import MartletKit
import Platform

/// The options of every command that waits.
struct WaitOptions: ParsableArguments {
    static let defaultPatience: Double = 600

    @Flag(help: "Return without waiting for completion.")
    var detach = false
    @Option(help: "Stop waiting after this many seconds without progress.")
    var patience: Double = Self.defaultPatience

    func validate() throws {
        if !(patience > 0 && patience < 1e9) {
            throw ValidationError("--patience must be a number of seconds above 0")
        }
    }
}

enum Waiting {

    /// Polls `step` until the operation finishes, fails or stalls. The error for a stall names the
    /// operation `what` and the `command` that shows its progress. An operation that `isOftenQuick`
    /// is first polled silently, at short intervals.
    static func until(
        patience: Double, _ what: String, shownBy command: String, isOftenQuick: Bool = false,
        _ step: () throws(MartletError) -> TaskProgress
    ) throws(MartletError) {
        for _ in 0..<(isOftenQuick ? 20 : 0) {
            if try step().isDone { return }
            usleep(20_000)
        }
        let line = ProgressLine()
        defer { line.finish() }
        var last: TaskProgress?
        var moved = BootClock.now()
        while true {
            let now = try step()
            let isDrawn = line.replace(with: bar(now))
            if now.isDone { return }
            if now.done != last?.done || now.mark != last?.mark { moved = BootClock.now() }
            if now.blocker?.isEmpty == false, now.blocker != last?.blocker, !isDrawn {
                write(error: "martlet: \(now.text)")
            }
            last = now
            guard (BootClock.now() - moved).seconds < patience else {
                throw MartletError(
                    .timedOut,
                    "\(what): \(now.text). No progress for \(Int(patience)) s. The "
                        + "operation continues in the background: \(command) shows the progress")
            }
            usleep(500_000)
        }
    }

    private static func bar(_ step: TaskProgress) -> String {
        guard let count = step.count else { return step.text }
        let width = 30
        let filled = step.isDone ? width : step.done * width / step.total
        let bar =
            String(repeating: "#", count: filled) + String(repeating: ".", count: width - filled)
        var line = "[\(bar)] \(count)"
        if let left = step.left, !step.isDone { line += ", about \(left) s left" }
        if let blocker = step.blocker { line += ", waiting for \(blocker.prefix(60))" }
        return line
    }
}
