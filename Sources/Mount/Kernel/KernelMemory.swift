// What the kernel keeps of files and directories, where this mount has to help it: pages that are
// no longer right, directories that are gone, and names that it must look up again.
//
// Invariants:
//  1. Pages are taken back by threads of their own (K4), or by a call during which the kernel holds
//     no lock of a page: taking back waits for pages that are being read, which others serve.
//  2. All of it is bounded; what is forgotten reads as ESTALE.

import Base
import CFuse
import Client
import Glibc
import Platform
import Synchronization

/// Takes pages and attributes of files back from the kernel.
final class KernelPages: Sendable {
    private let session = Mutex<SessionPointer?>(nil)

    func begin(_ session: SessionPointer) { self.session.withLock { $0 = session } }
    /// Drops `count` bytes from an offset on, or all if `count` is 0. The kernel first writes the
    /// dirty pages among them.
    func drop(_ inode: InodeID, from offset: UInt64 = 0, count: UInt64 = 0) {
        guard let session = session.withLock({ $0 }) else { return }
        // An error says that it has nothing of the file.
        let start = offset == .max ? -1 : off_t(offset)
        _ = fuse_lowlevel_notify_inval_inode(session.raw, inode.rawValue, start, off_t(count))
    }
    /// Takes its attributes back and no page, so a call about the file may do it too.
    func dropAttributes(of inode: InodeID) { drop(inode, from: .max) }
    /// Gives it what is at an offset.
    func fill(_ inode: InodeID, at offset: UInt64, _ bytes: UnsafeRawBufferPointer) {
        guard let session = session.withLock({ $0 }) else { return }
        var buffer = fuse_bufvec()
        buffer.count = 1
        buffer.buf.size = bytes.count
        buffer.buf.mem = UnsafeMutableRawPointer(mutating: bytes.baseAddress)
        // An error says that it has nothing of the file, or no memory for it.
        _ = fuse_lowlevel_notify_store(
            session.raw, inode.rawValue, off_t(offset), &buffer, fuse_buf_copy_flags(rawValue: 0))
    }
}

/// Directories that the kernel was told of lately.
final class KnownDirectories: Sendable {
    struct Known {
        var attributes: Attributes
        /// Where it was found last, and when.
        var parent: InodeID
        var name: [UInt8]
        var found: Instant
    }
    /// The kernel finds a name without asking for a tick, which lasts 10 ms at most.
    private static let trust = Interval.milliseconds(30)

    private let known = Mutex(RecentTable<InodeID, Known>(generation: 16_384))

    func note(_ attributes: Attributes, _ parent: InodeID, _ name: [UInt8]) {
        guard attributes.kind == .directory else { return }
        insert(Known(attributes: attributes, parent: parent, name: name, found: BootClock.now()))
    }
    /// Newer attributes of one that is known.
    func note(_ attributes: Attributes) {
        guard attributes.kind == .directory, var known = find(attributes.inode) else { return }
        known.attributes = attributes
        insert(known)
    }
    func find(_ inode: InodeID) -> Known? {
        known.withLock { $0[inode] }
    }
    /// Its attributes, if the kernel has just been told of them.
    func findNews(of inode: InodeID) -> Attributes? {
        find(inode).flatMap { isTrusted($0, BootClock.now()) ? $0.attributes : nil }
    }
    /// Whether the kernel may have found it by its name without asking, at that time.
    func isTrusted(_ known: Known, _ time: Instant) -> Bool { time - known.found < Self.trust }
    /// The kernel may ask twice in one walk, and waited for the first answer for longer than the
    /// trust lasts if somebody had to give up a right: that time does not count.
    func waited(_ known: Known, since time: Instant) {
        var known = known
        known.found = known.found + (BootClock.now() - time)
        insert(known)
    }

    private func insert(_ entry: Known) {
        known.withLock { $0.set(entry.attributes.inode, to: entry) }
    }
}

/// Callers that got ESTALE because another client changed a name. The kernel looks again once.
final class LostRaces: Sendable {
    private struct Race: Hashable {
        let thread: pid_t
        let parent: InodeID
        let name: [UInt8]
    }
    /// The kernel is back long before.
    private static let memory = Interval.seconds(2)
    private let lost = Mutex<[Race: Instant]>([:])

    /// Whether the caller has not lost the same race just before.
    func isFirst(_ request: FuseRequest, _ parent: InodeID, _ name: [UInt8]) -> Bool {
        let race = Race(thread: fuse_req_ctx(request.raw).pointee.pid, parent: parent, name: name)
        let now = BootClock.now()
        return lost.withLock { lost in
            lost = lost.filter { now - $0.value < Self.memory }
            if lost.removeValue(forKey: race) != nil { return false }
            lost[race] = now
            return true
        }
    }
}

extension FuseOperations {
    /// The session is mounted: from now on the kernel hears what other clients change.
    func begin(_ session: SessionPointer) {
        pages.begin(session)
        // Two, as one may have to wait for a page whose content does not come.
        for _ in 0..<2 {
            NamedThread.detach("invalidate") { [self] in
                fileSystem.kernelCache.forEachInvalidation { pages.drop($0) }
            }
        }
    }

    /// Counts a reply that gives an inode to the kernel, and returns its node number. Without a
    /// `request`, the result is nil for a directory that the kernel knows under another parent.
    func retain(
        _ found: Attributes, at place: @autoclosure () -> DirectoryNodes.Place?,
        for request: FuseRequest?
    ) -> fuse_ino_t? {
        guard found.kind == .directory else {
            fileSystem.kernelCache.retain(found.inode)
            return found.inode.rawValue
        }
        let place = place()
        var number = nodes.withLock { $0.number(of: found.inode, at: place) }
        if number == nil, let request {
            let mayRename = Caller(of: request.raw, .untilKilled).mayBeRenaming
            number = nodes.withLock {
                $0.number(of: found.inode, at: place)
                    ?? $0.number(
                        ofMoved: found.inode, callerMayRename: mayRename, now: BootClock.now())
            }
        }
        if let number { nodes.withLock { $0.add(number, at: place) } }
        return number
    }

    func forget(_ number: fuse_ino_t, count: UInt64) {
        if nodes.withLock({ $0.forget(number, count: count) }) { return }
        fileSystem.kernelCache.forget(inode(number), count: count)
    }

    /// Runs a reply about a node with the time for which the kernel may cache it, if any.
    func withCacheTTL<Value>(_ number: fuse_ino_t, _ reply: (Interval?) -> Value) -> Value {
        let inode = inode(number)
        return nodes.withLock { $0.hasAlias(inode) }
            ? reply(nil) : fileSystem.kernelCache.withCacheTTL(inode, reply)
    }

    /// The stored size for `stat`. Archivers skip a file without blocks, so a file that may have
    /// dirty mapped pages has at least one.
    func storedBytes(of file: Attributes, _ cancellation: Cancellation) -> UInt64 {
        let stored = fileSystem.storedBytes(of: file, cancellation)
        return stored == 0 && file.size > 0 && fileSystem.kernelCache.mayBeMapped(file.inode)
            ? 1 : stored
    }

    /// Records a call during which the kernel may hold a directory lock or the rename mutex.
    func noteCall(_ request: FuseRequest) {
        let thread = fuse_req_ctx(request.raw).pointee.pid
        nodes.withLock { $0.noteCall(by: thread, now: BootClock.now()) }
    }

    /// Does something with names in a directory. In one that is gone there are none; but where
    /// another one has its name by now, the kernel has to look again (decision 0004).
    func inDirectory<Value>(
        _ parent: fuse_ino_t, _ cancellation: Cancellation,
        _ body: (InodeID) throws(FileError) -> Value
    ) throws(FileError) -> Value {
        let directory = inode(parent)
        let asked = BootClock.now()
        do throws(FileError) {
            return try body(directory)
        } catch {
            guard error == .stale else { throw error }
            if let known = directories.find(directory), directories.isTrusted(known, asked),
                let now = try? fileSystem.lookup(known.parent, known.name, cancellation),
                now.inode != directory
            {
                directories.waited(known, since: asked)
                throw .stale
            }
            throw .notFound
        }
    }

    /// Runs a call on an inode. If it is a directory that another client has removed, `removed`
    /// answers from its last attributes: a local file system also accepts the call.
    func unlessRemoved<Value>(
        _ number: fuse_ino_t, _ request: FuseRequest, _ body: () throws(FileError) -> Value,
        removed: (Attributes) -> Value
    ) throws(FileError) -> Value {
        let asked = BootClock.now()
        do throws(FileError) {
            return try body()
        } catch {
            guard error == .stale, var known = directories.find(inode(number)) else { throw error }
            // The caller may have used a cached name. The kernel repeats the path walk only once.
            if directories.isTrusted(known, asked), races.isFirst(request, known.parent, known.name)
            {
                throw error
            }
            known.attributes.links = 0
            return removed(known.attributes)
        }
    }

    /// The attributes of an inode; of a directory that is gone its last ones, without links.
    func attributes(
        _ number: fuse_ino_t, _ cancellation: Cancellation
    ) throws(FileError) -> Attributes {
        let inode = inode(number)
        do throws(FileError) {
            let found = try fileSystem.attributes(inode, cancellation)
            directories.note(found)
            return found
        } catch {
            guard error == .stale, var known = directories.find(inode)?.attributes else {
                throw error
            }
            known.links = 0
            return known
        }
    }
}
