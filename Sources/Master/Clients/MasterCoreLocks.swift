// The leader's part in file locks (K8): it queues blocking requests, hands a lock to the next
// waiter in the entry that releases it, and frees the locks of expired sessions.

import Base
import FileTree
import MasterState
import Node
import Wire

extension MasterCore {
    /// Holds a query until its owner may request the lock.
    mutating func awaitLock(
        _ lock: FileLock, atMost interval: Interval, _ session: SessionID, _ address: ReplyAddress
    ) {
        guard metadata.sessions.contains(session) else { return reply(.sessionDead, to: address) }
        let waiter = LockQueue.Waiter.query(address, keepsPlace: interval >= Limits.lockPark)
        enqueue(waiter, for: lock, of: session, atMost: max(.zero, min(interval, Limits.lockPark)))
    }

    /// Puts a blocking lock request into the queue, as well as a truncation that needs the append
    /// right of another session. Returns false if the change can be proposed now.
    mutating func enqueueIfBlocking(_ queued: QueuedChange) -> Bool {
        let (session, message) = (queued.request.session, queued.request.message)
        guard !queued.isServed, let lock = queued.change.awaitedLock,
            !metadata.sessions.isSettled(session, message.number),
            !lockPlaces(lock.inode).isEmpty || metadata.tree.obstacle(to: lock, of: session) != nil
        else { return false }
        // The log releases an flock before it converts it, which prevents upgrade deadlocks.
        if lock.flavour == .flock, metadata.tree.locks.hasLock(like: lock, session) { return false }
        let wait = message.isExtended ? Limits.lockPark : .zero
        enqueue(.change(queued), for: lock, of: session, atMost: wait)
        return true
    }

    private func lockPlaces(_ inode: InodeID) -> [LockQueue.Place] { lead?.locks[inode] ?? [] }

    private mutating func enqueue(
        _ waiter: LockQueue.Waiter, for lock: FileLock, of session: SessionID, atMost wait: Interval
    ) {
        if wait > .zero, closesCycle(lock, of: session) {
            return reply(.failed(.deadlock), to: waiter.address)
        }
        guard lead?.locks.add(waiter, for: lock, of: session, until: time.now + wait) == true else {
            return reply(.failed(.busy), to: waiter.address)
        }
        serveLocks(of: lock.inode)
    }
    @inline(never) private func closesCycle(_ lock: FileLock, of session: SessionID) -> Bool {
        guard lock.flavour == .posix, let waiting = lead?.locks.waiting else { return false }
        return metadata.tree.locks.closesCycle(
            lock, of: session, waiting: waiting.map { ($0.session, $0.lock) })
    }

    /// Serves the waiters after releases, and answers those whose time is over.
    mutating func serveLocks() {
        let due = lead?.locks.takeDue(releases: metadata.tree.locks.releases, now: time.now)
        for inode in due ?? [] { serveLocks(of: inode) }
    }
    /// An unlock is being proposed. The next waiters follow it in the same entry.
    mutating func handOver(_ ranges: [FileLock], of session: SessionID) {
        for range in ranges where !lockPlaces(range.inode).isEmpty {
            serveLocks(of: range.inode, released: (session, range))
        }
    }

    private mutating func serveLocks(of inode: InodeID, released: LockQueue.Blocker? = nil) {
        let holders = holders(for: lockPlaces(inode), released: released)
        for case let holder? in holders where holder.lock.flavour == .append {
            lead?.recalls.add(inode, of: holder.session)
        }
        var served: [QueuedChange] = []
        for (waiter, blocker) in lead?.locks.serve(inode, holders: holders, now: time.now) ?? [] {
            let outcome = blocker.map { Outcome.held($0.session, $0.lock) } ?? .done
            guard case .change(var queued) = waiter else {
                reply(outcome, to: waiter.address)
                continue
            }
            queued.isServed = true
            if blocker == nil { served.append(queued) } else { refuse(queued, outcome) }
        }
        lead?.putFirst(served)
    }
    /// The conflicting lock of each place, unless it is about to be released.
    @inline(never) private func holders(
        for places: [LockQueue.Place], released: LockQueue.Blocker?
    ) -> [LockQueue.Blocker?] {
        places.map { place in
            let held = metadata.tree.obstacle(to: place.lock, of: place.session)
            guard let held, let (session, range) = released, held.session == session,
                held.lock.flavour == range.flavour, held.lock.owner == range.owner,
                range.first <= held.lock.first, held.lock.last <= range.last
            else { return held }
            return nil
        }
    }
    private mutating func refuse(_ queued: QueuedChange, _ held: Outcome) {
        guard case .lock = queued.change else { return reply(.retry, to: queued.address) }
        var notes = ReplyNotes()
        notes.isQueued = true
        reply(
            queued.request.message.isExtended ? .annotated(held, notes) : .outcome(held),
            to: queued.address)
    }

    /// Frees the place of a change that was applied, unless its client will ask again.
    mutating func leaveLockQueue(after change: Change, _ outcome: Outcome, of session: SessionID) {
        switch (change, outcome) {
        case (.lock(_, waits: true), .held), (_, .retry): break
        case (.lock(let lock, _), _): lead?.locks.finish(lock, of: session)
        default: if let lock = change.awaitedLock { lead?.locks.finish(lock, of: session) }
        }
    }

    // MARK: Sessions that expired

    /// Others may have what expired sessions had, once no write of theirs can arrive any more.
    mutating func freeOwedLocks() {
        guard !proposals.isPending(.fence), let owed = metadata.owedFence,
            let version = enforced(upTo: metadata.sessions.fenceVersion, \.fences), owed <= version
        else { return }
        submit(.confirmFences(version), for: .fence)
    }

    /// The lowest value that a server with a primary has confirmed; nil if that is unknown. A set
    /// of which no member is heard cannot be read either, and learns the value before it serves.
    func enforced<Value: Comparable>(upTo newest: Value, _ confirmed: (ServerState) -> Value)
        -> Value?
    {
        guard hasLoadedSets, !reviews.isCatchingUp, sets.counts.blockingFences == 0 else {
            return nil
        }
        var lowest = newest
        for disk in metadata.cluster.diskRecords
        where disks.isUp(disk.id) && sets.on(disk.id).primaryCount > 0 {
            guard let value = servers.read(disk.server, confirmed) else { return nil }
            lowest = min(lowest, value)
        }
        return lowest
    }
}

extension Change {
    /// The lock for which the change waits its turn.
    fileprivate var awaitedLock: FileLock? {
        switch self {
        case .lock(let lock, waits: true): lock
        case .truncate(let inode, _): FileLock(inode: inode, flavour: .append, owner: 0)
        default: nil
        }
    }
}
