// The flock locks on files in snapshots. The masters store no locks for such files, so these hold
// only within one client. An fcntl lock cannot conflict: it needs a writable file to be exclusive.

import Base
import Platform

final class SnapshotLocks: Sendable {
    private typealias Hold = (lock: FileLock, file: ObjectIdentifier)
    private let holds = Monitor<[InodeID: [Hold]]>([:])

    /// As on Linux, a conversion first releases the old lock. Errors: busy, interrupted, timedOut.
    func lock(_ wish: FileLock, through file: OpenFile, waits: Bool, _ deadline: Deadline)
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
            holds[wish.inode] = others + [(wish, ObjectIdentifier(file))]
            return true
        }
        guard isGranted else { throw .busy }
    }
    func unlock(_ range: FileLock) {
        if range.flavour == .flock { remove(from: range.inode) { $0.lock.owner == range.owner } }
    }
    func released(_ file: OpenFile) {
        remove(from: file.inode) { $0.file == ObjectIdentifier(file) }
    }

    private func remove(from inode: InodeID, where isGone: (Hold) -> Bool) {
        holds.update { holds in
            holds[inode]?.removeAll(where: isGone)
            if holds[inode]?.isEmpty == true { holds[inode] = nil }
        }
    }
}
