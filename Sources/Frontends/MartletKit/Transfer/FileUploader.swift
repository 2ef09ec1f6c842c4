// The upload of single files. Small ones go in batches that share the flush.
//
//   open, read ─► temporary name ─► flushed ─► read back ─► properties ─► renamed
//
// Invariants:
//  1. The copy has a unique temporary name until it is complete and verified. A failure removes it.
//     Of several uploads to one name, the last to complete wins.
//  2. The source is read to its end, whatever its size was when it was opened. The copy of a file
//     that has changed meanwhile is discarded.
//  3. A file that a full disk has refused is copied once more if the cell has room for it. A chunk
//     with stored data cannot leave its disks (K60), but the new copy gets others.

import Base
import Client
import ClientData
import ClientSessions
import Glibc
import Platform
import Wire

/// The copy of each uploaded file, for its additional hard links.
final class Uploaded: Sendable {
    struct Copy {
        var inode: InodeID
        let place: RemotePlace
    }
    private let copies = Locked<[FileKey: Copy]>([:])
    func set(_ job: UploadJob, _ inode: InodeID) {
        copies.withLock { $0[FileKey(job.status)] = Copy(inode: inode, place: job.place) }
    }
    func copy(of key: FileKey) -> Copy? { copies.withLock { $0[key] } }
}

/// Uploads files. Several threads use it at once.
struct FileUploader: Sendable {
    let caller: CallerContext
    let options: TransferOptions
    let progress: TransferProgress
    let uploaded = Uploaded()
    private var fileSystem: FileSystem { caller.fileSystem }
    /// A write to a mapped page changes no time until the kernel has written that page back.
    private static let writeBackTime = Interval.seconds(60)

    func target(_ inode: InodeID, _ job: UploadJob, handle: OpenFile? = nil) -> CellObject {
        CellObject(inode, job.subject, handle: handle, caller, progress)
    }

    /// The owner with which the copy of a source is created.
    func owner(_ source: Properties?) -> Owner {
        let own = Owner(user: caller.credentials.user, group: caller.credentials.group)
        return source?.owner(for: caller.credentials, instead: own) ?? own
    }

    /// Checks that the caller may give a job's name to a new object.
    func requireChange(_ job: UploadJob) throws(MartletError) {
        if let old = job.place.existing {
            try TargetRules.requireReplacing(old, by: job.kind, job.subject)
            try options.requireOverwriting(
                old, by: Attributes(job.status), as: caller.credentials, job.subject)
        }
        try attempt(job.subject) { () throws(FileError) in
            try caller.requireChange(in: job.directory, of: job.place.existing)
        }
    }

    /// A copy that is written under its temporary name, and still open.
    private struct Staged {
        let job: UploadJob
        let target: CellObject
        let temporary: [UInt8]
        let made: Attributes
        /// Nil if the copy keeps the properties with which it was created.
        let properties: Properties?
        var extents: [ChecksummedRange] = []
        var size: UInt64 = 0
    }

    /// Copies files, pipes or devices unless they are unchanged. The files share their flush.
    func copy(_ jobs: [UploadJob]) {
        progress.copyUntilStable(jobs, name: \.source.name, copyOnce)
    }

    /// Returns the jobs to repeat, mostly because their sources have changed.
    private func copyOnce(_ jobs: [UploadJob], _ buffer: UnsafeMutableRawBufferPointer)
        -> [UploadJob]
    {
        if jobs.count > 1 {
            fileSystem.prefetch(files: jobs.compactMap { kept($0, Attributes($0.status))?.inode })
        }
        var (staged, changed) = ([Staged](), [UploadJob]())
        for job in jobs {
            progress.run(job.source.name) { () throws(MartletError) in
                let source = try job.source.open()
                let properties =
                    job.isStream ? nil : try source.properties().closed(like: job.cover)
                if let properties, try skip(job, source, properties, buffer) { return }
                let copy: Staged
                do throws(MartletError) {
                    copy = try stage(job, source, properties, buffer)
                } catch {
                    guard let again = repetition(of: job, after: error) else { throw error }
                    return changed.append(again)
                }
                guard let properties, hasChanged(source, since: properties.attributes, copy, buffer)
                else { return staged.append(copy) }
                discard(copy)
                progress.discardBytes(copy.size)
                changed.append(job)
            }
        }
        let files = staged.compactMap { try? $0.target.file() }
        let flushed = Result { () throws(FileError) in
            try fileSystem.flushTogether(files, progress.cancellation)
        }
        for (copy, file) in zip(staged, files) where options.verify && copy.job.isSmall {
            let count = min(Int(copy.size), TransferOptions.smallFile)
            if count > 0 { fileSystem.prefetch(file, count: count) }
        }
        for copy in staged {
            do throws(MartletError) {
                try finish(copy, flushed, buffer)
            } catch {
                discard(copy)
                if let again = repetition(of: copy.job, after: error) {
                    progress.discardBytes(copy.size)
                    changed.append(again)
                } else {
                    progress.fail(copy.job.source.name, error)
                }
            }
        }
        return changed
    }

    /// The job that follows a failed one (invariant 3). A stream cannot be read again.
    private func repetition(of job: UploadJob, after error: MartletError) -> UploadJob? {
        guard error.errno == ENOSPC, !job.isStream, !job.wasRefused,
            let space = try? fileSystem.statistics(progress.cancellation),
            space.free > UInt64(clamping: job.status.st_size)
        else { return nil }
        var again = job
        again.wasRefused = true
        return again
    }

    /// The existing target, if it stays when it has the content of the source.
    private func kept(_ job: UploadJob, _ source: Attributes) -> Attributes? {
        guard let old = job.place.existing, !options.lostFiles.contains(old.inode) else {
            return nil
        }
        return options.maySkip(source, old, isTop: job.isTop) ? old : nil
    }

    /// Returns whether the existing target is, or has become, a copy of the source.
    private func skip(
        _ job: UploadJob, _ source: LocalObject, _ properties: Properties,
        _ buffer: UnsafeMutableRawBufferPointer
    ) throws(MartletError) -> Bool {
        guard properties.attributes.kind == .file else {
            throw MartletError(.failed, "\(source.name) was replaced by another kind of object")
        }
        guard let old = kept(job, properties.attributes), caller.owns(old) else { return false }
        let target = target(old.inode, job)
        let isSame =
            options.update
            ? target.isReadable(size: old.size, buffer) : target.hasContent(of: source, buffer)
        target.close()
        guard isSame, try adopt(old, target, properties) else { return false }
        uploaded.set(job, old.inode)
        progress.count(.skipped, bytesSkipped: old.size)
        return true
    }

    private func adopt(_ old: Attributes, _ target: CellObject, _ properties: Properties)
        throws(MartletError) -> Bool
    {
        do throws(MartletError) {
            return try target.adopt(properties, old, progress)
        } catch {
            // Another upload may have replaced the object since the listing.
            if error.status == .notFound { return false }
            throw error
        }
    }

    /// Writes the content under a temporary name. A stream has no `properties`. It takes those of
    /// the file that it replaces, or those of a file that the shell creates.
    private func stage(
        _ job: UploadJob, _ source: LocalObject, _ properties: Properties?,
        _ buffer: UnsafeMutableRawBufferPointer
    ) throws(MartletError) -> Staged {
        let size = properties?.attributes.size ?? 0
        guard size <= Limits.fileSize else {
            throw MartletError(
                .failed, "\(source.name): exceeds the maximum file size (\(Limits.fileSize) bytes)")
        }
        try requireChange(job)
        var properties = properties
        if properties == nil, let old = job.place.existing, old.kind == .file {
            properties = try replaced(old, job)
        }
        let (temporary, owner) = (TemporaryName.next(), owner(properties))
        let (file, made) = try attempt(job.subject) { () throws(FileError) in
            try fileSystem.create(
                job.place.parent, temporary, mode: properties == nil ? 0o666 : 0o600,
                umask: properties == nil ? options.umask : 0, user: owner.user, group: owner.group,
                exclusive: true, options: OpenOptions(read: true, write: true),
                progress.cancellation)
        }
        var copy = Staged(
            job: job, target: target(made.inode, job, handle: file), temporary: temporary,
            made: made, properties: properties)
        var reader = ContentReader(
            file: source.file, name: source.name, size: size, progress: progress)
        do throws(MartletError) {
            copy.extents = try send(&reader, to: file, job, buffer)
        } catch {
            discard(copy)
            if error.errno == ENOSPC { progress.discardBytes(reader.offset) }
            throw error
        }
        copy.size = reader.offset
        return copy
    }

    /// What a stream keeps of the file that it replaces. That needs the permissions of a write, and
    /// carries over only the attributes that the caller can read.
    private func replaced(_ old: Attributes, _ job: UploadJob) throws(MartletError) -> Properties {
        try attempt(job.subject) { () throws(FileError) in try caller.require(.write, on: old) }
        var properties = Properties(attributes: old)
        do throws(MartletError) {
            properties = try target(old.inode, job).properties(old)
        } catch {
            // Another upload has replaced the file since the lookup, so its ACL is unknown.
            guard error.status == .notFound else { throw error }
            if old.flags.contains(.accessList) { properties.attributes.mode &= 0o700 }
        }
        if (try? caller.require(.read, on: old)) == nil {
            properties.extended = properties.extended.filter { !$0.key.starts(with: "user.".utf8) }
        }
        return properties.afterWrite
    }

    /// Whether the source was written while it was read. The times can miss a write that follows
    /// another one closely, so a file that has changed recently is read again. Files in /proc and
    /// /sys do not have the size that they report, and may differ at each read.
    private func hasChanged(
        _ source: LocalObject, since earlier: Attributes, _ copy: Staged,
        _ buffer: UnsafeMutableRawBufferPointer
    ) -> Bool {
        if copy.size == earlier.size, WallClock.now() - earlier.changed < Self.writeBackTime,
            (try? source.has(copy.extents, buffer)) != true
        {
            return true
        }
        return (try? source.attributes())?.hasChanged(since: earlier) ?? true
    }

    /// Verifies a flushed copy and publishes it.
    private func finish(
        _ copy: Staged, _ flushed: Result<Void, FileError>, _ buffer: UnsafeMutableRawBufferPointer
    ) throws(MartletError) {
        let (target, file) = (copy.target, try copy.target.file())
        try attempt(target.name) { () throws(FileError) in
            try flushed.get()
            try fileSystem.flush(file, progress.cancellation)
            guard (copy.extents.last?.end ?? 0) < copy.size else { return }
            _ = try fileSystem.setAttributes(
                target.inode, AttributeChanges(), size: copy.size, progress.cancellation)
        }
        if options.verify { try target.verify(copy.extents, buffer) }
        target.close()
        try publish(copy)
        uploaded.set(copy.job, target.inode)
        progress.count(.file)
    }

    /// A copy that cannot be removed now is removed by a later upload, as an abandoned file.
    private func discard(_ copy: Staged) {
        try? fileSystem.unlink(copy.job.place.parent, copy.temporary)
        copy.target.close()
    }

    /// Gives a copy its properties and its final name.
    private func publish(_ copy: Staged) throws(MartletError) {
        let (target, place) = (copy.target, copy.job.place)
        if let properties = copy.properties {
            try target.apply(properties, over: try target.properties(ofNew: copy.made), progress)
        }
        try attempt(target.name) { () throws(FileError) in
            _ = try fileSystem.rename(
                place.parent, copy.temporary, place.parent, place.name, flags: [],
                progress.cancellation)
        }
    }

    /// Sends the content without its holes.
    private func send(
        _ reader: inout ContentReader, to remote: OpenFile, _ job: UploadJob,
        _ buffer: UnsafeMutableRawBufferPointer
    ) throws(MartletError) -> [ChecksummedRange] {
        var extents: [ChecksummedRange] = []
        while true {
            let count = try reader.next(buffer)
            if count == 0 { return extents }
            let position = reader.offset - UInt64(count)
            let bytes = UnsafeRawBufferPointer(rebasing: buffer[..<count])
            try attempt(job.subject) { () throws(FileError) in
                try fileSystem.write(remote, at: position, bytes, progress.cancellation)
            }
            if position != extents.last?.end { extents.append(ChecksummedRange(at: position)) }
            extents[extents.count - 1].append(bytes)
        }
    }

    /// Recreates a symbolic link, FIFO, socket or device node.
    func copySpecial(_ job: UploadJob) throws(MartletError) {
        let source = try job.source.path.open()
        let properties = try source.properties().closed(like: job.cover)
        let (wanted, place) = (properties.attributes, job.place)
        guard wanted.kind == job.kind else { throw MartletError(errno: ESTALE, source.name) }
        let way = wanted.kind == .symlink ? try source.linkTarget() : nil
        if let old = place.existing, old.kind == wanted.kind, old.device == wanted.device,
            case let target = target(old.inode, job),
            way == nil || (try? target.linkTarget()) == way,
            try adopt(old, target, properties)
        {
            return progress.count(.skipped)
        }
        try requireChange(job)
        let (temporary, owner) = (TemporaryName.next(), owner(properties))
        let made = try attempt(job.subject) { () throws(FileError) in
            if let way {
                return try fileSystem.makeSymlink(
                    place.parent, temporary, target: way, user: owner.user, group: owner.group,
                    progress.cancellation)
            }
            let isDevice = [.characterDevice, .blockDevice].contains(wanted.kind)
            if isDevice, !caller.credentials.isPrivileged { throw .notPermitted }
            return try fileSystem.makeNode(
                place.parent, temporary, kind: wanted.kind, mode: 0o600, user: owner.user,
                group: owner.group, device: wanted.device, progress.cancellation)
        }
        let copy = Staged(
            job: job, target: target(made.inode, job), temporary: temporary, made: made,
            properties: properties)
        do throws(MartletError) {
            try publish(copy)
        } catch {
            discard(copy)
            throw error
        }
        progress.count(.link)
    }
}
