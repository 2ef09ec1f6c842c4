// How long a call may wait. A waiting call checks its cancellation every 100 ms.

import Base
import Platform

/// How long a caller waits.
struct Deadline {
    /// A cancelled call notices within this; one that ends sooner is never cut short.
    static let poll = Interval.poll

    /// Nil: for ever.
    let end: Instant?
    private let cancellation: Cancellation?
    private let begin = BootClock.now()

    init(at end: Instant?, cancellation: Cancellation? = nil) {
        self.end = end
        self.cancellation = cancellation
    }
    init(_ length: Interval) { self.init(at: BootClock.now() + length) }
    init(_ length: Interval?, _ cancellation: Cancellation?) {
        self.init(at: length.map { BootClock.now() + $0 }, cancellation: cancellation)
    }

    /// Whether the caller wants to wait no more, and has waited for a poll already.
    var isCancelled: Bool {
        guard let cancellation else { return false }
        let now = BootClock.now()
        return now - begin >= Self.poll && cancellation.isCancelled(at: now)
    }

    /// The longest that one try may take.
    func bounded(_ interval: Interval) -> Interval {
        guard let end else { return interval }
        return max(.milliseconds(1), min(interval, end - BootClock.now()))
    }
    /// Errors: interrupted, timedOut.
    func check() throws(FileError) {
        if isCancelled { throw .interrupted }
        if let end, BootClock.now() >= end { throw .timedOut }
    }
    /// Sleeps. Errors as `check`.
    func pause(_ interval: Interval) throws(FileError) {
        let wakeUp = BootClock.now() + interval
        while true {
            try check()
            let left = wakeUp - BootClock.now()
            guard left > .zero else { return }
            BootClock.sleep(min(bounded(left), Self.poll))
        }
    }
}

extension Monitor {
    /// Waits until `body` returns a value. Errors: interrupted, timedOut.
    func wait<Result>(
        _ deadline: Deadline, _ body: (inout State) -> Result?
    ) throws(FileError) -> Result {
        try wait(for: body) { () throws(FileError) in
            try deadline.check()
            return deadline.bounded(Deadline.poll).nanoseconds
        }
    }
}
