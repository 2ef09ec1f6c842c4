// A mutex with a condition variable.
//
// Invariants:
//  1. No thread holds a lock while it waits for the network or for another thread.
//  2. Threads are woken after the unlock. A woken thread often preempts the one that woke it, and
//     would block on the lock at once.

package import Base
import Glibc

/// The lock order. A thread may acquire a monitor only if its rank comes after the rank of every
/// monitor that the thread holds. The order is checked under a `ThreadHost`, so in the simulator.
/// A `Locked` value of the client is always innermost.
package enum LockRank: UInt8, Sendable {
    /// The client's `WalkPredictor`.
    case walks
    /// The client's `HeldLocks`.
    case fileLocks
    /// The client's cached directories, `OpenTable`, `FlushList` and `ExtendQueue`.
    case table
    /// One `OpenInode` of the client.
    case inode
    /// All other monitors.
    case leaf
}

extension Interval {
    /// A timed wait checks its condition at least this often, even without a wake-up.
    package static var poll: Interval { .milliseconds(100) }
    /// The time until the next multiple of `poll`.
    package static var untilPoll: Interval {
        let now = BootClock.now()
        return now.next(multipleOf: poll) - now
    }
}

/// State behind a lock. Threads can wait for the state to change.
@usableFromInline package final class Monitor<State>: @unchecked Sendable {
    @usableFromInline let condition: Condition
    /// Guarded by `condition`, which also makes each access exclusive.
    @exclusivity(unchecked) @usableFromInline var state: State

    package init(_ state: State, rank: LockRank = .leaf) {
        self.state = state
        condition = Condition(rank: rank)
    }

    /// Reads the state, or makes a change for which no thread waits.
    @inlinable package func withLock<Result, Failure: Error>(
        _ body: (inout State) throws(Failure) -> Result
    ) throws(Failure) -> Result {
        condition.lock()
        defer { condition.unlock() }
        return try body(&state)
    }

    /// Changes the state and wakes all waiting threads.
    @inlinable package func update<Result, Failure: Error>(
        _ body: (inout State) throws(Failure) -> Result
    ) throws(Failure) -> Result {
        condition.lock()
        defer {
            condition.unlock()
            condition.broadcast()
        }
        return try body(&state)
    }

    /// Changes the state. `body` returns the number of waiting threads to wake.
    @inlinable package func change(_ body: (inout State) -> Int) {
        condition.lock()
        let count = body(&state)
        condition.unlock()
        for _ in 0..<count { condition.signal() }
    }

    /// Wakes all waiting threads.
    package func wakeAll() { condition.broadcast() }

    /// Waits until `body` returns a value.
    @inlinable package func wait<Result>(for body: (inout State) -> Result?) -> Result {
        condition.lock()
        defer { condition.unlock() }
        while true {
            if let result = body(&state) { return result }
            condition.wait()
        }
    }

    /// Waits until `body` returns a value. Before each sleep, `nanoseconds` returns its maximum
    /// length, or throws to end the wait.
    @inlinable package func wait<Result, Failure: Error>(
        for body: (inout State) -> Result?, nanoseconds: () throws(Failure) -> Int64
    ) throws(Failure) -> Result {
        condition.lock()
        defer { condition.unlock() }
        while true {
            if let result = body(&state) { return result }
            condition.wait(nanoseconds: try nanoseconds())
        }
    }

    /// Waits until `body` returns a value. Returns nil after `interval`. `polling` may be false if
    /// every change that `body` waits for wakes the thread.
    package func wait<Result>(
        atMost interval: Interval, polling: Bool = true, _ body: (inout State) -> Result?
    ) -> Result? {
        let end = BootClock.now() + interval
        condition.lock()
        defer { condition.unlock() }
        while true {
            if let result = body(&state) { return result }
            let left = end - BootClock.now()
            guard left > .zero else { return nil }
            condition.wait(nanoseconds: left.nanoseconds, polling: polling)
        }
    }
}

/// A flag that is set once, and for which threads can wait.
package struct Latch: Sendable {
    private let isSet = Monitor(false)

    package init() {}
    package func signal() { isSet.update { $0 = true } }
    package func wait() { isSet.wait { $0 ? () : nil } }
    /// Returns false if the flag is still not set after `interval`.
    package func wait(atMost interval: Interval) -> Bool {
        isSet.wait(atMost: interval, polling: false) { $0 ? () : nil } != nil
    }
}

/// The system calls of a `Monitor`. They are separate so that its generic methods can be
/// specialized in other modules.
@usableFromInline final class Condition {
    private let mutex = ThreadMutex(extraBytes: MemoryLayout<pthread_cond_t>.size)
    private let variable: UnsafeMutablePointer<pthread_cond_t>
    private let rank: LockRank

    init(rank: LockRank) {
        self.rank = rank
        variable = mutex.extra.bindMemory(to: pthread_cond_t.self, capacity: 1)
        var attributes = pthread_condattr_t()
        pthread_condattr_init(&attributes)
        pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC)
        pthread_cond_init(variable, &attributes)
        pthread_condattr_destroy(&attributes)
    }
    deinit { pthread_cond_destroy(variable) }

    @usableFromInline func lock() {
        Host.context?.willLock(rank)
        mutex.lock()
    }
    @usableFromInline func unlock() {
        mutex.unlock()
        Host.context?.didUnlock(rank)
    }
    @usableFromInline func signal() {
        pthread_cond_signal(variable)
        Host.current?.wake(ObjectIdentifier(self))
    }
    @usableFromInline func broadcast() {
        pthread_cond_broadcast(variable)
        Host.current?.wake(ObjectIdentifier(self))
    }

    @usableFromInline func wait() {
        guard Host.current == nil else { return wait(nanoseconds: .max) }
        pthread_cond_wait(variable, mutex.address)
    }
    /// Sleeps until a wake-up, for at most `nanoseconds`. Polling threads wake at the same
    /// multiples of `Interval.poll`, so that an idle CPU wakes once for all of them. Other threads
    /// wake after a second, because the clock of a condition variable stops during suspension.
    @usableFromInline func wait(nanoseconds: Int64, polling: Bool = true) {
        let limit = polling ? Interval.untilPoll : .seconds(1)
        let length = max(0, min(nanoseconds, limit.nanoseconds))
        if let host = Host.current {
            unlock()
            host.sleep(for: ObjectIdentifier(self), until: host.now + Interval(nanoseconds: length))
            return lock()
        }
        let end = readClock(CLOCK_MONOTONIC) + length
        var time = timespec(tv_sec: Int(end / 1_000_000_000), tv_nsec: Int(end % 1_000_000_000))
        pthread_cond_timedwait(variable, mutex.address, &time)
    }
}
