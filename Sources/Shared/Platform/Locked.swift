// State behind a plain pthread mutex.
//
// `Synchronization.Mutex` uses a priority-inheritance futex on Linux. That futex hands the lock to
// a sleeping waiter, so running threads queue behind a thread that has no CPU.

import Glibc

/// Use a `Monitor` instead if threads wait for the state to change.
@usableFromInline package struct Locked<State>: ~Copyable, @unchecked Sendable {
    @usableFromInline let mutex: ThreadMutex
    /// Guarded by `mutex`, and stored in its allocation.
    @usableFromInline let state: UnsafeMutablePointer<State>

    @inlinable package init(_ initial: State) {
        let mutex = ThreadMutex(extraBytes: MemoryLayout<State>.stride)
        state = mutex.extra.bindMemory(to: State.self, capacity: 1)
        state.initialize(to: initial)
        self.mutex = mutex
    }
    @inlinable deinit { state.deinitialize(count: 1) }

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
    /// No Swift type has a stricter alignment.
    private static var alignment: Int { 16 }
    private static var size: Int {
        (MemoryLayout<pthread_mutex_t>.size + alignment - 1) & -alignment
    }

    let address: UnsafeMutablePointer<pthread_mutex_t>
    /// The owner's bytes.
    @usableFromInline var extra: UnsafeMutableRawPointer {
        UnsafeMutableRawPointer(address) + Self.size
    }

    @usableFromInline init(extraBytes: Int) {
        address = UnsafeMutableRawPointer.allocate(
            byteCount: Self.size + extraBytes, alignment: Self.alignment
        )
        .bindMemory(to: pthread_mutex_t.self, capacity: 1)
        pthread_mutex_init(address, nil)
    }
    deinit {
        pthread_mutex_destroy(address)
        address.deallocate()
    }

    @usableFromInline func lock() { pthread_mutex_lock(address) }
    @usableFromInline func unlock() { pthread_mutex_unlock(address) }
}
