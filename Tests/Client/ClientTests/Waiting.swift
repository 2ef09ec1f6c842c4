// The ways in which these tests wait. No other file of the module sleeps.

import Base
import Glibc
import Platform
import Synchronization

/// Returns whether a condition became true. The limit only bounds a failing test.
func eventually(_ holds: () -> Bool) -> Bool {
    let end = BootClock.now() + .seconds(15)
    while !holds() {
        guard BootClock.now() < end else { return false }
        usleep(2_000)
    }
    return true
}

extension FakeCell {
    func reaches(_ holds: (FakeState) -> Bool) -> Bool {
        eventually { state.withLock { holds($0) } }
    }

    /// Returns whether a counter has increased by `more` within the limit.
    func counts(_ more: Int, _ counter: KeyPath<FakeState, Int>) -> Bool {
        let goal = state.withLock { $0[keyPath: counter] } + more
        return reaches { $0[keyPath: counter] >= goal }
    }
}

/// The kernel's view of the thread that created this value.
struct ObservedThread {
    private let status: String

    init() {
        var link = [UInt8](repeating: 0, count: 64)
        let count = readlink("/proc/thread-self", &link, link.count)
        status = "/proc/\(String(decoding: link.prefix(max(count, 0)), as: UTF8.self))/status"
    }

    /// How often the thread has gone to sleep; nil if it has ended.
    var sleeps: Int? {
        var bytes = [UInt8](repeating: 0, count: 8_192)
        let file = open(status, O_RDONLY | O_CLOEXEC)
        guard file >= 0 else { return nil }
        defer { close(file) }
        let count = read(file, &bytes, bytes.count)
        let words = String(decoding: bytes.prefix(max(count, 0)), as: UTF8.self)
            .split(whereSeparator: \.isWhitespace)
        return words.drop { $0 != "voluntary_ctxt_switches:" }.dropFirst().first.flatMap { Int($0) }
    }
}
