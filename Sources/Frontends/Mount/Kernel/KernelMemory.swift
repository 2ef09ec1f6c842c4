// The mount's side of the kernel's caches: removed directories, and names that the kernel must look
// up again.
//
// Invariant: all tables are bounded. A call on a removed directory that was evicted returns ESTALE.

import Base
import CFuse
import Client
import ClientKernel
import ClientSessions
import Glibc
import Platform

/// The directories that were recently returned to the kernel.
final class KnownDirectories: Sendable {
    struct Known {
        var attributes: Attributes
        /// The place and time of the last lookup.
        var parent: InodeID
        var name: [UInt8]
        var found: Instant
    }
    /// The kernel uses a cached name without a lookup for one tick, which is at most 10 ms.
    private static let trust = Interval.milliseconds(30)

    private let known = Locked(RecentTable<InodeID, Known>(generation: 16_384))

    func note(_ attributes: Attributes, _ parent: InodeID, _ name: [UInt8]) {
        guard attributes.kind == .directory else { return }
        insert(Known(attributes: attributes, parent: parent, name: name, found: BootClock.now()))
    }
    /// Updates the attributes of a known directory.
    func note(_ attributes: Attributes) {
        guard attributes.kind == .directory, var known = find(attributes.inode) else { return }
        known.attributes = attributes
        insert(known)
    }
    func find(_ inode: InodeID) -> Known? {
        known.withLock { $0[inode] }
    }
    /// Keeps outdated attributes from replacing newer ones that the kernel has received (K24).
    func newest(_ found: Attributes) -> Attributes {
        guard let last = find(found.inode)?.attributes else { return found }
        return last.changed > found.changed ? last : found
    }
    /// The attributes of a directory, if the kernel has just received them.
    func findNews(of inode: InodeID) -> Attributes? {
        find(inode).flatMap { isTrusted($0, BootClock.now()) ? $0.attributes : nil }
    }
    /// Whether the kernel may have reached the directory through a cached name at `time`.
    func isTrusted(_ known: Known, _ time: Instant) -> Bool { time - known.found < Self.trust }
    /// Excludes the duration of a call from the age of an entry. The kernel may ask twice in one
    /// path walk, and the first reply can take longer than `trust` if it waits for a recall.
    func waited(_ known: Known, since time: Instant) {
        var known = known
        known.found = known.found + (BootClock.now() - time)
        insert(known)
    }

    private func insert(_ entry: Known) {
        known.withLock { $0.set(entry.attributes.inode, to: entry) }
    }
}

/// Callers that got ESTALE because another client changed a name. The kernel then retries once.
final class LostRaces: Sendable {
    private struct Race: Hashable {
        let thread: pid_t
        let parent: InodeID
        let name: [UInt8]
    }
    /// The kernel retries well within this time.
    private static let memory = Interval.seconds(2)
    private let lost = Locked<[Race: Instant]>([:])

    /// Records a lost race. Returns false if the caller has just lost the same one.
    func isFirst(_ request: FuseRequest, _ parent: InodeID, _ name: [UInt8]) -> Bool {
        let race = Race(thread: request.thread, parent: parent, name: name)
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
    /// Starts to send invalidations to the kernel. The file system must be mounted.
    func startInvalidations() {
        // Two threads, because one may block on a page whose read is stalled.
        for _ in 0..<2 {
            NamedThread.detach("invalidate") { [self] in order.run() }
        }
        NamedThread.detach("references") { [self] in
            while true {
                BootClock.sleep(.milliseconds(500))
                contended.expire()
                cache.takeNamesOfRemoved().forEach(dropStaleName)
            }
        }
    }

    /// Drops a name that another client has taken from a file, so that the kernel can forget the
    /// file.
    private func dropStaleName(_ place: NamePlace) {
        let parents =
            place.parent == root
            ? [fuse_ino_t(FUSE_ROOT_ID)] : nodes.withLock { $0.knownNumbers(of: place.parent) }
        // The kernel may have given the name to a new file, whose bind mounts a drop would detach.
        if parents.count == 1,
            let found = try? fileSystem.lookupName(place.parent, place.name).attributes,
            cache.names(of: found.inode).contains(place)
                || directories.find(found.inode).map({ NamePlace(parent: $0.parent, name: $0.name) }
                ) == place
        {
            return
        }
        for parent in parents { pages.drop(place.name, in: parent) }
    }

    /// Counts a reply that gives an inode to the kernel, and returns its node number. A listing
    /// passes no `request`. The result is then nil for a file with a pending invalidation, and for
    /// a directory that the kernel knows under another parent.
    func retain(
        _ found: Attributes, at place: DirectoryNodes.Place?,
        for request: FuseRequest?, since mark: ReplyOrder.Mark? = nil
    ) -> fuse_ino_t? {
        guard found.kind == .directory else {
            guard request != nil || order.isCurrent(found.inode) else { return nil }
            let number = found.inode.rawValue
            order.willSendEntry(
                found, named: place.map { NamePlace(parent: inode($0.parent), name: $0.name) },
                invalidates: accessLists.mayBeStale(of: number, found) {
                    cache.isReferenced(found.inode)
                }, since: mark)
            return number
        }
        let entry = nodes.withLock { nodes -> (number: fuse_ino_t, wasKnown: Bool)? in
            var number = nodes.number(of: found.inode, at: place)
            if number == nil, request != nil { number = nodes.number(ofMoved: found.inode) }
            guard let number else { return nil }
            let wasKnown = nodes.contains(number)
            nodes.add(number, at: place)
            if !wasKnown, nodes.hasAlias(found.inode) {
                cache.noteAliases(of: found.inode, exist: true)
            }
            return (number, wasKnown)
        }
        guard let (number, wasKnown) = entry else { return nil }
        if accessLists.mayBeStale(of: number, found, isCounted: { wasKnown }) {
            pages.dropAttributes(of: InodeID(rawValue: number))
        }
        return number
    }

    func forget(_ number: fuse_ino_t, count: UInt64) {
        defer {
            accessLists.didForget(number) {
                nodes.withLock { $0.contains(number) }
                    || cache.isReferenced(inode(number))
            }
        }
        let isDirectory = nodes.withLock { nodes in
            let inode = inode(number)
            let hadAlias = nodes.hasAlias(inode)
            let isDirectory = nodes.forget(number, count: count)
            if hadAlias {
                cache.noteAliases(of: inode, exist: nodes.hasAlias(inode))
            }
            return isDirectory
        }
        if isDirectory { return }
        cache.forget(inode(number), count: count)
        contended.didForget(inode(number))
    }

    /// An entry of a directory whose names the kernel may cache for `ttl`.
    func entry(_ file: Attributes?, ttl: Interval?) -> fuse_entry_param {
        guard let file else { return fuse_entry_param(nil, ttl: ttl) }
        let ttl = ttl != nil && cache.mayCacheName(of: file) ? ttl : nil
        return fuse_entry_param(
            file, ttl: ttl,
            attributeTTL: file.kind == .directory ? nil : cache.attributeTTL(of: file, ttl))
    }

    /// Runs a reply about a node with the time for which the kernel may cache it, if any.
    func withCacheTTL<Value>(_ number: fuse_ino_t, _ reply: (Interval?) -> Value) -> Value {
        let inode = inode(number)
        return nodes.withLock { $0.hasAlias(inode) }
            ? reply(nil) : cache.withCacheTTL(inode, reply)
    }

    /// The stored size for `stat`. Archivers skip a file without blocks, so a file that may have
    /// dirty mapped pages has at least one.
    func storedBytes(of file: Attributes, _ cancellation: Cancellation) -> UInt64 {
        let stored = fileSystem.storedBytes(of: file, cancellation)
        return stored == 0 && file.size > 0 && files.mayBeMapped(file.inode)
            ? 1 : stored
    }

    /// Whether the error means that a directory was removed, and was therefore empty. A directory
    /// of a removed snapshot was not empty: a backup program must get the error.
    func isRemoval(_ error: FileError, of number: fuse_ino_t) -> Bool {
        error == .stale && !inode(number).isHistorical
    }

    /// Runs an operation on the names of a directory. A removed directory is empty, so the error is
    /// ENOENT. If another directory has taken its name, the error is ESTALE, which makes the kernel
    /// repeat the path walk (decision 0004).
    func inDirectory<Value>(
        _ parent: fuse_ino_t, _ cancellation: Cancellation,
        _ body: (InodeID) throws(FileError) -> Value
    ) throws(FileError) -> Value {
        let directory = inode(parent)
        let asked = BootClock.now()
        do throws(FileError) {
            return try body(directory)
        } catch {
            guard isRemoval(error, of: parent) else { throw error }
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
            return try contended.watching(inode(number), body)
        } catch {
            guard isRemoval(error, of: number), var known = directories.find(inode(number)) else {
                throw error
            }
            // The caller may have used a cached name. The kernel repeats the path walk only once.
            if directories.isTrusted(known, asked), races.isFirst(request, known.parent, known.name)
            {
                throw error
            }
            known.attributes.links = 0
            return removed(known.attributes)
        }
    }

    /// The attributes of an inode. A removed directory has its last attributes, with no links.
    func attributes(
        _ number: fuse_ino_t, _ cancellation: Cancellation
    ) throws(FileError) -> Attributes {
        let inode = inode(number)
        do throws(FileError) {
            let found = try contended.watching(inode) { () throws(FileError) in
                try fileSystem.attributes(inode, cancellation)
            }
            directories.note(found)
            return found
        } catch {
            guard isRemoval(error, of: number), var known = directories.find(inode)?.attributes
            else {
                throw error
            }
            known.links = 0
            return known
        }
    }
}
