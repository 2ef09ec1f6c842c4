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
        var record = RecoveryLog.Entry.none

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

    /// The recall thread has to release all locks of an owner on a file.
    private struct PendingUnlock {
        let hold: Hold
        var isInTransit = false
    }

    private struct State {
        var holds: [InodeID: [Hold]] = [:]
        /// The cache tag of each file when its kernel pages were last dropped.
        var tags: [InodeID: CacheTag] = [:]
        var pendingUnlocks: [PendingUnlock] = []
        var rights: [InodeID: AppendRight] = [:]
        var recallThread: NamedThread?
        var isClosed = false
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

    func flockOwner(of handle: HandleID) -> UInt64? {
        state.withLock {
            $0.holds[handle.inode]?.first { $0.handle == handle && $0.flavour == .flock }?.owner
        }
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

    /// Records a lock before it is requested. Returns whether the owner had none yet.
    func willAcquire(_ hold: Hold, _ deadline: Deadline) throws(FileError) -> Bool {
        try state.wait(deadline) { state -> Bool? in
            // A pending unlock must not release the new lock.
            let isPending = { (pending: PendingUnlock) in
                pending.hold.handle.inode == hold.handle.inode && pending.hold.isOf(hold.whole)
            }
            if state.pendingUnlocks.contains(where: { isPending($0) && $0.isInTransit }) {
                return nil
            }
            state.pendingUnlocks.removeAll(where: isPending)
            return add(hold, to: &state)
        }
    }

    /// Records a granted lock. `tag` is that of the file if the masters have granted the lock.
    /// Returns whether the kernel's pages may be older than the lock.
    func didAcquire(_ hold: Hold, tag: CacheTag?) -> Bool {
        state.withLock { state in
            _ = add(hold, to: &state)
            return tag.map { state.tags.updateValue($0, forKey: hold.handle.inode) != $0 } ?? false
        }
    }

    /// Records a lock of an earlier process.
    func inherit(_ hold: Hold) { state.withLock { _ = add(hold, to: &$0) } }

    /// Returns the owner's hold, and removes it if `range` is the whole file.
    func willRelease(_ range: FileLock) -> Hold? {
        state.withLock { state in
            let hold = state.holds[range.inode]?.first { $0.isOf(range) }
            guard range.isWhole else { return hold }
            // A lost lock stays recorded until its file is closed.
            _ = remove(range.inode, in: &state) { $0.isOf(range) && !$0.session.isDead }
            return hold
        }
    }

    @discardableResult func remove(_ inode: InodeID, where isGone: (Hold) -> Bool) -> [Hold] {
        state.withLock { remove(inode, in: &$0, where: isGone) }
    }

    private func add(_ hold: Hold, to state: inout State) -> Bool {
        let known = state.holds[hold.handle.inode] ?? []
        let isNew = !known.contains {
            $0.handle == hold.handle && $0.isOf(hold.whole) && $0.session === hold.session
        }
        guard isNew else { return false }
        var hold = hold
        recovery?.set(
            &hold.record, to: .hold(handle: hold.handle.number, hold.session.id, hold.whole))
        state.holds[hold.handle.inode] = known + [hold]
        return true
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

    // MARK: Pending unlocks

    var hasPendingUnlocks: Bool { state.withLock { !$0.pendingUnlocks.isEmpty } }

    func queueUnlock(_ hold: Hold) {
        state.update { $0.pendingUnlocks.append(PendingUnlock(hold: hold)) }
    }

    /// Calls `release` once for each pending unlock. If it returns false, the unlock stays queued.
    func retryUnlocks(_ release: (Hold) -> Bool) {
        for _ in state.withLock({ $0.pendingUnlocks }) {
            let hold = state.update { state -> Hold? in
                guard !state.pendingUnlocks.isEmpty else { return nil }
                state.pendingUnlocks[0].isInTransit = true
                return state.pendingUnlocks[0].hold
            }
            guard let hold else { return }
            let isReleased = release(hold)
            state.update { state in
                state.pendingUnlocks.removeFirst()
                if !isReleased { state.pendingUnlocks.append(PendingUnlock(hold: hold)) }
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
