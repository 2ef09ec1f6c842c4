// Numbers calls that are in progress, so that another thread can wait for the earlier ones.

package import Base
import Platform

package final class PendingCalls: Sendable {
    private struct State {
        var last: UInt64 = 0
        var pending: [UInt64] = []
    }
    private let state = Monitor(State())

    /// The number of the last call that has begun.
    package var last: UInt64 { state.withLock { $0.last } }

    /// Returns the number for `end`.
    func begin() -> UInt64 {
        state.withLock { state in
            state.last += 1
            state.pending.append(state.last)
            return state.last
        }
    }
    func end(_ number: UInt64) { state.update { $0.pending.removeAll { $0 == number } } }

    package func during<Value>(_ call: () throws(FileError) -> Value) throws(FileError) -> Value {
        let number = begin()
        defer { end(number) }
        return try call()
    }

    /// Waits for the calls up to a number. Returns false if some have not ended in time.
    package func wait(through number: UInt64, atMost interval: Interval) -> Bool {
        state.wait(atMost: interval) { $0.pending.first ?? .max > number ? () : nil } != nil
    }
}
