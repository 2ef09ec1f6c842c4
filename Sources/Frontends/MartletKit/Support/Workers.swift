// Worker threads: a bounded job queue, and a group of threads.

import Platform

/// A queue between threads; adding waits while it is full, taking while it is empty.
package final class JobQueue<Job: Sendable>: Sendable {
    private static var bound: Int { 1_024 }
    private let state = Monitor((jobs: ArraySlice<Job>(), isFinished: false))

    package init() {}

    package func add(_ job: Job) {
        state.wait { state -> Void? in
            guard state.jobs.count < Self.bound else { return nil }
            state.jobs.append(job)
            return ()
        }
        state.wakeAll()
    }

    /// No job will be added any more.
    package func finish() { state.update { $0.isFinished = true } }

    /// The oldest job; nil when there are no more.
    package func take() -> Job? { take(atMost: 1) { _ in true }?.first }

    /// The oldest job. If it `isSmall`, the small jobs that follow it come with it.
    func take(atMost count: Int, isSmall: (Job) -> Bool) -> [Job]? {
        defer { state.wakeAll() }
        return state.wait { state -> [Job]?? in
            guard !state.jobs.isEmpty else { return state.isFinished ? .some(nil) : .none }
            let count = max(1, state.jobs.prefix(count).prefix(while: isSmall).count)
            defer { state.jobs.removeFirst(count) }
            return Array(state.jobs.prefix(count))
        }
    }
}

/// Threads that run the same function.
struct ThreadGroup: ~Copyable {
    private let threads: [NamedThread]

    /// Starts fewer threads if the system refuses some. Throws if it refuses all.
    init(upTo count: Int, _ body: @escaping @Sendable () -> Void) throws(MartletError) {
        do throws(ThreadError) {
            threads = try NamedThread.start(upTo: count, "worker", body)
        } catch {
            throw MartletError(.failed, error.description)
        }
    }

    consuming func join() { for thread in threads { thread.join() } }
}
