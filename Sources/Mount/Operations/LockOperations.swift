// Locks of files as libfuse calls them: fcntl's, those of open file descriptions, and flock (K8).
//
// The kernel names each owner by a number: of a process's POSIX locks by its table of descriptors,
// of the others by the open file. The former end with FLUSH, the latter with RELEASE.

import Base
import CFuse
import Client
import Glibc
import Synchronization

/// Calls that wait for a lock.
private let waits = Atomic<Int>(0)

extension FuseOperations {
    /// Adds what lets the cell decide locks; without it the kernel does, for this mount alone.
    static func addLocks(to table: inout fuse_lowlevel_ops) {
        table.getlk = { request, _, info, lock in
            of(request).getlk(FuseRequest(raw: request!), info!, lock!.pointee)
        }
        table.setlk = { request, _, info, lock, sleep in
            of(request).setlk(
                FuseRequest(raw: request!), info!, lock!.pointee, waits: sleep != 0)
        }
        table.flock = { request, _, info, operation in
            of(request).flock(FuseRequest(raw: request!), info!, operation)
        }
    }

    /// libfuse gives ranges from the start of the file, within 63 bits.
    private func wish(_ lock: Glibc.flock, _ info: UnsafePointer<fuse_file_info>) -> FileLock {
        let first = UInt64(lock.l_start)
        return FileLock(
            inode: FileHandle.of(info).file.inode, flavour: .posix, owner: info.pointee.lock_owner,
            first: first, last: lock.l_len == 0 ? FileLock.end : first + UInt64(lock.l_len) - 1,
            isExclusive: lock.l_type == F_WRLCK, process: UInt32(truncatingIfNeeded: lock.l_pid))
    }

    private func getlk(
        _ request: FuseRequest, _ info: UnsafePointer<fuse_file_info>, _ lock: Glibc.flock
    ) {
        let wish = wish(lock, info)
        let found = request.attempt { (cancellation) throws(FileError) in
            let found = try fileSystem.obstacle(
                to: wish, through: FileHandle.of(info).file, cancellation)
            var answer = lock
            answer.l_type = Int16(F_UNLCK)
            guard let found else { return answer }
            answer.l_type = Int16(found.lock.isExclusive ? F_WRLCK : F_RDLCK)
            answer.l_start = off_t(found.lock.first)
            answer.l_len =
                found.lock.last == FileLock.end
                ? 0 : off_t(found.lock.last - found.lock.first + 1)
            // A process of another machine has no number here.
            answer.l_pid = found.isOwn ? pid_t(truncatingIfNeeded: found.lock.process) : 0
            return answer
        }
        if var found { fuse_reply_lock(request.raw, &found) }
    }

    private func setlk(
        _ request: FuseRequest, _ info: UnsafePointer<fuse_file_info>, _ lock: Glibc.flock,
        waits: Bool
    ) {
        let wish = wish(lock, info)
        if lock.l_type == F_UNLCK { return unlock(request, wish) }
        self.lock(request, info, wish, waits: waits)
    }

    private func flock(
        _ request: FuseRequest, _ info: UnsafePointer<fuse_file_info>, _ operation: Int32
    ) {
        let wish = FileLock(
            inode: FileHandle.of(info).file.inode, flavour: .flock, owner: info.pointee.lock_owner,
            isExclusive: operation & LOCK_EX != 0,
            process: UInt32(truncatingIfNeeded: fuse_req_ctx(request.raw)!.pointee.pid))
        if operation & LOCK_UN != 0 { return unlock(request, wish) }
        lock(request, info, wish, waits: operation & LOCK_NB == 0)
    }

    /// The kernel does not write dirty mapped pages before it releases or downgrades a lock.
    private func writeMappedPages(under lock: FileLock) {
        if fileSystem.kernelCache.mayHaveMappedWrites(under: lock) { pages.drop(lock.inode) }
    }

    private func unlock(_ request: FuseRequest, _ range: FileLock) {
        writeMappedPages(under: range)
        request.perform { (cancellation) throws(FileError) in
            try fileSystem.unlock(range, cancellation)
        }
    }

    private func lock(
        _ request: FuseRequest, _ info: UnsafePointer<fuse_file_info>, _ wish: FileLock,
        waits isPatient: Bool
    ) {
        // Each has a thread.
        let count = isPatient ? waits.add(1, ordering: .relaxed).newValue : 0
        defer { if isPatient { waits.subtract(1, ordering: .relaxed) } }
        guard count <= ReaderPool.lockWaits else { return request.fail(.noLocks) }
        if !wish.isExclusive { writeMappedPages(under: wish) }
        let isNews = request.attempt(.untilSignal) { (cancellation) throws(FileError) in
            try fileSystem.lock(
                wish, through: FileHandle.of(info).file, waits: isPatient, cancellation)
        }
        guard let isNews else { return }
        // The kernel may have pages from before the last holder wrote.
        if isNews {
            fileSystem.kernelCache.finishInvalidations(of: wish.inode)
            pages.drop(wish.inode)
        }
        request.replyDone()
    }
}
