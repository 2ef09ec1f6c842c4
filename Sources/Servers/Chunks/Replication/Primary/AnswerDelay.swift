// Measures how long a disk takes to make records durable. One record is timed at a time. When it is
// durable, the timing continues with the newest outstanding record.
// Invariant: a window is slow if any answer in it took too long, including an outstanding one. Any
// other window resets the count of consecutive slow windows.

package import Base

struct AnswerDelay: Hashable, Sendable {
    private struct Followed: Hashable, Sendable {
        var number: RecordNumber
        var since: Instant
    }
    /// The record that is being timed.
    private var followed: Followed?
    /// The newest record that was sent to the disk.
    private var last = RecordNumber.none
    private var slowest = Interval.zero
    private var windowEnd = Instant.zero
    /// The number of consecutive slow windows.
    private(set) var slowWindows: UInt8 = 0
    private(set) var timeouts = MemberTimeouts()

    mutating func adopt(_ timeouts: MemberTimeouts) { self.timeouts = timeouts }

    /// Notes that a record was sent to the disk.
    mutating func began(_ number: RecordNumber, _ now: Instant) {
        turn(now)
        last = number
        if followed == nil { followed = Followed(number: number, since: now) }
    }

    /// Notes that all records up to `number` are durable on the disk.
    mutating func answered(through number: RecordNumber, _ now: Instant) {
        guard let past = followed, past.number <= number else { return }
        slowest = max(slowest, now - past.since)
        followed = number < last ? Followed(number: last, since: now) : nil
    }

    /// Ends the window if it is over.
    mutating func turn(_ now: Instant) {
        guard now >= windowEnd else { return }
        if let since = followed?.since { slowest = max(slowest, now - since) }
        // A window must be longer than a slow answer, or slow windows would not be consecutive.
        let length = max(Limits.slowWindow, timeouts.slowAnswer * 3 / 2)
        // If this process was paused, the measurement says nothing about the disk.
        let isWhole = now < windowEnd + length
        let isSlow = slowest > timeouts.slowAnswer && isWhole
        slowWindows = isSlow ? min(slowWindows, .max - 1) + 1 : 0
        slowest = .zero
        windowEnd = now + length
    }

    /// The end of the current window, if it can change `slowWindows`.
    var deadline: Instant? { followed == nil && slowWindows == 0 ? nil : windowEnd }
}

extension SetReplica {
    /// Members that delay writes (C21).
    package var slow: [SlowMember] {
        guard isServing else { return [] }
        let own = SlowMember(disk: disk, windows: ownDelay.slowWindows)
        let others = peers.filter(\.isVoter).map {
            SlowMember(disk: $0.disk, windows: $0.delay.slowWindows)
        }
        return ([own] + others).filter { $0.windows > 0 }
    }

    mutating func turnDelays() {
        ownDelay.turn(now)
        for index in peers.indices { peers[index].delay.turn(now) }
    }
}
