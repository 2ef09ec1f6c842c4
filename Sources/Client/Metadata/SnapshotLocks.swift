// The flock locks on files in snapshots. The masters store no locks for such files, so these hold
// only within one client. An fcntl lock cannot conflict: it needs a writable file to be exclusive.

import Base
import ClientSessions
import Platform

final class SnapshotLocks: Sendable {
    private typealias Hold = (lock: FileLock, file: UInt64, record: RecoveryLog.Entry?)
    private let holds = Monitor<[InodeID: [Hold]]>([:])
    private let recovery: RecoveryLog?

    init(recovery: RecoveryLog?) { self.recovery = recovery }

    /// As on Linux, a conversion first releases the old lock. Errors: busy, interrupted, timedOut.
    func lock(_ wish: FileLock, through file: HandleID, waits: Bool, _ deadline: Deadline)
        throws(FileError)
    {
        guard wish.flavour == .flock else { return }
        remove(from: wish.inode) {
            $0.lock.owner == wish.owner && $0.lock.isExclusive != wish.isExclusive
        }
        let end = BootClock.now() + FileLocks.lateRelease
        let isGranted = try holds.wait(deadline) { holds -> Bool? in
            let others = (holds[wish.inode] ?? []).filter { $0.lock.owner != wish.owner }
            if others.contains(where: { $0.lock.isExclusive || wish.isExclusive }) {
                return waits || BootClock.now() < end ? nil : false
            }
            add(wish, through: file, to: &holds)
            return true
        }
        guard isGranted else { throw .busy }
    }
    func inherit(_ lock: FileLock, through file: HandleID) {
        holds.withLock { add(lock, through: file, to: &$0) }
    }
    func unlock(_ range: FileLock) {
        if range.flavour == .flock { remove(from: range.inode) { $0.lock.owner == range.owner } }
    }
    func released(_ file: HandleID) {
        remove(from: file.inode) { $0.file == file.number }
    }

    private func add(_ lock: FileLock, through file: HandleID, to holds: inout [InodeID: [Hold]]) {
        guard holds[lock.inode]?.contains(where: { $0.file == file.number }) != true else { return }
        let record = recovery?.add(.hold(handle: file.number, .none, lock))
        holds[lock.inode, default: []].append((lock, file.number, record))
    }
    private func remove(from inode: InodeID, where isGone: (Hold) -> Bool) {
        holds.update { holds in
            for hold in holds[inode] ?? [] where isGone(hold) {
                if let record = hold.record { recovery?.remove(record) }
            }
            holds[inode]?.removeAll(where: isGone)
            if holds[inode]?.isEmpty == true { holds[inode] = nil }
        }
    }
}
