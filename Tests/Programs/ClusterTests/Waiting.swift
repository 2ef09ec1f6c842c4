// The ways in which cluster tests wait. No other file of these tests sleeps.

import Glibc

/// Seconds since the machine was started.
func now() -> Double {
    var time = timespec()
    clock_gettime(CLOCK_BOOTTIME, &time)
    return Double(time.tv_sec) + Double(time.tv_nsec) / 1e9
}

/// Returns whether a condition became true within `limit` seconds. Each pause is a fifth of the
/// time waited so far, within `pauses`, so that a long wait takes little CPU time.
func poll(
    limit: Double, pauses: ClosedRange<Double> = 0.002...0.02, _ condition: () throws -> Bool
) rethrows -> Bool {
    let start = now()
    while try !condition() {
        let waited = now() - start
        guard waited < limit else { return false }
        usleep(UInt32(min(max(waited / 5, pauses.lowerBound), pauses.upperBound) * 1e6))
    }
    return true
}

/// Waits for a condition. The limit only bounds a failing test.
func eventually(_ what: String, limit: Double = 30, _ condition: () throws -> Bool) throws {
    let earlier = Running.lastReport
    guard try !poll(limit: limit, condition) else { return }
    throw failure("not within \(limit) s: \(what)", since: earlier)
}

/// Checks an invariant for as long as a fault must last. A test may rely on no progress from this.
func throughout(seconds: Double, _ what: String, _ invariant: () throws -> Bool) throws {
    let earlier = Running.lastReport
    guard try poll(limit: seconds, pauses: 0.1...0.1, { try !invariant() }) else { return }
    throw failure("not throughout \(seconds) s: \(what)", since: earlier)
}

/// Adds the output of the last command, if the condition has run one.
private func failure(_ text: String, since earlier: String) -> TestFailure {
    TestFailure(Running.lastReport == earlier ? text : "\(text)\n\(Running.lastReport)")
}

extension Running {
    /// Waits until the process sleeps in a call to a mount.
    func waitUntilBlocked() throws {
        try eventually("process \(pid) waits for a mount") {
            guard isRunning else { throw TestFailure("it has not blocked: \(Self.lastReport)") }
            return readText("/proc/\(pid)/wchan").contains(/request_wait|fuse|folio_wait|page_bit/)
        }
    }

    /// Waits until the process has written so many bytes, or has ended.
    func waitUntilWritten(bytes: Int) throws {
        try eventually("process \(pid) writes") { !isRunning || ioCount("wchar", of: pid) >= bytes }
    }
}

/// A counter of /proc/PID/io; 0 if the process has ended.
func ioCount(_ name: String, of pid: pid_t) -> Int {
    let words = readText("/proc/\(pid)/io").split(whereSeparator: \.isWhitespace)
    return words.drop { $0 != name + ":" }.dropFirst().first.flatMap { Int($0) } ?? 0
}
