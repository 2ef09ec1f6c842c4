// The share of time in which a server's event loop has work.

package import Base

package struct LoopLoad: Sendable {
    private static let window = Interval.seconds(60)
    private static let windows = 5

    private var start: (time: Instant, busy: Interval)?
    /// The busy percentages of the last windows, oldest first.
    private var percents = [UInt8](repeating: 0, count: windows)

    package init() {}

    /// The share that each of the last five minutes has reached. A burst does not raise it.
    package var sustainedPercent: UInt8 { percents.min() ?? 0 }

    /// `busy` returns the loop's total busy time, and is evaluated once in each window.
    package mutating func observe(busy: @autoclosure () -> Interval, now: Instant) {
        if let start, now - start.time < Self.window { return }
        let total = busy()
        guard let last = exchange(&start, with: (now, total)) else { return }
        let used = total.nanoseconds - last.busy.nanoseconds
        percents.removeFirst()
        percents.append(UInt8(clamping: min(100, used / ((now - last.time).nanoseconds / 100))))
    }
}
