// The locks that this client holds: those of applications (K8), and the right to append to a file
// (K7). The masters grant them; this table records what must be released, and when.
//
//   append right   event                               next state
//   (none)         beginAppend                         in transit: requested
//   in transit     granted, with the file's state      in use
//   in use         endAppend                           cached: the next append needs no request
//   cached         recalled, or the file is closed     in transit: settled, then released
//
// Invariants:
//  1. Writes under a lock are settled before the lock is released. The next holder sees the file as
//     of its grant.
//  2. An owner without a `Hold` has no lock, so only a real release costs a round trip.
//  3. An unlock that no program waits for spares the ranges of the owner's open handles, and never
//     overlaps a request of that owner. The kernel can give a new open file the owner number of a
//     closed one before it reports the close.
//  4. A conflict is not reported before `awaitReleases`. The kernel sends FLUSH before `close`
//     returns, but the RELEASE of a last close can arrive later.

package import Base
import ClientPure
import ClientSessions
import Platform

/// Names a handle of an open file.
package struct HandleID: Equatable {
    let inode: InodeID
    let number: UInt64

    package init(inode: InodeID, number: UInt64) { (self.inode, self.number) = (inode, number) }
}

/// The locks and append rights that this client holds or still has to release.
final class HeldLocks: Sendable {
    /// An owner holds, or may hold, a lock that it requested through this handle.
    struct Hold {
        let handle: HandleID
        let session: ClientSession
        let flavour: LockFlavour
        let owner: UInt64
        /// The bytes that were granted through this handle and not unlocked since.
        var ranges = RangeSet<UInt64>()
        var record = RecoveryLog.Entry.none
        /// A descriptor of the handle was closed, and may have been the last one.
        var mayBeClosed = false

        var whole: FileLock { FileLock(inode: handle.inode, flavour: flavour, owner: owner) }
        func isOf(_ lock: FileLock) -> Bool { flavour == lock.flavour && owner == lock.owner }
    }

    private struct AppendRight {
        let session: ClientSession
        var users = 0
        /// A request or a release is in progress.
        var isInTransit = true
        /// The right is recalled, or its grant is uncertain. No new append may use it.
        var isLeaving = false
    }

    /// A range to release, except where its owner holds it through a handle (invariant 3).
    struct Unlock {
        let range: FileLock
        let session: ClientSession
    }

    /// An unlock that the recall thread has to send.
    private struct PendingUnlock {
        let unlock: Unlock
        var isInTransit = false
    }

    private struct State {
        var holds: [InodeID: [Hold]] = [:]
        /// The cache tag of each file when its kernel pages were last dropped.
        var tags: [InodeID: CacheTag] = [:]
        var pendingUnlocks: [PendingUnlock] = []
        /// The owner of each request in transit, as a lock of the whole file.
        var requesting: [FileLock] = []
        /// The owner of each `Unlock` that is being performed, in the same form.
        var unlocking: [FileLock] = []
        /// The file of each closed handle whose locks are being released.
        var releasing: [InodeID] = []
        var rights: [InodeID: AppendRight] = [:]
        var recallThread: NamedThread?
        var isClosed = false

        func expectsLastClose(of inode: InodeID) -> Bool {
            holds[inode]?.contains(where: \.mayBeClosed) ?? false
        }
    }

    private let state = Monitor(State(), rank: .fileLocks)
    private let recovery: RecoveryLog?

    init(recovery: RecoveryLog?) { self.recovery = recovery }

    // MARK: Locks of applications

    func hasLost(_ handle: HandleID) -> Bool {
        state.withLock { state in
            guard !state.holds.isEmpty, let holds = state.holds[handle.inode] else { return false }
            return holds.contains { $0.handle == handle && $0.session.isDead }
        }
    }

    func session(of handle: HandleID) -> ClientSession? {
        state.withLock { $0.holds[handle.inode]?.first { $0.handle == handle }?.session }
    }

    /// Whether the file has a lock or the append right in a session, which may have ended.
    func isLocked(_ inode: InodeID, in session: ClientSession) -> Bool {
        state.withLock { state in
            state.rights[inode]?.session === session
                || state.holds[inode]?.contains { $0.session === session } ?? false
        }
    }

    /// Whether the owner of `lock` may hold a lock of that flavour on the file.
    func holds(_ lock: FileLock) -> Bool {
        state.withLock { $0.holds[lock.inode]?.contains { $0.isOf(lock) } ?? false }
    }

    /// Records a lock before it is requested. Returns the owner's pending unlocks, which the caller
    /// takes over.
    func willAcquire(_ hold: Hold) -> [Unlock] {
        state.withLock { state in
            add(hold, to: &state)
            let isTaken = { (pending: PendingUnlock) in
                !pending.isInTransit && pending.unlock.range.whole == hold.whole
            }
            defer { state.pendingUnlocks.removeAll(where: isTaken) }
            return state.pendingUnlocks.filter(isTaken).map(\.unlock)
        }
    }

    /// Calls `send` for one request of `wish`, and records a granted range (invariant 3).
    func request(
        _ wish: FileLock, for hold: Hold, _ deadline: Deadline,
        _ send: () throws(FileError) -> Recalls.LockReply
    ) throws(FileError) -> Recalls.LockReply {
        try state.wait(deadline) {
            $0.unlocking.contains(hold.whole) ? nil : $0.requesting.append(hold.whole)
        }
        defer { end(hold.whole, in: \.requesting) }
        let reply = try send()
        if case .opened = reply.outcome { state.withLock { add(hold, wish.bytes, to: &$0) } }
        return reply
    }

    /// Calls `send` for each part of the range that its owner holds through no handle.
    func perform(
        _ unlock: Unlock, _ deadline: Deadline, _ send: (FileLock) throws(FileError) -> Void
    ) throws(FileError) {
        let owner = unlock.range.whole
        state.withLock { $0.unlocking.append(owner) }
        defer { end(owner, in: \.unlocking) }
        let parts = try state.wait(deadline) { state -> RangeSet<UInt64>? in
            guard !state.requesting.contains(owner) else { return nil }
            return state.holds[owner.inode, default: []]
                .filter { $0.isOf(owner) && $0.session === unlock.session }
                .reduce(RangeSet(unlock.range.bytes)) { $0.subtracting($1.ranges) }
        }
        for part in parts.ranges {
            var range = owner
            (range.first, range.last) = (part.lowerBound, part.upperBound - 1)
            try send(range)
        }
    }

    /// Removes a call from its list. A thread waits only while its owner is in `unlocking`.
    private func end(_ owner: FileLock, in calls: WritableKeyPath<State, [FileLock]>) {
        let mayBeAwaited = state.withLock { state in
            defer { state[keyPath: calls].removeOne(owner) }
            return state.unlocking.contains(owner)
        }
        if mayBeAwaited { state.wakeAll() }
    }

    /// Calls `refresh` unless a call for this tag has finished since the file was first locked.
    func once(for tag: CacheTag, of inode: InodeID, _ refresh: () -> Void) {
        guard state.withLock({ $0.tags[inode] }) != tag else { return }
        refresh()
        state.withLock { if $0.holds[inode] != nil { $0.tags[inode] = tag } }
    }

    /// Records a lock of an earlier process. Only the masters know its ranges.
    func inherit(_ hold: Hold) { state.withLock { add(hold, hold.whole.bytes, to: &$0) } }

    /// Returns the owner's hold, and removes it if `range` is the whole file.
    func willRelease(_ range: FileLock) -> Hold? {
        state.withLock { state in
            let holds = state.holds[range.inode] ?? []
            // A lost lock stays recorded until its file is closed.
            let isReleased = { (hold: Hold) in hold.isOf(range) && !hold.session.isDead }
            for index in holds.indices where isReleased(holds[index]) {
                state.holds[range.inode]?[index].ranges.remove(contentsOf: range.bytes)
            }
            if range.isWhole { _ = remove(range.inode, in: &state, where: isReleased) }
            return holds.first(where: isReleased)
        }
    }

    @discardableResult func remove(_ inode: InodeID, where isGone: (Hold) -> Bool) -> [Hold] {
        state.withLock { remove(inode, in: &$0, where: isGone) }
    }

    private func add(_ hold: Hold, _ bytes: Range<UInt64> = 0..<0, to state: inout State) {
        let inode = hold.handle.inode
        let known = state.holds[inode]?.firstIndex {
            $0.handle == hold.handle && $0.isOf(hold.whole) && $0.session === hold.session
        }
        if let known {
            state.holds[inode]?[known].ranges.insert(contentsOf: bytes)
            return
        }
        var hold = hold
        hold.ranges = RangeSet(bytes)
        recovery?.set(
            &hold.record, to: .hold(handle: hold.handle.number, hold.session.id, hold.whole))
        state.holds[inode, default: []].append(hold)
    }

    private func remove(
        _ inode: InodeID, in state: inout State, where isGone: (Hold) -> Bool
    ) -> [Hold] {
        guard let holds = state.holds[inode] else { return [] }
        let left = holds.filter { !isGone($0) }
        state.holds[inode] = left.isEmpty ? nil : left
        if left.isEmpty { state.tags[inode] = nil }
        let gone = holds.filter(isGone)
        for hold in gone { recovery?.remove(hold.record) }
        return gone
    }

    // MARK: Closed files

    /// Removes the holds that end with any close, and marks the handle's others.
    func noteClose(of handle: HandleID, ending isGone: (Hold) -> Bool) -> [Hold] {
        state.withLock { state in
            let gone = remove(handle.inode, in: &state, where: isGone)
            for (index, hold) in state.holds[handle.inode, default: []].enumerated()
            where hold.handle == handle {
                state.holds[handle.inode]?[index].mayBeClosed = true
            }
            return gone
        }
    }

    /// Removes the holds of a handle at its last close, and calls `release` for each.
    func noteLastClose(of handle: HandleID, _ release: (Hold) -> Void) {
        let gone = state.withLock { state in
            let gone = remove(handle.inode, in: &state) { $0.handle == handle }
            if !gone.isEmpty { state.releasing.append(handle.inode) }
            return gone
        }
        guard !gone.isEmpty else { return }
        gone.forEach(release)
        state.update { $0.releasing.removeOne(handle.inode) }
    }

    /// Whether a lock of the file may belong to a handle that is already closed.
    func mayBeReleasing(_ inode: InodeID) -> Bool {
        state.withLock { $0.expectsLastClose(of: inode) || $0.releasing.contains(inode) }
    }

    /// Waits until the locks of the file's closed handles are released. A handle counts as open if
    /// its last close is not reported in time. Errors: interrupted, timedOut.
    func awaitReleases(of inode: InodeID, _ deadline: Deadline) throws(FileError) {
        _ = state.wait(atMost: FileLocks.lateRelease) { $0.expectsLastClose(of: inode) ? nil : () }
        state.withLock { state in
            for index in state.holds[inode, default: []].indices {
                state.holds[inode]?[index].mayBeClosed = false
            }
        }
        try state.wait(deadline) { $0.releasing.contains(inode) ? nil : () }
    }

    // MARK: Pending unlocks

    var hasPendingUnlocks: Bool { state.withLock { !$0.pendingUnlocks.isEmpty } }

    func queue(_ unlock: Unlock) {
        state.update { $0.pendingUnlocks.append(PendingUnlock(unlock: unlock)) }
    }

    /// Calls `release` once for each pending unlock. If it returns false, the unlock stays queued.
    func retryUnlocks(_ release: (Unlock) -> Bool) {
        for _ in state.withLock({ $0.pendingUnlocks }) {
            let unlock = state.update { state -> Unlock? in
                guard !state.pendingUnlocks.isEmpty else { return nil }
                state.pendingUnlocks[0].isInTransit = true
                return state.pendingUnlocks[0].unlock
            }
            guard let unlock else { return }
            let isReleased = release(unlock)
            state.update { state in
                state.pendingUnlocks.removeFirst()
                if !isReleased { state.pendingUnlocks.append(PendingUnlock(unlock: unlock)) }
            }
        }
    }

    // MARK: Append rights

    /// Starts an append. Returns false if the caller must first request the right.
    func beginAppend(_ inode: InodeID, _ session: ClientSession, _ deadline: Deadline)
        throws(FileError) -> Bool
    {
        try state.wait(deadline) { state -> Bool? in
            guard let right = state.rights[inode], right.session === session else {
                state.rights[inode] = AppendRight(session: session)
                return false
            }
            if right.isInTransit || right.isLeaving { return nil }
            state.rights[inode]?.users += 1
            return true
        }
    }
    func appendGranted(_ inode: InodeID, _ session: ClientSession) {
        change(inode, session) { ($0.isInTransit, $0.users) = (false, 1) }
    }
    /// A request or a release of the right has failed. The recall thread will release it.
    func appendUncertain(_ inode: InodeID, _ session: ClientSession) {
        change(inode, session) { ($0.isInTransit, $0.isLeaving) = (false, true) }
    }
    func endAppend(_ inode: InodeID, _ session: ClientSession) {
        change(inode, session) { $0.users -= 1 }
    }
    private func change(
        _ inode: InodeID, _ session: ClientSession, _ body: (inout AppendRight) -> Void
    ) {
        state.update { state in
            guard var right = state.rights[inode], right.session === session else { return }
            body(&right)
            state.rights[inode] = right
        }
    }

    func hasRight(_ inode: InodeID) -> Bool {
        state.withLock { $0.rights[inode] != nil }
    }

    func recall(_ wanted: [InodeID]) {
        state.update { state in for inode in wanted { state.rights[inode]?.isLeaving = true } }
    }
    /// The files whose append right is being returned, or that are closed.
    func leavingRights(isOpen: (InodeID) -> Bool) -> [InodeID] {
        state.withLock { $0.rights.filter { $1.isLeaving || !isOpen($0) }.keys.sorted() }
    }
    /// Waits briefly until the right has arrived and no append uses it. Returns its session, or nil
    /// if it cannot be released now.
    func beginRelease(ofRight inode: InodeID) -> ClientSession? {
        state.wait(atMost: Deadline.poll / 2) { state -> ClientSession?? in
            guard var right = state.rights[inode] else { return .some(nil) }
            guard !right.isInTransit, right.users == 0 || right.session.isDead else { return nil }
            right.isInTransit = true
            state.rights[inode] = right
            return right.session
        } ?? nil
    }
    func didRelease(ofRight inode: InodeID, _ session: ClientSession) {
        state.update { if $0.rights[inode]?.session === session { $0.rights[inode] = nil } }
    }

    // MARK: The recall thread

    /// Starts the thread, unless it runs already or the client has closed. Returns false if the
    /// system refuses it.
    func startThread(_ body: @escaping @Sendable () -> Void) -> Bool {
        state.update { state in
            guard state.recallThread == nil, !state.isClosed else { return true }
            state.recallThread = try? NamedThread(starting: "recall", body)
            return state.recallThread != nil
        }
    }

    /// Waits for work. Returns the session in which to poll for recalls, if there is one.
    func waitForWork(watched: () -> ClientSession?) -> ClientSession? {
        state.wait(atMost: Limits.commandDeadline) { state -> ClientSession?? in
            // The rights of a dead session stay recorded until their files are closed.
            let live = state.rights.values.first { !$0.session.isDead }?.session
            if let session = live ?? watched() { return session }
            return state.pendingUnlocks.isEmpty && !state.isClosed ? nil : .some(nil)
        } ?? nil
    }
    func pauseBeforeRetry() { _ = state.wait(atMost: Limits.retryLast) { $0.isClosed ? () : nil } }

    /// Wakes the thread and waits for its end.
    func close() {
        let thread = state.update { state in
            state.isClosed = true
            return exchange(&state.recallThread, with: nil)
        }
        thread?.join()
    }
}

extension FileLock {
    fileprivate var whole: FileLock { FileLock(inode: inode, flavour: flavour, owner: owner) }
    fileprivate var bytes: Range<UInt64> { first..<last + 1 }
}
