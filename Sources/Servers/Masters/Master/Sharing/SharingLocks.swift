// The leader's part in file locks (K8). It queues blocking requests, and hands a lock to the next
// waiter in the same entry that releases it.

import Base
import FileTree
import MasterState
import Supervisor
import Wire

extension Sharing {
    /// Delays the reply to an `awaitLock` query until the lock is available or the wait times out.
    mutating func awaitLock(
        _ lock: FileLock, atMost timeout: Interval, _ request: ClientRequest,
        _ requests: inout RequestPipeline, _ context: inout MasterContext
    ) {
        let waiter = LockQueue.Waiter.query(request.address, keepsPlace: timeout >= Limits.lockPark)
        let wait = max(.zero, min(timeout, Limits.lockPark))
        enqueue(waiter, for: lock, of: request.session, atMost: wait, &requests, &context)
    }

    /// Queues a blocking lock request, or a truncation that must wait for the file's append lock.
    /// Returns false if the change can be proposed now.
    mutating func enqueueIfBlocking(
        _ queued: QueuedChange, _ requests: inout RequestPipeline, _ context: inout MasterContext
    ) -> Bool {
        let session = queued.session
        guard !queued.isServed, let lock = queued.change.awaitedLock, !queued.isSettled(context),
            !locks[lock.inode].isEmpty
                || context.metadata.tree.obstacle(to: lock, of: session) != nil
        else { return false }
        // Do not queue an flock conversion. The state machine first releases the old lock, which
        // prevents a deadlock between two upgrades.
        if lock.flavour == .flock, context.metadata.tree.locks.hasLock(like: lock, session) {
            return false
        }
        // The state machine refuses a second session, which must not wait (K51).
        if lock.needsSoleSession,
            context.metadata.tree.obstacle(to: lock, of: session)?.session ?? session != session
        {
            return false
        }
        enqueue(
            .change(queued), for: lock, of: session, atMost: Limits.lockPark, &requests, &context)
        return true
    }

    private mutating func enqueue(
        _ waiter: LockQueue.Waiter, for lock: FileLock, of session: SessionID,
        atMost wait: Interval,
        _ requests: inout RequestPipeline, _ context: inout MasterContext
    ) {
        if wait > .zero, lock.flavour == .posix,
            context.metadata.tree.locks.closesCycle(
                lock, of: session, waiting: locks.waiting.map { ($0.session, $0.lock) })
        {
            return context.reply(.failed(.deadlock), to: waiter.address)
        }
        guard locks.add(waiter, for: lock, of: session, until: context.now + wait) else {
            return context.reply(.failed(.busy), to: waiter.address)
        }
        requests.prioritize(serve(lock.inode, &context))
    }

    /// Removes the waiting attempts at a change that its client has abandoned.
    mutating func withdraw(_ number: RequestNumber, of session: SessionID) -> [ReplyAddress] {
        locks.remove {
            if case .change(let queued) = $0 {
                queued.request.isChange(number, of: session)
            } else {
                false
            }
        }.map(\.address)
    }

    /// Resumes the waiters whose locks were released, and answers those that have timed out.
    mutating func serveLocks(_ requests: inout RequestPipeline, _ context: inout MasterContext) {
        for file in locks.takeDue(releases: context.metadata.tree.locks.releases, now: context.now)
        {
            requests.prioritize(serve(file, &context))
        }
    }

    /// Queues the next waiters directly after an unlock, so that they can share its log entry.
    mutating func handOver(
        _ ranges: [FileLock], of session: SessionID, _ requests: inout RequestPipeline,
        _ context: inout MasterContext
    ) {
        for range in ranges where !locks[range.inode].isEmpty {
            requests.prioritize(serve(range.inode, released: (session, range), &context))
        }
    }

    /// Returns the waiting changes that can now be proposed. Treats `released` as unlocked.
    private mutating func serve(
        _ file: InodeID, released: LockQueue.Blocker? = nil, _ context: inout MasterContext
    ) -> [QueuedChange] {
        let holders: [LockQueue.Blocker?] = locks[file].map { place in
            let held = context.metadata.tree.obstacle(to: place.lock, of: place.session)
            guard let held, let (session, range) = released, held.session == session,
                held.lock.flavour == range.flavour, held.lock.owner == range.owner,
                range.first <= held.lock.first, held.lock.last <= range.last
            else { return held }
            return nil
        }
        for case let holder? in holders where holder.lock.flavour == .append {
            recalls.add(file, of: holder.session)
        }
        var served: [QueuedChange] = []
        for (waiter, blocker) in locks.serve(file, holders: holders, now: context.now) {
            let outcome = blocker.map { Outcome.held($0.session, $0.lock) } ?? .done
            switch waiter {
            case .query: context.reply(outcome, to: waiter.address)
            case .change(var queued) where blocker == nil:
                queued.isServed = true
                served.append(queued)
            case .change(let queued):
                context.reply(Self.timeout(of: queued, outcome), to: queued.address)
            }
        }
        return served
    }

    private static func timeout(of queued: QueuedChange, _ held: Outcome) -> MetadataReply {
        guard case .lock = queued.change else { return .outcome(.retry) }
        var notes = ReplyNotes()
        notes.isQueued = true
        return .annotated(held, notes)
    }

    /// Removes an applied change from the lock queue, unless its client will retry.
    mutating func leaveLockQueue(after change: Change, _ outcome: Outcome, of session: SessionID) {
        switch (change, outcome) {
        case (.lock(_, waits: true), .held), (_, .retry): break
        case (.lock(let lock, _), _): locks.finish(lock, of: session)
        default: if let lock = change.awaitedLock { locks.finish(lock, of: session) }
        }
    }
}

extension Change {
    /// The lock that must be available before the change is proposed; nil if it does not wait.
    fileprivate var awaitedLock: FileLock? {
        switch self {
        case .lock(let lock, waits: true): lock
        case .truncate(let inode, _): FileLock(inode: inode, flavour: .append, owner: 0)
        default: nil
        }
    }
}
