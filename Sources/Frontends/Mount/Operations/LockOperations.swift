// The FUSE operations on file locks: POSIX locks, open file description locks and flock (K8).
//
// The kernel identifies each owner by a number. For POSIX locks it stands for the process's
// descriptor table, and the locks end with FLUSH. For the others it stands for the open file, and
// the locks end with RELEASE, by which time another open file may have the same number.

import Base
import CFuse
import Client
import ClientData
import ClientKernel
import Glibc
import Synchronization

/// The number of calls that wait for a lock.
private let waits = Atomic<Int>(0)

extension FuseOperations {
    /// Registers the lock callbacks. Without them, the kernel would enforce locks only on this
    /// mount.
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

    /// libfuse passes absolute ranges that fit in 63 bits.
    private func wish(_ lock: Glibc.flock, _ file: OpenFile, _ info: UnsafePointer<fuse_file_info>)
        -> FileLock
    {
        let first = UInt64(lock.l_start)
        return FileLock(
            inode: file.inode, flavour: .posix, owner: info.pointee.lock_owner,
            first: first, last: lock.l_len == 0 ? FileLock.end : first + UInt64(lock.l_len) - 1,
            isExclusive: lock.l_type == F_WRLCK, process: UInt32(truncatingIfNeeded: lock.l_pid))
    }

    private func getlk(
        _ request: FuseRequest, _ info: UnsafePointer<fuse_file_info>, _ lock: Glibc.flock
    ) {
        guard let file = handle(of: request, info)?.file else { return }
        let wish = wish(lock, file, info)
        let found = request.attempt { (cancellation) throws(FileError) in
            let found = try fileSystem.obstacle(
                to: wish, through: file, cancellation)
            var answer = lock
            answer.l_type = Int16(F_UNLCK)
            guard let found else { return answer }
            answer.l_type = Int16(found.lock.isExclusive ? F_WRLCK : F_RDLCK)
            answer.l_start = off_t(found.lock.first)
            answer.l_len =
                found.lock.last == FileLock.end
                ? 0 : off_t(found.lock.last - found.lock.first + 1)
            // The pid of a process on another client is meaningless here.
            answer.l_pid = found.isOwn ? pid_t(truncatingIfNeeded: found.lock.process) : 0
            return answer
        }
        if var found { fuse_reply_lock(request.raw, &found) }
    }

    private func setlk(
        _ request: FuseRequest, _ info: UnsafePointer<fuse_file_info>, _ lock: Glibc.flock,
        waits: Bool
    ) {
        guard let file = handle(of: request, info)?.file else { return }
        let wish = wish(lock, file, info)
        if lock.l_type == F_UNLCK { return unlock(request, wish) }
        self.lock(request, file, wish, waits: waits)
    }

    private func flock(
        _ request: FuseRequest, _ info: UnsafePointer<fuse_file_info>, _ operation: Int32
    ) {
        guard let file = handle(of: request, info)?.file else { return }
        let wish = FileLock(
            inode: file.inode, flavour: .flock, owner: info.pointee.lock_owner,
            isExclusive: operation & LOCK_EX != 0,
            process: UInt32(truncatingIfNeeded: fuse_req_ctx(request.raw)!.pointee.pid))
        if operation & LOCK_UN != 0 { return unlock(request, wish) }
        lock(request, file, wish, waits: operation & LOCK_NB == 0)
    }

    private func unlock(_ request: FuseRequest, _ range: FileLock) {
        request.perform { (cancellation) throws(FileError) in
            try files.unlock(range, cancellation)
        }
    }

    private func lock(
        _ request: FuseRequest, _ file: OpenFile, _ wish: FileLock,
        waits isPatient: Bool
    ) {
        // Each waiting call occupies a thread.
        let count = isPatient ? waits.add(1, ordering: .relaxed).newValue : 0
        defer { if isPatient { waits.subtract(1, ordering: .relaxed) } }
        guard count <= ReaderPool.lockWaits else { return request.fail(.noLocks) }
        let done: Void? = request.attempt(.untilSignal) { (cancellation) throws(FileError) in
            try files.lock(wish, through: file, waits: isPatient, cancellation)
        }
        if done != nil { request.replyDone() }
    }
}
