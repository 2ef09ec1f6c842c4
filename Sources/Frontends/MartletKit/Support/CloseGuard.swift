// Keeps a resource from being closed while calls use it, and from being used afterwards.

import Glibc
import Synchronization

final class CloseGuard: @unchecked Sendable {
    private let subject: String
    private let isClosed = Atomic<Bool>(false)
    /// Each running call holds it for reading.
    private let lock = UnsafeMutablePointer<pthread_rwlock_t>.allocate(capacity: 1)

    /// `subject` names the resource in the error message.
    init(_ subject: String) {
        self.subject = subject
        pthread_rwlock_init(lock, nil)
    }
    deinit {
        pthread_rwlock_destroy(lock)
        lock.deallocate()
    }

    func use<Value>(_ body: () throws(MartletError) -> Value) throws(MartletError) -> Value {
        // The first check keeps new calls from starving `close`.
        if isClosed.load(ordering: .acquiring) { throw MartletError(closed: subject) }
        pthread_rwlock_rdlock(lock)
        defer { pthread_rwlock_unlock(lock) }
        if isClosed.load(ordering: .acquiring) { throw MartletError(closed: subject) }
        return try body()
    }

    /// Refuses new calls and waits for the running ones. Only the first caller gets true.
    func close() -> Bool {
        if isClosed.exchange(true, ordering: .acquiringAndReleasing) { return false }
        pthread_rwlock_wrlock(lock)
        pthread_rwlock_unlock(lock)
        return true
    }
}
