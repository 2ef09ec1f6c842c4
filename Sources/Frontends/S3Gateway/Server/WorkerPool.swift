// The threads that make the blocking calls. A connection has at most one job at a time, so the
// queues are bounded by the connections.
//
// Invariant: an access key never has all threads, so one whose calls hang delays no other (S16).

import Base
import DequeModule
import Platform

final class WorkerPool: Sendable {
    typealias Job = @Sendable () -> Void
    private struct State {
        var ready: Deque<(tenant: Tenant, job: Job)> = []
        /// The jobs that are ready or running.
        var admitted = TenantShares()
        var waiting: [Tenant: Deque<Job>] = [:]

        mutating func admit(_ job: @escaping Job, of tenant: Tenant) {
            admitted.add(1, to: tenant)
            ready.append((tenant, job))
        }
    }
    private static let size = 64 * Resources.scale

    private let state = Monitor(State())

    /// The threads last as long as the process.
    init() throws(ThreadError) {
        let threads = try NamedThread.start(upTo: Self.size, "s3-worker") { [state] in
            var finished: Tenant?
            while true {
                let (tenant, job) = state.wait { state in
                    if let tenant = finished.take() { Self.replace(jobOf: tenant, &state) }
                    return state.ready.popFirst()
                }
                job()
                finished = tenant
            }
        }
        for thread in threads { thread.detach() }
    }

    func submit(for tenant: Tenant, _ job: @escaping Job) {
        state.change { state in
            guard state.waiting[tenant] == nil,
                state.admitted.hasRoom(for: tenant, limit: Self.size)
            else {
                state.waiting[tenant, default: []].append(job)
                return 0
            }
            state.admit(job, of: tenant)
            return 1
        }
    }

    /// Gives the place of a finished job to the waiting tenant that has the fewest.
    private static func replace(jobOf finished: Tenant, _ state: inout State) {
        state.admitted.add(-1, to: finished)
        let admitted = state.admitted
        guard let tenant = state.waiting.keys.min(by: { admitted[$0] < admitted[$1] }),
            admitted.hasRoom(for: tenant, limit: size), let job = state.waiting[tenant]?.popFirst()
        else { return }
        if state.waiting[tenant]?.isEmpty == true { state.waiting[tenant] = nil }
        state.admit(job, of: tenant)
    }
}
