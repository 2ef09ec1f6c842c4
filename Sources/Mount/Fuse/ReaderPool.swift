// The threads that read requests from the kernel. An operation blocks its thread, so the pool grows
// whenever all threads are busy. Stalled writes therefore do not delay reads.
//
// Invariants:
//  1. While the file system is mounted, at least one thread waits for a request, unless `most` are
//     busy. Further requests then queue in the kernel, where their callers can be killed. The busy
//     threads watch their own callers (`Caller`).
//  2. A thread that waits for a file lock does not count as busy, so that the holder's unlock
//     request can always be served.
//  3. Every request that was read is processed. libfuse drops a request that is read after the
//     session's exit flag is set, so the mount never sets that flag. The pool ends only when the
//     kernel reports the unmount.

import Base
import CFuse
import Client
import Glibc
import Platform
import Synchronization

/// A libfuse session. Threads can share it, because libfuse has its own locking.
struct SessionPointer: @unchecked Sendable {
    let raw: OpaquePointer
}

/// The thread pool of one session.
final class ReaderPool: Sendable {
    private static let least = 4
    private static let most = 128
    /// The maximum number of lock waits. Each occupies a thread.
    static let lockWaits = 1_024
    /// The maximum number of idle threads.
    private static let idle = 8
    /// The same within `lingering` of a thread's start. Parallel callers often finish together, and
    /// each new thread must map a stack and a request buffer.
    private static let idleUnderLoad = 32
    private static let lingering = Interval.seconds(5)
    /// The number of threads that keep a request buffer which a large write has made resident.
    private static let residentBuffers = 32
    private static let largeRequest = 128 << 10

    private struct Counts {
        var running = 0
        var waiting = 0
        var locking = 0
        var resident = 0
        var grownAt = Instant.zero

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

    /// The loop of one thread. The thread is already counted as waiting when it starts.
    private func read() {
        var buffer = fuse_buf()
        var isResident = false
        defer {
            free(buffer.mem)
            if isResident { counts.withLock { $0.resident -= 1 } }
        }
        while true {
            let size = fuse_session_receive_buf(session.raw, &buffer)
            if size == -EINTR || size == -EAGAIN { continue }
            if size <= 0 { break }
            let operation = FuseOpcode.of(buffer)
            let isLocking = operation == FuseOpcode.setLockAndWait
            let inode = buffer.mem.load(fromByteOffset: 16, as: UInt64.self)
            let since = BootClock.now()
            FuseOpcode.translate(buffer)
            if takeUp(isLocking) { grow() }
            fuse_session_process_buf(session.raw, &buffer)
            meter.add(operation, of: inode, since: since)
            if size >= Self.largeRequest, !isResident { isResident = keepOrFree(&buffer) }
            if !layDown(isLocking) { return }
        }
        let isLast = counts.withLock { counts in
            counts.running -= 1
            counts.waiting -= 1
            return counts.running == 0
        }
        if isLast { ended.signal() }
    }

    /// Starts the thread that `takeUp` has counted. If the system refuses it, further requests wait
    /// in the kernel for a running thread.
    private func grow() {
        if let thread = try? NamedThread(starting: "fuse", { self.read() }) {
            return thread.detach()
        }
        counts.withLock { counts in
            counts.running -= 1
            counts.waiting -= 1
        }
    }

    /// Returns true if the thread may keep its buffer. Otherwise libfuse allocates a new one.
    private func keepOrFree(_ buffer: inout fuse_buf) -> Bool {
        let keeps = counts.withLock { counts in
            guard counts.resident < Self.residentBuffers else { return false }
            counts.resident += 1
            return true
        }
        if !keeps { free(exchange(&buffer.mem, with: nil)) }
        return keeps
    }

    /// Marks the thread as busy. Returns true if another thread must be started.
    private func takeUp(_ isLocking: Bool) -> Bool {
        counts.withLock { counts in
            counts.waiting -= 1
            if isLocking { counts.locking += 1 }
            guard counts.waiting == 0, counts.busy < Self.most else { return false }
            counts.grownAt = BootClock.now()
            counts.running += 1
            counts.waiting += 1
            return true
        }
    }

    /// Marks the thread as waiting. Returns false if enough threads are idle and this one must
    /// exit.
    private func layDown(_ isLocking: Bool) -> Bool {
        counts.withLock { counts in
            if isLocking { counts.locking -= 1 }
            if counts.waiting >= Self.idle,
                counts.waiting >= Self.idleUnderLoad
                    || BootClock.now() - counts.grownAt >= Self.lingering
            {
                counts.running -= 1
                return false
            }
            counts.waiting += 1
            return true
        }
    }
}
