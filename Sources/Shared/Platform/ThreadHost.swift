// The clock and the scheduler under which a thread runs. Production threads have no host and use
// the operating system. The simulator installs a host with a virtual clock that runs one thread at
// a time, so it tests the real client instead of a model (decision 0028).
//
// Invariant: a hosted thread yields only while it holds no lock.

package import Base
import Glibc

/// The clock and the scheduler of a simulation.
package protocol ThreadHost: AnyObject {
    /// Replaces CLOCK_BOOTTIME.
    var now: Instant { get }
    /// Replaces CLOCK_REALTIME.
    var wall: Timestamp { get }
    /// Returns a unique number. Replaces the random number generator.
    func unique() -> UInt64
    /// The calling thread is about to acquire a lock.
    func locks()
    /// The calling thread has released a lock.
    func unlocks()
    /// Waits for a `wake` of the same object, or until `time`.
    func sleep(for object: ObjectIdentifier?, until time: Instant)
    func wake(_ object: ObjectIdentifier)
    /// Starts a thread. Returns a function that joins it.
    func start(_ body: @escaping @Sendable () -> Void) -> () -> Void
}

/// The host of the calling thread.
package enum Host {
    /// The thread-local state of a hosted thread.
    final class Context {
        let host: any ThreadHost
        /// One bit for each `LockRank` that the thread holds.
        private var heldRanks: UInt8 = 0

        init(_ host: any ThreadHost) { self.host = host }

        func willLock(_ rank: LockRank) {
            precondition(heldRanks >> rank.rawValue == 0, "a lock of rank \(rank) is out of order")
            host.locks()
            heldRanks |= 1 << rank.rawValue
        }
        func didUnlock(_ rank: LockRank) {
            heldRanks &= ~(1 << rank.rawValue)
            host.unlocks()
        }
    }
    private static let key: pthread_key_t = {
        var key = pthread_key_t()
        let result = pthread_key_create(&key) { Unmanaged<Context>.fromOpaque($0!).release() }
        precondition(result == 0, "pthread_key_create failed: errno \(result)")
        return key
    }()

    static var context: Context? {
        pthread_getspecific(key).map { Unmanaged<Context>.fromOpaque($0).takeUnretainedValue() }
    }

    /// Nil in production.
    package static var current: (any ThreadHost)? {
        get { context?.host }
        set {
            if let old = pthread_getspecific(key) { Unmanaged<Context>.fromOpaque(old).release() }
            let new = newValue.map { Unmanaged.passRetained(Context($0)).toOpaque() }
            pthread_setspecific(key, new)
        }
    }
}
