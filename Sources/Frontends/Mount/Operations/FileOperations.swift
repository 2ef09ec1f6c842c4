// The FUSE operations on open files. The kernel's handle is the number of a `KernelHandle`.
//
// Invariants:
//  1. `open` or `create` makes a handle, and it is released once: by `release`, or immediately if
//     the request was aborted before the reply.
//  2. A read replies from a pooled buffer on the same thread. Only the kernel copies the reply.

import Base
import CFuse
import Client
import ClientData
import ClientKernel
import ClientSessions
import Glibc
import Platform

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

extension CallFlags {
    fileprivate init(_ flags: Int32) {
        self = []
        if flags & O_APPEND != 0 { insert(.append) }
        if flags & MARTLET_O_DIRECT != 0 { insert(.direct) }
        if flags & O_DSYNC != 0 { insert(.sync) }
        if flags & MARTLET_O_NOATIME != 0 { insert(.noAccessTime) }
    }
}

extension FuseOperations {
    /// The handle of a request. If its file was lost in a crash, this replies with EIO.
    func handle(of request: FuseRequest, _ info: UnsafePointer<fuse_file_info>) -> KernelHandle? {
        let handle = files[info.pointee.fh]
        if handle == nil { request.fail(.io) }
        return handle
    }

    /// Like `attempt`, for a call that reports the file's earlier errors. An error counts as
    /// reported only after the reply, so that a successor repeats it otherwise (K33).
    private func reporting<Value>(
        _ file: OpenFile?, _ request: FuseRequest,
        _ body: (Cancellation, SyncReport) throws(FileError) -> Value
    ) -> Value? {
        let report = SyncReport()
        let value = request.attempt(.untilKilled) { (cancellation) throws(FileError) in
            try body(cancellation, report)
        }
        fileSystem.confirm(report, of: value == nil ? file : nil)
        return value
    }

    /// For an NFS server, makes a creation or a change of content other than a write durable (K62).
    private func syncForNFS(_ file: OpenFile, _ cancellation: Cancellation) throws(FileError) {
        if CallingProcess.isServingNFS() { try fileSystem.sync(file, cancellation) }
    }

    /// Gives an open file to the kernel's layer, and fills in the reply.
    private func addHandle(
        _ file: OpenFile, isEmptied: Bool, _ info: UnsafeMutablePointer<fuse_file_info>,
        _ request: FuseRequest, _ cancellation: Cancellation
    ) {
        let handle = files.add(
            file, CallFlags(info.pointee.flags), isEmptied: isEmptied,
            mapsDirectHandles: NewerCapabilities.allowsDirectMapping,
            request: ReaderPool.currentRequest, cancellation)
        if file.options.write { inherited.noteOpen(of: handle, by: request.thread) }
        if handle.isDirect { info.pointee.direct_io = 1 }
        if handle.keepsPages { info.pointee.keep_cache = 1 }
        info.pointee.fh = file.number
    }

    func open(
        _ request: FuseRequest, _ number: fuse_ino_t, _ info: UnsafeMutablePointer<fuse_file_info>
    ) {
        let options = OpenOptions(flags: info.pointee.flags)
        let opened: Void? = request.attempt { (cancellation) throws(FileError) in
            let inode = inode(number)
            // FMODE_EXEC: running a program of a snapshot needs no right to read it.
            let runs = inode.isHistorical && info.pointee.flags & 0o40 != 0
            try require(runs ? .search : options.rights, on: number, request, cancellation)
            if options.read, !options.truncate, !CallFlags(info.pointee.flags).contains(.direct) {
                fileSystem.prefetchIfSmall(beforeOpening: inode)
            }
            let (file, attributes) = try contended.watching(inode) { () throws(FileError) in
                try fileSystem.open(inode, options: options, cancellation)
            }
            do throws(FileError) {
                if options.truncate {
                    try dropPrivileges(request, inode, attributes, cancellation)
                    try syncForNFS(file, cancellation)
                }
            } catch {
                fileSystem.release(file)
                throw error
            }
            addHandle(file, isEmptied: options.truncate, info, request, cancellation)
        }
        if opened != nil, !request.reply(open: info) { files.release(info.pointee.fh) }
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
            guard let (file, attributes) = made else { throw .stale }
            do throws(FileError) { try syncForNFS(file, cancellation) } catch {
                fileSystem.release(file)
                throw error
            }
            _ = retain(attributes, at: try? .init(parent, self.name(name)), for: request)
            addHandle(file, isEmptied: attributes.size == 0, info, request, cancellation)
            return attributes
        }
        guard let created else { return }
        let isTaken = withCacheTTL(parent) { request.reply(created: created, ttl: $0, info) }
        if !isTaken { files.release(info.pointee.fh) }
    }

    /// Opens the existing file for a caller that lost the race to create it twice, if the mode
    /// allows that. Returns nil if the file has been removed again.
    private func openFound(
        _ request: FuseRequest, _ directory: InodeID, _ name: [UInt8], _ options: OpenOptions,
        _ cancellation: Cancellation
    ) throws(FileError) -> (OpenFile, Attributes)? {
        try fileSystem.openExisting(directory, name, options: options, cancellation) {
            (found) throws(FileError) in
            guard request.permits(found, options) else { throw .accessDenied }
            try require(options.rights, on: found.inode.rawValue, request, cancellation)
        }
    }

    func read(
        _ request: FuseRequest, _ size: Int, _ offset: off_t, _ info: UnsafePointer<fuse_file_info>
    ) {
        guard let handle = handle(of: request, info) else { return }
        // A read for a mapped page has no lock owner.
        let flags = CallFlags(info.pointee.flags).union(info.pointee.lock_owner == 0 ? .mapped : [])
        buffers.withBuffer { buffer in
            let room = UnsafeMutableRawBufferPointer(rebasing: buffer.prefix(size))
            _ = request.attempt { (cancellation) throws(FileError) in
                try files.read(handle, at: UInt64(offset), into: room, flags, cancellation) {
                    request.reply(bytes: $0)
                }
            }
        }
    }

    func write(
        _ request: FuseRequest, _ bytes: UnsafeRawBufferPointer, _ offset: off_t,
        _ info: UnsafePointer<fuse_file_info>
    ) {
        guard let handle = handle(of: request, info) else { return }
        // A mapped page is written through any open file of the inode, with no flags.
        let flags = info.pointee.writepage != 0 ? .mapped : CallFlags(info.pointee.flags)
        if flags == .mapped { inherited.noteMappedWrite() }
        inherited.noteWrite(through: handle, by: request.thread)
        let taken = reporting(handle.file, request) { (cancellation, report) throws(FileError) in
            try files.write(handle, at: UInt64(offset), bytes, flags, cancellation, report: report)
            {
                () throws(FileError) in
                try dropPrivileges(request, handle.file.inode, nil, cancellation)
            }
        }
        if let taken { request.reply(written: taken) }
    }

    /// Like `attempt`, for another change of content.
    private func change<Value>(
        _ file: OpenFile, _ request: FuseRequest, _ body: (Cancellation) throws(FileError) -> Value
    ) -> Value? {
        if let handle = files[file.number] {
            inherited.noteWrite(through: handle, by: request.thread)
        }
        return reporting(file, request) { (cancellation, _) throws(FileError) in
            let value = try files.changing(file) { () throws(FileError) in try body(cancellation) }
            try syncForNFS(file, cancellation)
            return value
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
            try fileSystem.editor.allocate(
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
            return try fileSystem.editor.copy(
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
            return try files.seek(
                file, from: UInt64(offset),
                toHole: whence == MARTLET_SEEK_HOLE, cancellation)
        }
        if let found { fuse_reply_lseek(request.raw, off_t(found)) }
    }

    func flush(_ request: FuseRequest, _ info: UnsafePointer<fuse_file_info>) {
        guard let handle = handle(of: request, info) else { return }
        let mayHaveWritten = inherited.mayHaveWritten(request.thread, through: handle)
        let done: Void? = reporting(handle.file, request) { (cancellation, _) throws(FileError) in
            try fileSystem.close(
                handle.file, by: info.pointee.lock_owner, mayHaveWritten: mayHaveWritten,
                cancellation)
        }
        if done != nil { request.replyDone() }
    }

    /// Also serves `fdatasync` and `msync`.
    func fsync(_ request: FuseRequest, _ info: UnsafePointer<fuse_file_info>) {
        guard let file = handle(of: request, info)?.file else { return }
        let done: Void? = reporting(file, request) { (cancellation, report) throws(FileError) in
            try fileSystem.sync(file, cancellation, report: report)
        }
        if done != nil { request.replyDone() }
    }

    /// Serves sync(2) and syncfs(2). Only the second one returns an error to its caller, so only
    /// that counts as the report of a loss (K6).
    func syncfs(_ request: FuseRequest) {
        let done: Void? = reporting(nil, request) { (cancellation, report) throws(FileError) in
            do throws(FileError) {
                try fileSystem.syncAllKeepingErrors(cancellation)
            } catch {
                let call = readProcessFile("syscall", of: request.thread)
                guard call?.hasPrefix("\(MARTLET_SYS_SYNCFS) ") == true else { throw error }
                try fileSystem.syncAll(cancellation, report: report)
                throw error
            }
        }
        if done != nil { request.replyDone() }
    }

    /// umount(2) waits for this call, but ignores its result. The end of the mount process reports
    /// any loss.
    func destroy() { try? fileSystem.syncAllKeepingErrors() }

    /// Syncs names and attributes. On the mount's root it syncs everything, because syncfs(2) does
    /// not reach every mount.
    func fsyncdir(_ request: FuseRequest, _ number: fuse_ino_t) {
        let done: Void? = reporting(nil, request) { (cancellation, report) throws(FileError) in
            if number == fuse_ino_t(FUSE_ROOT_ID) {
                try fileSystem.syncAll(cancellation, report: report)
            } else {
                try fileSystem.syncNames(in: inode(number), cancellation, report: report)
            }
        }
        if done != nil { request.replyDone() }
    }

    /// Answers `SyncControl.ioctl`.
    func syncAll(_ request: FuseRequest) {
        let done: Void? = reporting(nil, request) { (cancellation, report) throws(FileError) in
            try fileSystem.syncAll(cancellation, report: report)
        }
        if done != nil { fuse_reply_ioctl(request.raw, 0, nil, 0) }
    }

    func release(_ request: FuseRequest, _ info: UnsafePointer<fuse_file_info>) {
        files.release(info.pointee.fh)
        request.replyDone()
    }
}
