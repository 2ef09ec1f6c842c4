// How long a call may wait. A waiting call checks its cancellation every 100 ms.

package import Base
import ClientPure
package import Platform

/// The deadline and the cancellation of one call.
package struct Deadline {
    /// A call notices its cancellation within this time. A shorter call is never interrupted.
    package static let poll = Interval.poll

    /// Nil: no time limit.
    package let end: Instant?
    private let cancellation: Cancellation?
    package let begin = BootClock.now()

    package init(at end: Instant?, cancellation: Cancellation? = nil) {
        self.end = end
        self.cancellation = cancellation
    }
    package init(_ length: Interval) { self.init(at: BootClock.now() + length) }
    package init(_ length: Interval?, _ cancellation: Cancellation?) {
        self.init(at: length.map { BootClock.now() + $0 }, cancellation: cancellation)
    }

    /// Whether the call is cancelled and has lasted at least one poll interval.
    var isCancelled: Bool {
        guard let cancellation else { return false }
        let now = BootClock.now()
        return now - begin >= Self.poll && cancellation.isCancelled(at: now)
    }

    /// Limits the timeout of one attempt to the remaining time.
    package func bounded(_ interval: Interval) -> Interval {
        guard let end else { return interval }
        return max(.milliseconds(1), min(interval, end - BootClock.now()))
    }
    /// The deadline of one step of the call.
    package func within(_ interval: Interval) -> Deadline {
        Deadline(bounded(interval), cancellation)
    }
    /// Errors: interrupted, timedOut.
    package func check() throws(FileError) {
        if isCancelled { throw .interrupted }
        if let end, BootClock.now() >= end { throw .timedOut }
    }
    /// Sleeps. Errors as `check`.
    package func pause(_ interval: Interval) throws(FileError) {
        let wakeUp = BootClock.now() + interval
        while true {
            try check()
            let left = wakeUp - BootClock.now()
            guard left > .zero else { return }
            BootClock.sleep(min(bounded(left), Self.poll))
        }
    }
}

extension Interval {
    /// This pause with a random deviation.
    package var jittered: Interval { jittered(by: Host.random()) }
}

extension Host {
    /// A random number. In a simulation, it follows from the seed.
    package static func random() -> UInt64 { current?.unique() ?? .random(in: 1 ... .max) }
}

extension Monitor {
    /// Waits until `body` returns a value. Errors: interrupted, timedOut.
    package func wait<Result>(
        _ deadline: Deadline, _ body: (inout State) -> Result?
    ) throws(FileError) -> Result {
        try wait(for: body) { () throws(FileError) in
            try deadline.check()
            return deadline.bounded(Deadline.poll).nanoseconds
        }
    }
}
