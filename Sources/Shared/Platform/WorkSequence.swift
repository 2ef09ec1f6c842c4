// Moves the compression and the hashing of a stream from its thread to spare cores.
//
// Invariants:
//  1. The second parts of a sequence's jobs run one at a time, in the order of `add`.
//  2. A job waits for neither the network nor another job, so every wait for a sequence is short.

import Base

package final class WorkSequence: Sendable {
    /// The second part of a job.
    package typealias Completion = @Sendable () -> Void
    private struct State {
        var added = 0
        var completed = 0
        var ready: [Int: Completion] = [:]
    }

    private let state = Monitor(State())

    package init() {}

    /// Runs `job` beside other jobs, and then its result in order. First waits until fewer than
    /// `backlog` jobs are incomplete.
    package func add(backlog: Int, _ job: @escaping @Sendable () -> Completion) {
        let number = state.wait { state -> Int? in
            guard state.added - state.completed < backlog else { return nil }
            state.added += 1
            return state.added - 1
        }
        ComputeThreads.run { [state] in
            let completion = job()
            // The thread that takes the oldest completion also runs those that wait behind it.
            var next = state.withLock { state in
                state.ready[number] = completion
                return state.ready.removeValue(forKey: state.completed)
            }
            while let completion = next {
                completion()
                next = state.update { state in
                    state.completed += 1
                    return state.ready.removeValue(forKey: state.completed)
                }
            }
        }
    }

    /// Waits for the jobs that have been added so far.
    package func wait() {
        let added = state.withLock { $0.added }
        state.wait { $0.completed >= added ? () : nil }
    }
}

/// At most one thread for each core. They start on demand, and end when they are idle.
private enum ComputeThreads {
    typealias Job = @Sendable () -> Void
    private struct State {
        var jobs: ArraySlice<Job> = []
        var threads = 0
        var running = 0
    }
    private static let lingering = Interval.seconds(1)
    private static let state = Monitor(State())

    static func run(_ job: @escaping Job) {
        var needsThread = false
        state.change { state in
            state.jobs.append(job)
            needsThread = state.threads < min(state.running + state.jobs.count, Resources.cores)
            if needsThread { state.threads += 1 }
            return needsThread ? 0 : 1
        }
        guard needsThread else { return }
        // If the system refuses a thread, the caller takes its place until no job is left.
        guard let thread = try? NamedThread(starting: "compute", { work(lingering: lingering) })
        else { return work(lingering: .zero) }
        thread.detach()
    }

    private static func work(lingering: Interval) {
        while true {
            let job = state.wait(atMost: lingering, polling: false) { state -> Job? in
                guard let job = state.jobs.popFirst() else { return nil }
                state.running += 1
                return job
            }
            job?()
            let ends = state.withLock { state in
                if job != nil { state.running -= 1 }
                guard job == nil, state.jobs.isEmpty else { return false }
                state.threads -= 1
                return true
            }
            if ends { return }
        }
    }
}
