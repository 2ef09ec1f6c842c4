// State behind a plain pthread mutex.
//
// `Synchronization.Mutex` uses a priority-inheritance futex on Linux. That futex hands the lock to
// a sleeping waiter, so running threads queue behind a thread that has no CPU.

import Glibc

/// Use a `Monitor` instead if threads wait for the state to change.
@usableFromInline package struct Locked<State>: ~Copyable, @unchecked Sendable {
    @usableFromInline let mutex = ThreadMutex()
    /// Guarded by `mutex`.
    @usableFromInline let state = UnsafeMutablePointer<State>.allocate(capacity: 1)

    @inlinable package init(_ initial: State) { state.initialize(to: initial) }
    @inlinable deinit {
        state.deinitialize(count: 1)
        state.deallocate()
    }

    @inlinable package func withLock<Result, Failure: Error>(
        _ body: (inout State) throws(Failure) -> Result
    ) throws(Failure) -> Result {
        mutex.lock()
        defer { mutex.unlock() }
        return try body(&state.pointee)
    }
}

/// A pthread mutex, which must keep its address.
@usableFromInline struct ThreadMutex: ~Copyable {
    let address = UnsafeMutablePointer<pthread_mutex_t>.allocate(capacity: 1)

    init() { pthread_mutex_init(address, nil) }
    deinit {
        pthread_mutex_destroy(address)
        address.deallocate()
    }

    @usableFromInline func lock() { pthread_mutex_lock(address) }
    @usableFromInline func unlock() { pthread_mutex_unlock(address) }
}
