// Worker threads: a bounded job queue, and a parallel map.

import Glibc
import Platform
import Synchronization

/// A queue between threads; adding waits while it is full, taking while it is empty.
package final class JobQueue<Job: Sendable>: @unchecked Sendable {
    private static var bound: Int { 1_024 }
    private let mutex = UnsafeMutablePointer<pthread_mutex_t>.allocate(capacity: 1)
    private let changed = UnsafeMutablePointer<pthread_cond_t>.allocate(capacity: 1)
    private var jobs: [Job] = []
    private var first = 0
    private var isFinished = false

    package init() {
        pthread_mutex_init(mutex, nil)
        pthread_cond_init(changed, nil)
    }
    deinit {
        pthread_cond_destroy(changed)
        pthread_mutex_destroy(mutex)
        changed.deallocate()
        mutex.deallocate()
    }

    package func add(_ job: Job) {
        pthread_mutex_lock(mutex)
        while jobs.count - first >= Self.bound { pthread_cond_wait(changed, mutex) }
        jobs.append(job)
        pthread_cond_broadcast(changed)
        pthread_mutex_unlock(mutex)
    }

    /// No job will be added any more.
    package func finish() {
        pthread_mutex_lock(mutex)
        isFinished = true
        pthread_cond_broadcast(changed)
        pthread_mutex_unlock(mutex)
    }

    /// The oldest job; nil when there are no more.
    package func take() -> Job? {
        pthread_mutex_lock(mutex)
        defer { pthread_mutex_unlock(mutex) }
        while first == jobs.count {
            if isFinished { return nil }
            pthread_cond_wait(changed, mutex)
        }
        let job = jobs[first]
        first += 1
        if first > 512 {
            jobs.removeFirst(first)
            first = 0
        }
        pthread_cond_broadcast(changed)
        return job
    }
}

/// Threads that run the same function.
package struct ThreadGroup: ~Copyable {
    private let threads: [NamedThread]

    package init(count: Int, _ body: @escaping @Sendable () -> Void) {
        threads = (0..<count).map { _ in NamedThread("worker", body) }
    }

    package consuming func join() { for thread in threads { thread.join() } }
    /// Lets the threads run on without a join.
    package consuming func detach() { for thread in threads { thread.detach() } }
}

/// The state that the threads of `inParallel` share.
private final class Progression<Value: Sendable>: Sendable {
    let next = Atomic<Int>(0)
    let results: Mutex<[Value?]>
    init(count: Int) { results = Mutex(Array(repeating: nil, count: count)) }
}

/// Runs `body` for each item on several threads. Results are in the order of the items.
package func inParallel<Item: Sendable, Value: Sendable>(
    _ items: [Item], threads: Int, _ body: @escaping @Sendable (Item) -> Value
) -> [Value] {
    let progression = Progression<Value>(count: items.count)
    let group = ThreadGroup(count: min(threads, items.count)) {
        while true {
            let index = progression.next.wrappingAdd(1, ordering: .relaxed).oldValue
            guard index < items.count else { return }
            let value = body(items[index])
            progression.results.withLock { $0[index] = value }
        }
    }
    group.join()
    return progression.results.withLock { $0.map { $0! } }
}
