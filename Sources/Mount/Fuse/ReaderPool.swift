// The threads that take requests from the kernel. Operations block their thread, so the pool grows
// whenever all are busy: writes that stall never keep reads from being served.
//
// Invariants:
//  1. While the mount lives, at least one thread waits in the kernel, unless `most` are busy. Then
//     requests wait in the kernel, where their callers can be killed; those of the busy threads
//     look for that themselves (Caller).
//  2. A thread that waits for a lock is not counted: whoever has the lock must be able to give it
//     back.
//  3. A request that was taken is processed: the session's exit flag is never set by us
//     (libfuse drops a request taken after it); threads end only when the kernel says that the
//     file system is unmounted.

import Base
import CFuse
import Client
import Glibc
import Platform
import Synchronization

/// A pointer that threads share: libfuse locks inside.
struct SessionPointer: @unchecked Sendable {
    let raw: OpaquePointer
}

/// The elastic pool of one session.
final class ReaderPool: Sendable {
    private static let least = 4
    private static let most = 128
    /// So many waits for locks have threads of their own.
    static let lockWaits = 1_024
    /// More than this many waiting threads are too many.
    private static let idle = 8

    private struct Counts {
        var running = 0
        var waiting = 0
        var locking = 0

        var busy: Int { running - waiting - min(locking, ReaderPool.lockWaits) }
    }
    private let session: SessionPointer
    private let counts = Mutex(Counts())
    private let ended: Latch
    private let meter: CallMeter

    /// `ended` is signalled when the last thread has ended.
    init(session: SessionPointer, ended: Latch, meter: CallMeter) {
        self.meter = meter
        self.session = session
        self.ended = ended
    }

    func start() {
        counts.withLock { $0 = Counts(running: Self.least, waiting: Self.least) }
        for _ in 0..<Self.least { NamedThread.detach("fuse") { self.read() } }
    }

    /// One thread: takes a request, processes it, again. It counts as waiting when it starts.
    private func read() {
        var buffer = fuse_buf()
        defer { free(buffer.mem) }
        while true {
            let size = fuse_session_receive_buf(session.raw, &buffer)
            if size == -EINTR || size == -EAGAIN { continue }
            if size <= 0 { break }
            let operation = FuseOpcode.of(buffer)
            let isLocking = operation == FuseOpcode.setLockAndWait
            let inode = buffer.mem.load(fromByteOffset: 16, as: UInt64.self)
            let since = BootClock.now()
            FuseOpcode.translate(buffer)
            if takeUp(isLocking) { NamedThread.detach("fuse") { self.read() } }
            fuse_session_process_buf(session.raw, &buffer)
            meter.add(operation, of: inode, since: since)
            if !layDown(isLocking) { return }
        }
        let isLast = counts.withLock { counts in
            counts.running -= 1
            counts.waiting -= 1
            return counts.running == 0
        }
        if isLast { ended.signal() }
    }

    /// The thread is busy now; true if another one is needed.
    private func takeUp(_ isLocking: Bool) -> Bool {
        counts.withLock { counts in
            counts.waiting -= 1
            if isLocking { counts.locking += 1 }
            guard counts.waiting == 0, counts.busy < Self.most else { return false }
            counts.running += 1
            counts.waiting += 1
            return true
        }
    }

    /// The thread waits again; false if there are enough without it, and it ends.
    private func layDown(_ isLocking: Bool) -> Bool {
        counts.withLock { counts in
            if isLocking { counts.locking -= 1 }
            if counts.waiting >= Self.idle {
                counts.running -= 1
                return false
            }
            counts.waiting += 1
            return true
        }
    }
}
