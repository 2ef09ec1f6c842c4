// The FUSE operations on names and attributes, one function each. The other files of this folder
// implement files, directories and locks; `FuseTable` registers all of them with libfuse.
//
// The kernel checks permissions (default_permissions), except for a squashed root. The mount
// implements locks, lseek and fsyncdir itself. A change in a delegated directory is durable only
// once its journal entry is committed.
//
// Invariants:
//  1. The kernel's node numbers are inode ids or their aliases (`DirectoryNodes`); 1 is the mounted
//     directory. Inode ids are never reused (S8), so an old handle cannot refer to another file.
//  2. The kernel caches attributes and names for one tick (decision 0004), or for the TTL that
//     `KernelCache` grants. It caches pages until an invalidation or an open drops them (K11).

import Base
import CFuse
import Client
import ClientKernel
import ClientSessions
import Glibc
import Platform
import Wire

final class FuseOperations: Sendable {
    /// The size of the largest read or write request.
    static let maxTransfer = 1 << 20

    /// The length of the kernel's clock tick, which is the resolution of its coarse clocks.
    private static let tick: Interval = {
        var resolution = timespec()
        clock_getres(CLOCK_MONOTONIC_COARSE, &resolution)
        return Interval(nanoseconds: Int64(resolution.tv_nsec))
    }()

    let fileSystem: FileSystem
    let cell: CellID
    /// The directory that is mounted.
    let root: InodeID
    let buffers = BufferPool(size: FuseOperations.maxTransfer)
    let pages = KernelPages()
    let directories = KnownDirectories()
    let nodes: RecordedNodes
    let cache: KernelCache
    let files: KernelFiles
    let listings = DirectoryHandles()
    let races = LostRaces()
    let inherited = InheritedHandles()
    let accessLists: CachedAccessLists
    let contended: ContendedNames
    let removals: RemovalTracker
    let options: SystemOptions
    /// The user to whom the key maps this host's root (SquashedRoot.swift).
    let rootAccount: ClientKey.Account?
    var order: ReplyOrder { files.order }

    init(fileSystem: FileSystem, cell: CellID, root: InodeID, options: SystemOptions) {
        self.fileSystem = fileSystem
        self.cell = cell
        self.root = root
        self.options = options
        nodes = RecordedNodes(fileSystem.recovery)
        accessLists = CachedAccessLists(isInherited: fileSystem.recovery?.hasPredecessor ?? false)
        cache = KernelCache(fileSystem)
        files = KernelFiles(fileSystem, pages)
        contended = ContendedNames(cache)
        removals = RemovalTracker(fileSystem)
        rootAccount = fileSystem.ownKey?.rootAccount
    }

    func inode(_ number: fuse_ino_t) -> InodeID {
        number == UInt64(FUSE_ROOT_ID) ? root : DirectoryNodes.inode(of: number)
    }

    /// The bytes of a name. A name that is too long is refused without a request.
    func name(_ name: UnsafePointer<CChar>) throws(FileError) -> [UInt8] {
        let count = strlen(name)
        guard count <= Limits.nameLength else { throw .nameTooLong }
        return Array(UnsafeRawBufferPointer(start: name, count: count))
    }

    func lookup(_ request: FuseRequest, _ parent: fuse_ino_t, _ name: UnsafePointer<CChar>) {
        let found = request.attempt { (cancellation) throws(FileError) -> Entry? in
            do throws(FileError) {
                return try inDirectory(parent, cancellation) { (_) throws(FileError) in
                    try require(.search, on: parent, request, cancellation)
                    return try find(self.name(name), in: parent, request, cancellation)
                }
            } catch {
                guard error == .notFound, !fileSystem.mayNameSnapshots(try self.name(name)) else {
                    throw error
                }
                return nil
            }
        }
        if let found { reply(request, found, in: parent) }
    }

    /// An inode whose reference is counted. Unless `isCurrent`, the kernel fetches the attributes
    /// before it uses them; it does not lock the parent then.
    private typealias Entry = (attributes: Attributes, number: fuse_ino_t, isCurrent: Bool)

    private func find(
        _ name: [UInt8], in parent: fuse_ino_t, _ request: FuseRequest, _ cancellation: Cancellation
    ) throws(FileError) -> Entry {
        let place = NamePlace(parent: inode(parent), name: name)
        while true {
            let mark = order.mark
            let (reply, isCurrent) = try fileSystem.lookupName(place.parent, name, cancellation)
            let found = isCurrent ? reply : directories.newest(reply)
            directories.note(found, place.parent, name)
            let number = retain(found, at: .init(parent, name), for: request, since: mark) ?? 0
            var exists = found.kind == .directory
            defer { if !exists { forget(number, count: 1) } }
            if !exists { exists = try contended.hold(found.inode, named: place, cancellation) }
            if exists { return (found, number, isCurrent) }
        }
    }

    /// Answers with the inode of a new name.
    private func reply(
        _ request: FuseRequest, _ made: Attributes, named name: UnsafePointer<CChar>,
        in parent: fuse_ino_t
    ) {
        let number = retain(made, at: try? .init(parent, self.name(name)), for: request)
        reply(request, (made, number ?? 0, true), in: parent)
    }
    /// Answers with the inode of a name, or with its absence.
    private func reply(_ request: FuseRequest, _ found: Entry?, in parent: fuse_ino_t) {
        withCacheTTL(parent) { ttl in
            guard found != nil || ttl != nil else { return request.fail(.notFound) }
            var entry = entry(found?.attributes, ttl: ttl)
            entry.ino = found?.number ?? 0
            if found?.isCurrent == false { entry.attr_timeout = 0 }
            request.reply(entry: entry)
        }
    }

    private func reply(
        _ request: FuseRequest, _ file: Attributes, stored: UInt64, of number: fuse_ino_t
    ) {
        withCacheTTL(number) {
            request.reply(
                file, stored: stored, ttl: cache.attributeTTL(of: file, $0))
        }
    }

    func getattr(_ request: FuseRequest, _ number: fuse_ino_t) {
        // The client caches these attributes in place of the kernel, and for no longer.
        if let found = fileSystem.attributesAfterChange(of: inode(number), maxAge: Self.tick * 2),
            !found.dependsOnCaller
        {
            directories.note(found)
            return request.reply(found, stored: found.size, ttl: .zero)
        }
        let found = request.attempt { (cancellation) throws(FileError) in
            let known = order.discardedAttributes(of: inode(number), maxAge: Self.tick)
            var found = if let known { known } else { try attributes(number, cancellation) }
            found = try shown(found, to: request, cancellation)
            return (found, storedBytes(of: found, cancellation))
        }
        if let (found, stored) = found {
            order.willSendAttributes(found)
            reply(request, found, stored: stored, of: number)
        }
    }

    func setattr(
        _ request: FuseRequest, _ number: fuse_ino_t, _ wanted: UnsafePointer<stat>, _ set: Int32
    ) {
        func isSet(_ bit: Int32) -> Bool { set & bit != 0 }
        func time(_ bit: Int32, _ now: Int32, _ value: timespec) -> AttributeChanges.Time? {
            isSet(now) ? .now : isSet(bit) ? .at(Timestamp(value)) : nil
        }
        var changes = AttributeChanges()
        if isSet(FUSE_SET_ATTR_MODE) { changes.mode = UInt16(wanted.pointee.st_mode & 0o7777) }
        if isSet(FUSE_SET_ATTR_UID) { changes.user = wanted.pointee.st_uid }
        if isSet(FUSE_SET_ATTR_GID) { changes.group = wanted.pointee.st_gid }
        changes.accessed = time(
            FUSE_SET_ATTR_ATIME, FUSE_SET_ATTR_ATIME_NOW, wanted.pointee.st_atim)
        changes.modified = time(
            FUSE_SET_ATTR_MTIME, FUSE_SET_ATTR_MTIME_NOW, wanted.pointee.st_mtim)
        let size = isSet(FUSE_SET_ATTR_SIZE) ? UInt64(wanted.pointee.st_size) : nil
        let changed = request.attempt { (cancellation) throws(FileError) in
            try require(changes, of: number, request, cancellation)
            let changed = try unlessRemoved(number, request) { () throws(FileError) in
                try fileSystem.setAttributes(inode(number), changes, size: size, cancellation)
            } removed: { last in
                var changed = last
                changed.mode = changes.mode ?? last.mode
                changed.user = changes.user ?? last.user
                changed.group = changes.group ?? last.group
                if case .at(let time)? = changes.accessed { changed.accessed = time }
                if case .at(let time)? = changes.modified { changed.modified = time }
                return changed
            }
            guard size != nil, changes.mode == nil, changed.mode & 0o2000 != 0 else {
                return changed
            }
            try dropPrivileges(request, changed.inode, changed, cancellation)
            return try attributes(number, cancellation)
        }
        if let changed {
            directories.note(changed)
            order.willSendChange(changed)
            reply(request, changed, stored: fileSystem.storedBytes(of: changed), of: number)
        }
    }

    func readlink(_ request: FuseRequest, _ number: fuse_ino_t) {
        let target = request.attempt { (cancellation) throws(FileError) in
            try require(.read, inSnapshot: number, request, cancellation)
            return try contended.watching(inode(number)) { () throws(FileError) in
                try fileSystem.readLink(inode(number), cancellation)
            }
        }
        if let target { request.reply(target: target) }
    }

    func makeNode(
        _ request: FuseRequest, _ parent: fuse_ino_t, _ name: UnsafePointer<CChar>, mode: mode_t,
        device: dev_t
    ) {
        let caller = request.caller
        let made = request.attempt { (cancellation) throws(FileError) in
            guard let kind = FileKind(typeBits: mode) else { throw .invalid }
            return try inDirectory(parent, cancellation) { (directory) throws(FileError) in
                try require(name: name, in: parent, request, cancellation)
                let name = try self.name(name)
                removals.noteCreation(of: name, in: directory, by: request)
                let made = try fileSystem.makeNode(
                    directory, name, kind: kind, mode: UInt16(mode & 0o7777),
                    umask: request.umask, user: caller.user, group: caller.group,
                    device: UInt32(truncatingIfNeeded: device), cancellation)
                directories.note(made, directory, name)
                return made
            }
        }
        if let made { reply(request, made, named: name, in: parent) }
    }

    func symlink(
        _ request: FuseRequest, _ target: UnsafePointer<CChar>, _ parent: fuse_ino_t,
        _ name: UnsafePointer<CChar>
    ) {
        let caller = request.caller
        let made = request.attempt { (cancellation) throws(FileError) in
            try inDirectory(parent, cancellation) { (directory) throws(FileError) in
                try require(name: name, in: parent, request, cancellation)
                removals.noteCreation(of: try self.name(name), in: directory, by: request)
                return try fileSystem.makeSymlink(
                    directory, try self.name(name),
                    target: Array(UnsafeRawBufferPointer(start: target, count: strlen(target))),
                    user: caller.user, group: caller.group, cancellation)
            }
        }
        if let made { reply(request, made, named: name, in: parent) }
    }

    func link(
        _ request: FuseRequest, _ number: fuse_ino_t, _ parent: fuse_ino_t,
        _ name: UnsafePointer<CChar>
    ) {
        let linked = request.attempt { (cancellation) throws(FileError) in
            try inDirectory(parent, cancellation) { (directory) throws(FileError) in
                try require(name: name, in: parent, request, cancellation)
                removals.noteCreation(of: try self.name(name), in: directory, by: request)
                return try contended.watching(inode(number)) { () throws(FileError) in
                    try fileSystem.link(
                        inode(number), directory, try self.name(name), cancellation)
                }
            }
        }
        guard let linked else { return }
        cache.didName(linked)
        reply(request, linked, named: name, in: parent)
    }

    func unlink(_ request: FuseRequest, _ parent: fuse_ino_t, _ name: UnsafePointer<CChar>) {
        request.perform { (cancellation) throws(FileError) in
            try inDirectory(parent, cancellation) { (directory) throws(FileError) in
                try require(name: name, in: parent, request, cancellation)
                let name = try self.name(name)
                try removals.track(name, in: directory, by: request) {
                    (remover) throws(FileError) in
                    try fileSystem.unlink(directory, name, by: remover, cancellation)
                }
            }
        }
    }

    func rmdir(_ request: FuseRequest, _ parent: fuse_ino_t, _ name: UnsafePointer<CChar>) {
        request.perform { (cancellation) throws(FileError) in
            try inDirectory(parent, cancellation) { (directory) throws(FileError) in
                try require(name: name, in: parent, request, cancellation)
                let name = try self.name(name)
                try removals.track(name, in: directory, by: request) {
                    (remover) throws(FileError) in
                    try fileSystem.removeDirectory(directory, name, by: remover, cancellation)
                }
            }
        }
    }

    /// Unknown flags are refused, so that such a request never becomes a plain rename.
    func rename(
        _ request: FuseRequest, _ parent: fuse_ino_t, _ name: UnsafePointer<CChar>,
        _ newParent: fuse_ino_t, _ newName: UnsafePointer<CChar>, flags: UInt32
    ) {
        request.perform { (cancellation) throws(FileError) in
            // `RenameFlags` uses the kernel's bit values.
            guard let bits = UInt8(exactly: flags) else { throw .invalid }
            let flags = RenameFlags(rawValue: bits)
            let owner = flags.contains(.whiteout) ? request.caller : nil
            let whiteout = owner.map { Whiteout(user: $0.user, group: $0.group) }
            try inDirectory(parent, cancellation) { (directory) throws(FileError) in
                try require(name: name, in: parent, request, cancellation)
                try require(name: newName, in: newParent, request, cancellation)
                let (target, newName) = (inode(newParent), try self.name(newName))
                try removals.track(newName, in: target, by: request) {
                    (remover) throws(FileError) in
                    let moved = try fileSystem.rename(
                        directory, try self.name(name), target, newName, flags: flags,
                        whiteout: whiteout, by: remover, cancellation)
                    moved.forEach(cache.didName)
                }
            }
            let old = DirectoryNodes.Place(parent, try self.name(name))
            let new = DirectoryNodes.Place(newParent, try self.name(newName))
            nodes.withLock {
                $0.rename(old, to: new, isExchange: flags.contains(.exchange))
            }
        }
    }

    /// The room that the caller has, so that `df` and Samba show the quotas of users too.
    private func space(at number: fuse_ino_t, _ request: FuseRequest, _ cancellation: Cancellation)
        throws(FileError) -> VolumeSpace
    {
        let inode = inode(number)
        let directory = cache.names(of: inode).first?.parent ?? inode
        if request.caller.user != 0 || rootAccount != nil,
            let found = try? fileSystem.attributes(directory, cancellation),
            found.kind == .directory
        {
            let scope = scope(of: request, below: directory)
            return try fileSystem.space(in: found, for: scope, cancellation)
        }
        return try fileSystem.space(at: inode, cancellation)
    }

    func statfs(_ request: FuseRequest, _ number: fuse_ino_t) {
        let found = request.attempt { (cancellation) throws(FileError) in
            try space(at: number, request, cancellation)
        }
        guard let found else { return }
        let page = UInt(Limits.page)
        let free = UInt(found.free.bytes) / page
        var answer = statvfs()
        answer.f_bsize = page
        answer.f_frsize = page
        answer.f_blocks = UInt(found.total.bytes) / page
        answer.f_bfree = free
        answer.f_bavail = free
        answer.f_files = UInt(found.total.files)
        answer.f_ffree = UInt(found.free.files)
        answer.f_favail = UInt(found.free.files)
        answer.f_namemax = UInt(Limits.nameLength)
        fuse_reply_statfs(request.raw, &answer)
    }
}

// Extended attributes.
extension FuseOperations {
    private func check(_ name: UnsafePointer<CChar>) throws(FileError) -> [UInt8] {
        let count = strlen(name)
        guard count <= Limits.attributeName else { throw .range }
        return Array(UnsafeRawBufferPointer(start: name, count: count))
    }

    /// The kernel leaves all permission checks for the namespace `system` to the file system, and a
    /// mount enforces only the POSIX ACLs. Root may read and remove what earlier releases stored.
    private func isUnenforced(_ name: UnsafePointer<CChar>) -> Bool {
        strncmp(name, "system.", 7) == 0 && !isAccessList(name)
    }
    private func isPrivileged(_ request: FuseRequest) -> Bool {
        request.caller.user == 0 && rootAccount == nil
    }

    func getxattr(
        _ request: FuseRequest, _ number: fuse_ino_t, _ name: UnsafePointer<CChar>, _ room: Int
    ) {
        let value = request.attempt { (cancellation) throws(FileError) in
            if isUnenforced(name), !isPrivileged(request) { throw .notSupported }
            if strcmp(name, "security.capability") == 0 {
                let found = try contended.watching(inode(number)) { () throws(FileError) in
                    try fileSystem.capability(inode(number), cancellation)
                }
                guard let found else { throw .noAttribute }
                return found
            }
            if strcmp(name, MountFacts.attribute) == 0 { return facts(for: request) }
            if let total = TotalsAttribute(name) {
                return try self.value(of: total, number, request, cancellation)
            }
            if strncmp(name, "user.", 5) == 0 {
                try require(.read, inSnapshot: number, request, cancellation)
            }
            if isAccessList(name), hasNoAccessList(number) {
                throw .noAttribute
            }
            do throws(FileError) {
                return try contended.watching(inode(number)) { () throws(FileError) in
                    try fileSystem.extendedAttribute(
                        inode(number), try check(name), cancellation)
                }
            } catch {
                // A removed directory keeps its last attributes, without extended ones.
                if isRemoval(error, of: number), directories.find(inode(number)) != nil {
                    throw .noAttribute
                }
                // `ls -l` requests the SELinux label of each file until it gets EOPNOTSUPP.
                let isUnsupported = strcmp(name, "security.selinux") == 0 || isUnenforced(name)
                throw isUnsupported && error == .noAttribute ? .notSupported : error
            }
        }
        guard let value else { return }
        if isAccessList(name) { accessLists.willSendList(of: number) }
        request.reply(extended: value, room: room)
    }

    private func isAccessList(_ name: UnsafePointer<CChar>) -> Bool {
        strcmp(name, "system.posix_acl_access") == 0
            || strcmp(name, "system.posix_acl_default") == 0
    }
    /// Answers from recent attributes. The kernel requests the ACL of each directory in a path,
    /// right after its lookup.
    private func hasNoAccessList(_ number: fuse_ino_t) -> Bool {
        directories.findNews(of: inode(number))?.flags.contains(.accessList) == false
    }

    func listxattr(_ request: FuseRequest, _ number: fuse_ino_t, _ room: Int) {
        let isPrivileged = isPrivileged(request)
        let names = request.attempt { (cancellation) throws(FileError) in
            let names = try unlessRemoved(number, request) { () throws(FileError) in
                try fileSystem.extendedAttributes(inode(number), cancellation)
            } removed: { _ in
                []
            }
            // Trusted attributes are hidden from unprivileged users; see xattr(7).
            return names.filter { name in
                let text = (name + [0]).map(CChar.init(truncatingIfNeeded:))
                return isPrivileged || !name.starts(with: "trusted.".utf8) && !isUnenforced(text)
            }
        }
        if let names { request.reply(extended: names.flatMap { $0 + [0] }, room: room) }
    }

    func setxattr(
        _ request: FuseRequest, _ number: fuse_ino_t, _ name: UnsafePointer<CChar>,
        _ value: UnsafeRawBufferPointer, _ flags: Int32
    ) {
        request.perform { (cancellation) throws(FileError) in
            let clearing = NewerCapabilities.clearsSetGroup
            guard flags & ~(MARTLET_XATTR_CREATE | MARTLET_XATTR_REPLACE | clearing) == 0 else {
                throw .invalid
            }
            if isUnenforced(name) || isAccessList(name) && !options.hasAccessLists {
                throw .notSupported
            }
            if TotalsAttribute(name) != nil || strcmp(name, MountFacts.attribute) == 0 {
                throw .notPermitted
            }
            var wanted: ExtendedFlags = []
            if flags & MARTLET_XATTR_CREATE != 0 { wanted.insert(.create) }
            if flags & MARTLET_XATTR_REPLACE != 0 { wanted.insert(.replace) }
            if isAccessList(name) { try requireOwner(of: number, request, cancellation) }
            try require(.write, on: number, request, cancellation)
            let isStored = try unlessRemoved(number, request) { () throws(FileError) in
                try fileSystem.setExtendedAttribute(
                    inode(number), try check(name), Array(value), flags: wanted, cancellation)
                return true
            } removed: { _ in
                false
            }
            guard isStored, isAccessList(name) else { return }
            let file = try attributes(number, cancellation)
            // A default ACL does not change the mode.
            guard strcmp(name, "system.posix_acl_access") == 0 else { return }
            // A caller outside the file's group must not keep set-gid on it.
            let keepsGroup =
                NewerCapabilities.reportsSetGroup
                ? flags & clearing == 0
                : request.caller.user == 0 || request.isMember(of: file.group)
            if file.mode & 0o2000 != 0, !keepsGroup {
                var changes = AttributeChanges()
                changes.mode = file.mode & ~0o2000
                _ = try fileSystem.setAttributes(inode(number), changes, size: nil, cancellation)
            }
        }
    }

    func removexattr(
        _ request: FuseRequest, _ number: fuse_ino_t, _ name: UnsafePointer<CChar>
    ) {
        request.perform { (cancellation) throws(FileError) in
            let isUnchecked = isUnenforced(name) || isAccessList(name) && !options.hasAccessLists
            if isUnchecked, !isPrivileged(request) { throw .notSupported }
            if isAccessList(name) { try requireOwner(of: number, request, cancellation) }
            try require(.write, on: number, request, cancellation)
            try unlessRemoved(number, request) { () throws(FileError) in
                try fileSystem.removeExtendedAttribute(inode(number), try check(name), cancellation)
            } removed: { _ in
            }
            if isAccessList(name) { _ = try attributes(number, cancellation) }
        }
    }
}
