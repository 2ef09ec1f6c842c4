// The upload of single files. Small ones go in batches that share the flush.
//
//   open, read ─► temporary name ─► flushed ─► read back ─► times, mode ─► renamed
//
// Invariants:
//  1. The copy has a unique temporary name until it is complete and verified. A failure removes it.
//     Of several uploads to one name, the last to complete wins.
//  2. The source is read to its end, whatever its size was when it was opened. If it changes during
//     the upload, the copy keeps the old time, so the next upload repeats it.

import Base
import Client
import ClientData
import ClientSessions
import Glibc
import Platform

/// The copy of each uploaded file, for its additional hard links.
final class Uploaded: Sendable {
    struct Copy {
        var inode: InodeID
        let place: RemotePlace
    }
    private let copies = Locked<[FileKey: Copy]>([:])
    func set(_ key: FileKey, _ copy: Copy) { copies.withLock { $0[key] = copy } }
    func copy(of key: FileKey) -> Copy? { copies.withLock { $0[key] } }
}

/// Uploads files. Several threads use it at once.
struct FileUploader: Sendable {
    let caller: CallerContext
    let options: TransferOptions
    let progress: TransferProgress
    private var fileSystem: FileSystem { caller.fileSystem }
    private static let step = 1 << 20

    /// The owner of a copy. Root preserves the local owner; other users own their copies.
    func owner(_ status: stat) -> (user: UInt32, group: UInt32) {
        let credentials = caller.credentials
        return credentials.user == 0
            ? (status.st_uid, status.st_gid) : (credentials.user, credentials.group)
    }

    /// The local attributes that a copy preserves.
    func changes(for status: stat) -> AttributeChanges {
        var changes = AttributeChanges()
        if status.st_mode & S_IFMT != S_IFLNK { changes.mode = UInt16(status.st_mode & 0o7777) }
        (changes.user, changes.group) = owner(status)
        changes.accessed = .at(Timestamp(status.st_atim))
        changes.modified = .at(Timestamp(status.st_mtim))
        return changes
    }

    /// A copy that is written under its temporary name, and still open.
    private struct Staged {
        let job: UploadJob
        let remote: OpenFile
        let temporary: [UInt8]
        let changes: AttributeChanges
        var extents: [ChecksummedRange] = []
        var size: UInt64 = 0
        var hasSourceChanged = false
    }

    /// Copies files, pipes or devices unless they are unchanged. The files share their flush.
    func copy(_ jobs: [UploadJob], recordingIn uploaded: Uploaded) {
        let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: Self.step, alignment: 4_096)
        defer { buffer.deallocate() }
        var staged: [Staged] = []
        for job in jobs where !progress.isStopped {
            do throws(MartletError) {
                if let copy = try stage(job, buffer) {
                    staged.append(copy)
                } else if let existing = job.place.existing {
                    uploaded.set(
                        FileKey(job.status), .init(inode: existing.inode, place: job.place))
                }
            } catch {
                progress.fail(job.source.name, error)
            }
        }
        let flushed = Result { () throws(FileError) in
            try fileSystem.flushTogether(staged.map(\.remote), progress.cancellation)
        }
        if options.verify {
            for copy in staged where copy.job.isSmall && copy.size > 0 {
                fileSystem.prefetch(
                    copy.remote, count: min(Int(copy.size), TransferOptions.smallFile))
            }
        }
        for copy in staged {
            let job = copy.job
            do throws(MartletError) {
                try finish(copy, flushed, buffer)
                uploaded.set(FileKey(job.status), .init(inode: copy.remote.inode, place: job.place))
            } catch {
                progress.fail(job.source.name, error)
            }
        }
    }

    /// Writes the content under a temporary name. Returns nil if the existing copy is up to date.
    private func stage(_ job: UploadJob, _ buffer: UnsafeMutableRawBufferPointer)
        throws(MartletError) -> Staged?
    {
        let (source, place) = (job.source, job.place)
        let file = try source.open()
        defer { close(file) }
        var status = stat()
        guard fstat(file, &status) == 0 else { throw MartletError(errno: errno, source.name) }
        let isFile = status.st_mode & S_IFMT == S_IFREG && source.descriptor == nil
        guard !isFile || UInt64(status.st_size) <= Limits.fileSize else {
            throw MartletError(
                .failed, "\(source.name): exceeds the maximum file size (\(Limits.fileSize) bytes)")
        }
        if let existing = place.existing {
            try Self.check(existing, place.name)
            if isFile, options.skipUnchanged, caller.owns(existing), isSame(existing, status) {
                try skip(existing, status, source.name)
                return nil
            }
        }
        let temporary = TemporaryName.next()
        let (remote, _) = try attempt("cannot upload \(source.name)") { () throws(FileError) in
            try fileSystem.create(
                place.parent, temporary, mode: 0o600, user: caller.credentials.user,
                group: caller.credentials.group, exclusive: true,
                options: OpenOptions(read: true, write: true), progress.cancellation)
        }
        var copy = Staged(
            job: job, remote: remote, temporary: temporary,
            changes: isFile ? changes(for: status) : newFile)
        var reader = ContentReader(
            file: file, name: source.name, size: isFile ? UInt64(status.st_size) : 0,
            progress: progress)
        do throws(MartletError) {
            copy.extents = try send(&reader, to: remote, buffer)
        } catch {
            discard(copy)
            throw error
        }
        copy.size = reader.offset
        copy.hasSourceChanged = isFile && hasChanged(file, since: status)
        return copy
    }

    /// Verifies a flushed copy and publishes it.
    private func finish(
        _ copy: Staged, _ flushed: Result<Void, FileError>, _ buffer: UnsafeMutableRawBufferPointer
    ) throws(MartletError) {
        let (name, remote) = (copy.job.source.name, copy.remote)
        do throws(MartletError) {
            try attempt("cannot upload \(name)") { () throws(FileError) in
                try flushed.get()
                try fileSystem.flush(remote, progress.cancellation)
                guard (copy.extents.last?.end ?? 0) < copy.size else { return }
                _ = try fileSystem.setAttributes(
                    remote.inode, AttributeChanges(), size: copy.size, progress.cancellation)
            }
            if options.verify { try check(copy.extents, name, remote, buffer) }
        } catch {
            discard(copy)
            throw error
        }
        fileSystem.release(remote)
        try attempt("cannot upload \(name)") { () throws(FileError) in
            try publish(remote.inode, copy.temporary, at: copy.job.place, copy.changes)
        }
        progress.count(.file)
        if copy.hasSourceChanged {
            Warnings.report("\(name) changed during the upload; upload it again")
        }
    }

    /// A copy that cannot be removed now is removed by a later upload, as an abandoned file.
    private func discard(_ copy: Staged) {
        try? fileSystem.unlink(copy.job.place.parent, copy.temporary)
        fileSystem.release(copy.remote)
    }

    /// Gives a copy its attributes and its final name. A failure removes the copy.
    private func publish(
        _ inode: InodeID, _ temporary: [UInt8], at place: RemotePlace, _ changes: AttributeChanges
    ) throws(FileError) {
        do throws(FileError) {
            _ = try fileSystem.setAttributes(inode, changes, size: nil, progress.cancellation)
            try fileSystem.rename(
                place.parent, temporary, place.parent, place.name, flags: [], progress.cancellation)
        } catch {
            try? fileSystem.unlink(place.parent, temporary)
            throw error
        }
    }

    /// Refuses to replace a directory or a special file.
    private static func check(
        _ existing: Attributes, _ name: [UInt8]
    ) throws(MartletError) {
        switch existing.kind {
        case .file, .symlink: return
        case .directory: throw MartletError(file: .isDirectory, "\(name.name) in the cell")
        case .fifo, .socket, .characterDevice, .blockDevice:
            throw MartletError(
                .refusedAsUnsafe,
                "\(name.name) in the cell is not a regular file (\(existing.kind)); "
                    + "remove it with `martlet rm` first")
        }
    }

    /// The attributes of a copy whose source is a pipe or a device.
    private var newFile: AttributeChanges {
        var changes = AttributeChanges()
        changes.mode = options.streamMode
        return changes
    }

    private func hasChanged(_ file: Int32, since status: stat) -> Bool {
        var now = stat()
        guard fstat(file, &now) == 0 else { return false }
        return now.st_size != status.st_size || Timestamp(now.st_mtim) != Timestamp(status.st_mtim)
    }

    private func isSame(_ existing: Attributes, _ status: stat) -> Bool {
        existing.kind == .file && existing.size == UInt64(status.st_size)
            && existing.modified == Timestamp(status.st_mtim)
    }

    private func skip(
        _ existing: Attributes, _ status: stat, _ name: String
    ) throws(MartletError) {
        let wanted = changes(for: status)
        if existing.mode != wanted.mode || existing.user != wanted.user
            || existing.group != wanted.group
        {
            _ = try attempt("cannot update the copy of \(name)") { () throws(FileError) in
                try fileSystem.setAttributes(
                    existing.inode, wanted, size: nil, progress.cancellation)
            }
        }
        progress.count(.skipped, bytesSkipped: UInt64(status.st_size))
    }

    /// Sends the content without its holes.
    private func send(
        _ reader: inout ContentReader, to remote: OpenFile, _ buffer: UnsafeMutableRawBufferPointer
    ) throws(MartletError) -> [ChecksummedRange] {
        var extents: [ChecksummedRange] = []
        while true {
            let count = try reader.next(buffer)
            if count == 0 { return extents }
            let position = reader.offset - UInt64(count)
            let bytes = UnsafeRawBufferPointer(rebasing: buffer[..<count])
            try attempt("cannot upload \(reader.name)") { () throws(FileError) in
                try fileSystem.write(remote, at: position, bytes, progress.cancellation)
            }
            if position != extents.last?.end { extents.append(ChecksummedRange(at: position)) }
            extents[extents.count - 1].append(bytes)
        }
    }

    /// Reads the sent ranges back and compares their checksums.
    private func check(
        _ extents: [ChecksummedRange], _ name: String, _ remote: OpenFile,
        _ buffer: UnsafeMutableRawBufferPointer
    ) throws(MartletError) {
        for extent in extents {
            var seen = ChecksummedRange(at: extent.offset)
            while seen.length < extent.length {
                let rest = Int(min(UInt64(buffer.count), extent.length - seen.length))
                let room = UnsafeMutableRawBufferPointer(rebasing: buffer[..<rest])
                let count = try attempt("cannot verify the copy of \(name)") {
                    () throws(FileError) in
                    try fileSystem.read(
                        remote, at: seen.end, into: room, progress.cancellation)
                }
                if count == 0 { break }
                seen.append(UnsafeRawBufferPointer(rebasing: room[..<count]))
            }
            guard seen == extent else {
                throw MartletError(
                    .failed,
                    "\(name): verification failed: the cell returned other data than was written "
                        + "(offset \(extent.offset), \(extent.length) bytes)")
            }
        }
    }

    /// Recreates a symbolic link, FIFO, socket or device node.
    func copySpecial(
        _ local: [UInt8], _ status: stat, to place: RemotePlace
    ) throws(MartletError) {
        let kind = FileKind(typeBits: status.st_mode) ?? .file
        let isSymlink = kind == .symlink
        let target = isSymlink ? LocalFile.target(ofLink: local) : []
        guard let target else { throw MartletError(errno: errno, local.name) }
        let temporary = TemporaryName.next()
        let isPresent = try attempt("cannot upload \(local.name)") { () throws(FileError) in
            if let existing = place.existing, existing.kind == kind,
                isSymlink ? try fileSystem.readLink(existing.inode) == target : true
            {
                return true
            }
            let isDevice = [.characterDevice, .blockDevice].contains(kind)
            if isDevice, !caller.credentials.isPrivileged { throw .notPermitted }
            let owner = owner(status)
            let made =
                isSymlink
                ? try fileSystem.makeSymlink(
                    place.parent, temporary, target: target, user: owner.user, group: owner.group,
                    progress.cancellation)
                : try fileSystem.makeNode(
                    place.parent, temporary, kind: kind,
                    mode: UInt16(status.st_mode & 0o7777), user: owner.user, group: owner.group,
                    device: UInt32(truncatingIfNeeded: status.st_rdev), progress.cancellation)
            try publish(made.inode, temporary, at: place, changes(for: status))
            return false
        }
        progress.count(isPresent ? .skipped : .link)
    }
}
