// The FUSE operations on open files. The kernel's handle is the number of a `FileHandle`.
//
// Invariants:
//  1. `open` or `create` makes a handle, and it is released once: by `release`, or immediately if
//     the request was aborted before the reply.
//  2. A read replies from a pooled buffer on the same thread. Only the kernel copies the reply.

import Base
import CFuse
import Client
import Glibc
import Platform
import Synchronization

extension FuseRequest {
    /// Whether the mode of a file lets the caller open it.
    fileprivate func permits(_ file: Attributes, _ options: OpenOptions) -> Bool {
        if caller.user == 0 { return true }
        let wanted: UInt16 = (options.read ? 4 : 0) | (options.write ? 2 : 0)
        if caller.user == file.user { return file.mode >> 6 & wanted == wanted }
        // An ACL decides for other users, and the mount leaves ACL checks to the kernel.
        if file.flags.contains(.accessList) { return false }
        return (isMember(of: file.group) ? file.mode >> 3 : file.mode) & wanted == wanted
    }
}

extension OpenOptions {
    fileprivate init(flags: Int32) {
        let access = flags & O_ACCMODE
        self.init(
            read: access != O_WRONLY, write: access != O_RDONLY, append: flags & O_APPEND != 0,
            truncate: flags & O_TRUNC != 0)
    }
}

extension FuseOperations {
    var keeper: PageKeeper { fileSystem.kernelCache.keeper }

    /// The handle of a request. If its file was lost in a crash, this replies with EIO.
    func handle(of request: FuseRequest, _ info: UnsafePointer<fuse_file_info>) -> FileHandle? {
        let handle = files[info.pointee.fh]
        if handle == nil { request.fail(.io) }
        return handle
    }

    /// Like `attempt`, for a call that reports the file's earlier errors. An error counts as
    /// reported only after the reply, so that a successor repeats it otherwise (K33).
    private func reporting<Value>(
        _ file: OpenFile, _ request: FuseRequest, _ body: (Cancellation) throws(FileError) -> Value
    ) -> Value? {
        let value = request.attempt(.untilKilled, body)
        if value == nil { fileSystem.confirmReports(of: file) }
        return value
    }

    /// Creates the kernel's handle. The kernel caches appended bytes at the file size that it
    /// knows, which may be stale. An append-only handle therefore uses direct I/O; it cannot be
    /// mapped anyway. So does a read-only handle of a file that another client is resizing (K26).
    private func makeHandle(
        _ file: OpenFile, _ options: OpenOptions, _ info: UnsafeMutablePointer<fuse_file_info>
    ) {
        let isExclusive = fileSystem.kernelCache.isExclusive(file)
        let isDirect =
            options.write
            ? options.append && !options.read
            : !isExclusive && NewerCapabilities.allowsDirectMapping && order.hasUnstableSize(file)
        if isDirect { info.pointee.direct_io = 1 }
        let pages = keeper.decide(file)
        if pages.keepsPages { info.pointee.keep_cache = 1 }
        if options.read, info.pointee.flags & MARTLET_O_DIRECT == 0 {
            if isDirect || !pages.isWarm {
                fileSystem.prefetchIfSmall(file)
            } else if !options.write || !isExclusive, info.pointee.flags & MARTLET_O_NOATIME == 0 {
                // Reads from the page cache do not reach the mount, so record the access now.
                fileSystem.noteAccess(file)
            }
            if !options.write { fileSystem.readAhead(after: file, isCached: pages.isWarm) }
        }
        fileSystem.keep(file, isDirect: isDirect, request: ReaderPool.currentRequest)
        files.add(FileHandle(file: file, isDirect: isDirect, pages: pages))
        info.pointee.fh = file.number
    }

    func open(
        _ request: FuseRequest, _ number: fuse_ino_t, _ info: UnsafeMutablePointer<fuse_file_info>
    ) {
        let options = OpenOptions(flags: info.pointee.flags)
        let opened = request.attempt { (cancellation) throws(FileError) in
            try require(options.rights, on: number, request, cancellation)
            let inode = inode(number)
            let (file, attributes) = try contended.watching(inode) { () throws(FileError) in
                try fileSystem.open(inode, options: options, cancellation)
            }
            keeper.confirm(file, cancellation)
            guard options.truncate else { return file }
            do throws(FileError) {
                try dropPrivileges(request, inode, attributes, cancellation)
            } catch {
                fileSystem.release(file)
                throw error
            }
            return file
        }
        guard let opened else { return }
        order.willOpen(opened, isEmptied: options.truncate)
        makeHandle(opened, options, info)
        if !request.reply(open: info) { releaseHandle(info) }
    }

    func create(
        _ request: FuseRequest, _ parent: fuse_ino_t, _ name: UnsafePointer<CChar>, _ mode: mode_t,
        _ info: UnsafeMutablePointer<fuse_file_info>
    ) {
        let options = OpenOptions(flags: info.pointee.flags)
        let exclusive = info.pointee.flags & O_EXCL != 0
        let caller = request.caller
        let created = request.attempt { (cancellation) throws(FileError) in
            let made = try inDirectory(parent, cancellation) {
                (directory) throws(FileError) -> (OpenFile, Attributes)? in
                try require([.write, .search], on: parent, request, cancellation)
                // An O_TMPFILE request has the name "/".
                let name = strcmp(name, "/") == 0 ? [] : try self.name(name)
                removals.noteCreation(of: name, in: directory, by: request)
                while true {
                    do throws(FileError) {
                        return try fileSystem.create(
                            directory, name, mode: UInt16(mode & 0o7777), umask: request.umask,
                            user: caller.user, group: caller.group, exclusive: true,
                            options: options, cancellation)
                    } catch {
                        guard error == .exists, !exclusive else { throw error }
                    }
                    // Another client created the file after the kernel's lookup. ESTALE makes the
                    // kernel repeat the lookup and check permissions, but only once.
                    if races.isFirst(request, directory, name) {
                        contended.mark(NamePlace(parent: directory, name: name))
                        return nil
                    }
                    let found = try openFound(request, directory, name, options, cancellation)
                    if let found { return found }
                }
            }
            guard let made else { throw .stale }
            keeper.confirm(made.0, cancellation)
            return made
        }
        guard let (file, attributes) = created else { return }
        _ = retain(attributes, at: try? .init(parent, self.name(name)), for: request)
        order.willOpen(file, isEmptied: attributes.size == 0)
        makeHandle(file, options, info)
        let isTaken = withCacheTTL(parent) {
            request.reply(created: attributes, ttl: $0, info)
        }
        if !isTaken {
            releaseHandle(info)
        }
    }

    /// Opens the existing file for a caller that lost the race to create it twice, if the mode
    /// allows that. Returns nil if the file has been removed again.
    private func openFound(
        _ request: FuseRequest, _ directory: InodeID, _ name: [UInt8], _ options: OpenOptions,
        _ cancellation: Cancellation
    ) throws(FileError) -> (OpenFile, Attributes)? {
        do throws(FileError) {
            let found = try fileSystem.lookup(directory, name, cancellation)
            if found.kind == .directory { throw FileError.isDirectory }
            guard found.kind == .file else { throw FileError.exists }
            guard request.permits(found, options) else { throw FileError.accessDenied }
            try require(options.rights, on: found.inode.rawValue, request, cancellation)
            return try fileSystem.open(found.inode, options: options, cancellation)
        } catch {
            guard error == .notFound || error == .stale else { throw error }
            return nil
        }
    }

    func read(
        _ request: FuseRequest, _ size: Int, _ offset: off_t, _ info: UnsafePointer<fuse_file_info>
    ) {
        guard let handle = handle(of: request, info) else { return }
        let file = handle.file
        keeper.didUse(file, handle.pages)
        let wantsDirect = info.pointee.flags & MARTLET_O_DIRECT != 0
        // A read for a mapped page has no lock owner.
        let isDirect = handle.isDirect && info.pointee.lock_owner != 0
        let isCached = !wantsDirect && !isDirect
        let range = UInt64(offset)..<UInt64(offset) + UInt64(size)
        var count: Int?
        buffers.withBuffer { buffer in
            let room = UnsafeMutableRawBufferPointer(rebasing: buffer.prefix(size))
            count = request.attempt { (cancellation) throws(FileError) in
                if isDirect {
                    try fileSystem.refreshSize(of: file, ifBelow: range.upperBound, cancellation)
                }
                let count = try fileSystem.read(
                    file, at: range.lowerBound, into: room, isDirect: wantsDirect,
                    fillsPages: isCached, cancellation)
                func reply() {
                    request.reply(bytes: UnsafeRawBufferPointer(rebasing: room[..<count]))
                }
                if !isCached {
                    reply()
                } else if !order.sendRead(range, count: count, of: file, reply) {
                    throw .interrupted
                }
                return count
            }
        }
        guard let count else { return }
        if info.pointee.flags & MARTLET_O_NOATIME == 0 { fileSystem.noteAccess(file) }
        guard isCached else { return }
        fileSystem.kernelCache.prefill(of: file, around: UInt64(offset), count: count) {
            pages.fill(file.inode, at: $0, $1)
        }
    }

    func write(
        _ request: FuseRequest, _ bytes: UnsafeRawBufferPointer, _ offset: off_t,
        _ info: UnsafePointer<fuse_file_info>
    ) {
        guard let handle = handle(of: request, info) else { return }
        // A mapped page is written through any open file of the inode, with no flags.
        let isMapped = info.pointee.writepage != 0
        let flags = isMapped ? 0 : info.pointee.flags
        let appends = flags & O_APPEND != 0
        if !isMapped { keeper.didUse(handle.file, handle.pages) }
        let taken = change(handle.file, request, isMapped: isMapped) {
            (cancellation) throws(FileError) in
            if handle.isDirect { try fileSystem.dropCapability(handle.file.inode, cancellation) }
            try dropPrivileges(request, handle.file.inode, nil, cancellation)
            if !handle.isDirect { fileSystem.kernelCache.markCached(handle.file) }
            let (count, start) = try fileSystem.writeSome(
                handle.file, at: UInt64(offset), bytes, appends: appends, isMapped: isMapped,
                cancellation)
            if handle.isDirect {
                // With direct I/O, the kernel neither syncs nor invalidates the pages of readers.
                if flags & O_DSYNC != 0 { try fileSystem.sync(handle.file, cancellation) }
                if fileSystem.kernelCache.isCached(handle.file) {
                    pages.drop(handle.file.inode, from: min(start, UInt64(offset)))
                }
            } else if start != UInt64(offset) {
                fileSystem.kernelCache.invalidate(handle.file)
            }
            // A cached read that overlaps with a direct write can leave the old bytes in a page.
            if count < bytes.count || flags & MARTLET_O_DIRECT != 0 {
                keeper.markDiverged(handle.file)
            }
            return count
        }
        if let taken { request.reply(written: taken) }
    }

    /// Like `attempt`, for a change of content. After a failure, the kernel's pages may have a
    /// part of the change that the file lacks, or the reverse.
    private func change<Value>(
        _ file: OpenFile, _ request: FuseRequest, isMapped: Bool = false,
        _ body: (Cancellation) throws(FileError) -> Value
    ) -> Value? {
        reporting(file, request) { (cancellation) throws(FileError) in
            do throws(FileError) {
                return try body(cancellation)
            } catch {
                keeper.markDiverged(file)
                fileSystem.kernelCache.invalidate(file)
                if isMapped { fileSystem.recordLostPage(of: file, error) }
                throw error
            }
        }
    }

    /// Clears set-uid and set-gid. The kernel misses two cases: append-only handles, and set-gid
    /// without group execute permission.
    func dropPrivileges(
        _ request: FuseRequest, _ inode: InodeID, _ known: Attributes?, _ cancellation: Cancellation
    ) throws(FileError) {
        guard request.statedUser != 0 else { return }
        let isChanged = try fileSystem.dropPrivileges(
            inode, known, cancellation, isPrivileged: { request.caller.user == 0 },
            isMember: request.isMember(of:))
        if isChanged { pages.dropAttributes(of: inode) }
    }

    /// The kernel has checked the write permission and the range. It also drops the cached pages of
    /// a zeroed range, and refuses the other modes.
    func fallocate(
        _ request: FuseRequest, _ mode: Int32, _ offset: off_t, _ length: off_t,
        _ info: UnsafePointer<fuse_file_info>
    ) {
        guard let file = handle(of: request, info)?.file else { return }
        let known =
            MARTLET_FALLOC_KEEP_SIZE | MARTLET_FALLOC_PUNCH_HOLE | MARTLET_FALLOC_ZERO_RANGE
        let done: Void? = change(file, request) {
            (cancellation) throws(FileError) in
            guard mode & ~known == 0 else { throw .notSupported }
            guard offset >= 0, length > 0 else { throw .invalid }
            let (end, isOver) = UInt64(offset).addingReportingOverflow(UInt64(length))
            guard !isOver, end <= Limits.fileSize else { throw .tooLarge }
            try dropPrivileges(request, file.inode, nil, cancellation)
            try fileSystem.allocate(
                file, UInt64(offset)..<end,
                isZeroed: mode & (MARTLET_FALLOC_PUNCH_HOLE | MARTLET_FALLOC_ZERO_RANGE) != 0,
                keepsSize: mode & MARTLET_FALLOC_KEEP_SIZE != 0, cancellation)
        }
        if done != nil { request.replyDone() }
    }

    func copy(
        _ request: FuseRequest, _ source: UnsafePointer<fuse_file_info>, _ offset: off_t,
        _ target: UnsafePointer<fuse_file_info>, _ start: off_t, _ count: Int, _ flags: Int32
    ) {
        guard let source = handle(of: request, source)?.file,
            let target = handle(of: request, target)?.file
        else { return }
        let copied = change(target, request) { (cancellation) throws(FileError) in
            guard flags == 0, offset >= 0, start >= 0 else { throw .invalid }
            try dropPrivileges(request, target.inode, nil, cancellation)
            return try fileSystem.copy(
                source, from: UInt64(offset), to: target, at: UInt64(start),
                count: UInt64(count), cancellation)
        }
        if let copied { request.reply(written: Int(copied)) }
    }

    /// Handles SEEK_DATA and SEEK_HOLE. The kernel handles the other values of `whence`.
    func seek(
        _ request: FuseRequest, _ offset: off_t, _ whence: Int32,
        _ info: UnsafePointer<fuse_file_info>
    ) {
        guard let file = handle(of: request, info)?.file else { return }
        let found = request.attempt { (cancellation) throws(FileError) in
            guard offset >= 0 else { throw .noSuchOffset }
            guard [MARTLET_SEEK_DATA, MARTLET_SEEK_HOLE].contains(whence) else { throw .invalid }
            return try seek(
                file, from: UInt64(offset),
                toHole: whence == MARTLET_SEEK_HOLE, cancellation)
        }
        if let found { fuse_reply_lseek(request.raw, off_t(found)) }
    }

    /// `fuse_lseek` does not write dirty mapped pages first. A range is therefore reported as a
    /// hole only after the kernel has dropped its pages there.
    private func seek(
        _ file: OpenFile, from offset: UInt64, toHole: Bool, _ cancellation: Cancellation
    ) throws(FileError) -> UInt64 {
        func search(from start: UInt64) -> Result<UInt64, FileError> {
            Result { () throws(FileError) in
                try fileSystem.seek(file, from: start, toHole: toHole, cancellation)
            }
        }
        var found = search(from: offset)
        guard fileSystem.kernelCache.mayBeMapped(file.inode) else { return try found.get() }
        while toHole, case .success(let hole) = found {
            pages.drop(file.inode, from: hole, count: UInt64(Limits.block))
            let next = search(from: hole)
            if next == found || next == .failure(.noSuchOffset) { return hole }
            found = next
        }
        switch found {
        case .success(let data) where data > offset:
            pages.drop(file.inode, from: offset, count: data - offset)
        case .failure(.noSuchOffset) where !toHole: pages.drop(file.inode, from: offset)
        default: return try found.get()
        }
        return try search(from: offset).get()
    }

    func flush(_ request: FuseRequest, _ info: UnsafePointer<fuse_file_info>) {
        guard let file = handle(of: request, info)?.file else { return }
        let done: Void? = reporting(file, request) { (cancellation) throws(FileError) in
            try fileSystem.close(file, by: info.pointee.lock_owner, cancellation)
        }
        if done != nil { request.replyDone() }
    }

    /// Also serves `fdatasync` and `msync`.
    func fsync(_ request: FuseRequest, _ info: UnsafePointer<fuse_file_info>) {
        guard let file = handle(of: request, info)?.file else { return }
        let report = SyncReport()
        let done: Void? = reporting(file, request) { (cancellation) throws(FileError) in
            try fileSystem.sync(file, cancellation, report: report)
        }
        if done != nil { request.replyDone() }
        fileSystem.confirm(report)
    }

    /// Syncs names and attributes. On the mount's root it syncs everything, because sync(2) does
    /// not reach a FUSE file system.
    func fsyncdir(_ request: FuseRequest, _ number: fuse_ino_t) {
        let report = SyncReport()
        let done: Void? = request.attempt { (cancellation) throws(FileError) in
            if number == fuse_ino_t(FUSE_ROOT_ID) {
                try fileSystem.syncAll(cancellation, report: report)
            } else {
                try fileSystem.syncNames(in: inode(number), cancellation, report: report)
            }
        }
        if done != nil { request.replyDone() }
        fileSystem.confirm(report)
    }

    private func releaseHandle(_ info: UnsafePointer<fuse_file_info>) {
        guard let file = files.remove(info.pointee.fh)?.file else { return }
        order.didClose(file)
        fileSystem.release(file)
    }

    func release(_ request: FuseRequest, _ info: UnsafePointer<fuse_file_info>) {
        releaseHandle(info)
        request.replyDone()
    }
}
