// The notifications with which a mount invalidates and prefills the kernel's caches.
//
// Invariant: pages are invalidated by dedicated threads (K4), or by a call during which the kernel
// holds no page lock. An invalidation waits for pages that are being read, and other threads must
// serve those reads.

import Base
import CFuse
import ClientKernel
import Glibc
import Platform

final class KernelPages: KernelNotifier {
    private struct State {
        var connection: FuseConnection?
        var sizes: SizeRefresh?
        /// The notifications in progress that can wait for a request.
        var blocking = 0
        var isPaused = false
    }
    let pageSize: Int = Int(getpagesize())
    private let state = Monitor(State())
    /// The threads that are in `dropPages`.
    private let dropping = Locked<[InodeID: pid_t]>([:])

    func begin(_ connection: FuseConnection, _ sizes: SizeRefresh) {
        state.withLock { ($0.connection, $0.sizes) = (connection, sizes) }
    }

    /// Delays new notifications that can block, and waits for the running ones. Returns false at
    /// `end`. `resume` must follow in both cases.
    func pause(until end: Instant) -> Bool {
        state.wait(atMost: end - BootClock.now()) { state -> Bool? in
            state.isPaused = true
            return state.blocking == 0 ? true : nil
        } ?? false
    }
    func resume() { state.update { $0.isPaused = false } }

    private func mayBlock(_ notify: (FuseConnection) -> Void) {
        let connection = state.wait { state -> FuseConnection?? in
            guard !state.isPaused else { return nil }
            state.blocking += 1
            return .some(state.connection)
        }
        if let connection { notify(connection) }
        let isAwaited = state.withLock { state in
            state.blocking -= 1
            return state.isPaused
        }
        if isAwaited { state.wakeAll() }
    }

    func drop(_ inode: InodeID, from offset: UInt64, count: UInt64) {
        // An error means that the kernel does not cache the inode.
        mayBlock {
            _ = fuse_lowlevel_notify_inval_inode(
                $0.session, inode.rawValue, off_t(offset), off_t(count))
        }
    }
    /// Invalidates only the attributes. This is safe during a call on the same file.
    func dropAttributes(of inode: InodeID) { _ = knows(inode.rawValue) }
    /// Whether the kernel has an inode for a node number. The test invalidates its attributes.
    func knows(_ node: UInt64) -> Bool {
        guard let connection = state.withLock({ $0.connection }) else { return false }
        return fuse_lowlevel_notify_inval_inode(connection.session, node, -1, 0) != -ENOENT
    }
    func dropPages(of inode: InodeID, extendingTo size: UInt64) {
        dropping.withLock { $0[inode] = martlet_thread_id() }
        drop(inode, from: 0, count: 0)
        extend(inode, to: size)
        dropping.withLock { $0[inode] = nil }
    }
    func isWaitingForPage(of inode: InodeID) -> Bool {
        dropping.withLock { $0[inode] }.flatMap(ThreadState.init)?.isBlocked ?? false
    }
    func shrink(_ inode: InodeID, to size: UInt64) -> Bool {
        state.withLock { $0.sizes }?.refresh(inode, to: size) { [self] work in
            mayBlock { _ in work() }
        } ?? false
    }
    func extend(_ inode: InodeID, to size: UInt64) {
        if size > 0 { mayBlock { SizeExtension.send(inode, size: size, to: $0.device) } }
    }
    /// Removes a cached name. This waits for the lock of the directory.
    func drop(_ name: [UInt8], in parent: fuse_ino_t) {
        let text = name.map { CChar(truncatingIfNeeded: $0) } + [0]
        // An error means that the kernel does not cache the name.
        mayBlock { _ = fuse_lowlevel_notify_inval_entry($0.session, parent, text, name.count) }
    }
    func fill(_ inode: InodeID, at offset: UInt64, _ bytes: UnsafeRawBufferPointer) {
        var buffer = fuse_bufvec()
        buffer.count = 1
        buffer.buf.size = bytes.count
        buffer.buf.mem = UnsafeMutableRawPointer(mutating: bytes.baseAddress)
        // An error means that the kernel does not cache the inode, or is short of memory.
        mayBlock {
            _ = fuse_lowlevel_notify_store(
                $0.session, inode.rawValue, off_t(offset), &buffer, fuse_buf_copy_flags(rawValue: 0)
            )
        }
    }
}
