// Passes results from an event loop to a thread that blocks for them.

import Base
import Glibc
import Platform

/// A queue of values that one thread waits for, with a deadline.
struct Waiter<Value: Sendable>: Sendable {
    private struct State {
        var values: [Value] = []
        var discard: ((Value) -> Void)?
    }
    private let state = Monitor(State())

    func add(_ value: Value) {
        let discard = state.update { state in
            if state.discard == nil { state.values.append(value) }
            return state.discard
        }
        discard?(value)
    }

    /// Ends the waiting. Queued values and later ones go to `discard`.
    func abandon(_ discard: @escaping (Value) -> Void) {
        state.withLock { $0.discard = discard }
        state.withLock { exchange(&$0.values, with: []) }.forEach(discard)
    }

    /// Waits for the next value. It notices a cancellation within `Interval.poll`.
    func next(deadline: Instant, isCancelled: () -> Bool) throws(TransportError) -> Value {
        try state.wait(
            for: { $0.values.isEmpty ? nil : $0.values.removeFirst() },
            nanoseconds: {
                () throws(TransportError) in
                let left = deadline - monotonicNow()
                guard left > .zero else { throw .timedOut }
                if isCancelled() { throw .cancelled }
                return left.nanoseconds
            })
    }
}

/// CLOCK_MONOTONIC, the clock of condition variables and event loops.
func monotonicNow() -> Instant { Instant(nanoseconds: readClock(CLOCK_MONOTONIC)) }
