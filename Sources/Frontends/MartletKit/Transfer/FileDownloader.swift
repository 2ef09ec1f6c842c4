// The download of single files. Small ones go in batches that share the local commit.
//
//   temporary name ─► written, zeros left out ─► read back ─► properties ─► synced ─► renamed
//
// Invariants:
//  1. The copy has a unique temporary name until it is complete and verified. A failure removes it.
//     Of several downloads to one name, the last to complete wins.
//  2. The copy of a source that has changed meanwhile is discarded.

import Base
import Client
import ClientData
import ClientSessions
import Glibc
import Platform

/// An object in the cell and its local destination.
struct DownloadJob: Sendable {
    var attributes: Attributes
    /// For messages.
    var remote: String
    var local: LocalPath
    /// The caller has named the source; the walk of a tree did not find it.
    var isTop = false
    /// The directory of the source, if the directory of the copy admits more users.
    var cover: Properties?

    var isSmall: Bool { attributes.size <= TransferOptions.smallFile }
}

/// Downloads files. Several threads use it at once.
struct FileDownloader: Sendable {
    let caller: CallerContext
    let options: TransferOptions
    let progress: TransferProgress

    func source(_ job: DownloadJob, handle: OpenFile? = nil) -> CellObject {
        CellObject(job.attributes.inode, job.remote, handle: handle, caller, progress)
    }

    func properties(of job: DownloadJob) throws(MartletError) -> Properties {
        try source(job).properties(job.attributes).closed(like: job.cover)
    }

    /// A copy that is written under its temporary name.
    private struct Staged {
        let job: DownloadJob
        let writer: LocalWriter
        let file: LocalObject
        let size: UInt64
    }

    /// Copies files unless the local files are unchanged.
    func copy(_ jobs: [DownloadJob]) {
        progress.copyUntilStable(jobs, name: \.remote, copyOnce)
    }

    /// Returns the jobs whose sources have changed. The files are synced after all are written, so
    /// the local file system can commit them together.
    private func copyOnce(_ jobs: [DownloadJob], _ buffer: UnsafeMutableRawBufferPointer)
        -> [DownloadJob]
    {
        let sources = prefetch(jobs)
        let found = ask(jobs) { (job) throws(MartletError) in try properties(of: job) }
        var staged: [Staged] = []
        var last: (path: LocalPath, directory: LocalObject)?
        for (job, (source, properties)) in zip(jobs, zip(sources, found)) {
            defer { source.close() }
            progress.run(job.remote) { () throws(MartletError) in
                let path = job.local.directory
                let directory =
                    if let last, last.path == path { last.directory } else {
                        try path.openDirectory()
                    }
                last = (path, directory)
                if let copy = try stage(job, source, try properties.get(), in: directory, buffer) {
                    staged.append(copy)
                }
            }
        }
        if staged.count > 1 {
            // This starts the write-back. If it does not, fsync does all the work.
            for copy in staged { _ = posix_fadvise(copy.file.file, 0, 0, POSIX_FADV_DONTNEED) }
        }
        let afterwards = ask(staged.map(\.job)) { (job) throws(MartletError) in
            try changedAttributes(job)
        }
        var changed: [DownloadJob] = []
        for (copy, result) in zip(staged, afterwards) {
            progress.run(copy.job.remote) { () throws(MartletError) in
                if let attributes = try result.get() {
                    progress.discardBytes(copy.size)
                    changed.append(copy.job)
                    changed[changed.count - 1].attributes = attributes
                    return
                }
                try copy.file.check(fsync(copy.file.file))
                try copy.writer.publish()
                progress.count(.file)
            }
        }
        return changed
    }

    /// Starts to fetch the small files of a batch, and returns the sources. A file without cached
    /// metadata must be opened for that.
    private func prefetch(_ jobs: [DownloadJob]) -> [CellObject] {
        guard jobs.count > 1, !options.update else { return jobs.map { source($0) } }
        let (fileSystem, inodes) = (caller.fileSystem, jobs.map(\.attributes.inode))
        let others = inodes.indices.filter { !fileSystem.isCached(file: inodes[$0]) }
        let opened = fileSystem.openTogether(others.map { inodes[$0] }, progress.cancellation)
        var handles = [OpenFile?](repeating: nil, count: jobs.count)
        // The read of a file repeats a failed open, and reports its error.
        for case (let index, .success(let file)) in zip(others, opened) { handles[index] = file }
        fileSystem.prefetch(files: inodes)
        fileSystem.prefetchTogether(handles.compactMap { $0 }, progress.cancellation)
        return zip(jobs, handles).map { source($0, handle: $1) }
    }

    /// Asks one question about each source. Without a lease on their directory, each question is a
    /// request, so they are sent side by side.
    private func ask<Value: Sendable>(
        _ jobs: [DownloadJob],
        _ question: @escaping @Sendable (DownloadJob) throws(MartletError) -> Value
    ) -> [Result<Value, MartletError>] {
        let requests = jobs.count { !caller.fileSystem.isCached(file: $0.attributes.inode) }
        return inParallel(jobs, threads: requests / 4) { job in
            Result { () throws(MartletError) in try question(job) }
        }
    }

    /// The attributes of a source that has changed since its job was made; otherwise nil.
    private func changedAttributes(_ job: DownloadJob) throws(MartletError) -> Attributes? {
        do throws(MartletError) {
            let now = try source(job).attributes()
            return now.hasChanged(since: job.attributes) ? now : nil
        } catch {
            // The source was removed or replaced after it had been read.
            if error.status == .notFound { return nil }
            throw error
        }
    }

    /// Writes the content under a temporary name. Returns nil if the existing copy is up to date.
    private func stage(
        _ job: DownloadJob, _ source: CellObject, _ properties: Properties,
        in directory: LocalObject,
        _ buffer: UnsafeMutableRawBufferPointer
    ) throws(MartletError) -> Staged? {
        if let old = try existing(job, in: directory),
            options.maySkip(job.attributes, old, isTop: job.isTop),
            let target = try? directory.open(
                job.local.name, LocalObject.reading, as: job.local.text),
            let has = try? target.attributes(), has.inode == old.inode,
            options.update || target.hasContent(of: source, buffer),
            try target.adopt(properties, has, progress)
        {
            progress.count(.skipped, bytesSkipped: job.attributes.size)
            return nil
        }
        let writer = LocalWriter(job.local, in: directory)
        let file = try writer.makeFile()
        var endsInHole = false
        let whole = try read(source, buffer) { (bytes, offset) throws(MartletError) in
            try Self.writeSparse(bytes, at: offset, file)
            endsInHole = Self.isZero(bytes, page: (bytes.count - 1) / Limits.page * Limits.page)
        }
        if endsInHole { try file.check(ftruncate(file.file, off_t(whole.length))) }
        if options.verify { try file.verify([whole], buffer) }
        try file.apply(properties, over: try file.properties(), progress)
        return Staged(job: job, writer: writer, file: file, size: whole.length)
    }

    /// The attributes of the object that a job replaces or merges with, if there is one.
    func existing(_ job: DownloadJob, in directory: LocalObject) throws(MartletError) -> Attributes?
    {
        guard let found = directory.status(of: job.local.name).map(Attributes.init) else {
            if errno == ENOENT { return nil }
            throw MartletError(errno: errno, job.local.text)
        }
        try TargetRules.requireReplacing(found, by: job.attributes.kind, job.local.text)
        try options.requireOverwriting(
            found, by: job.attributes, as: directory.credentials, job.local.text)
        return found
    }

    /// Writes a file to a pipe or a device. That cannot be repeated if the source changes.
    func copy(_ job: DownloadJob, to stream: LocalObject) throws(MartletError) {
        let buffer = UnsafeMutableRawBufferPointer.allocate(
            byteCount: TransferOptions.step, alignment: 4_096)
        defer { buffer.deallocate() }
        _ = try read(source(job), buffer) { (bytes, _) throws(MartletError) in
            try LocalStream.write(
                bytes, to: stream.file, stream.name, isStopped: { progress.isStopped })
        }
        guard try changedAttributes(job) == nil else {
            throw MartletError(
                .partlyDone,
                "\(job.remote) changed while it was read, so the output may mix two versions; "
                    + "stop its writer, or copy it from a snapshot")
        }
        progress.count(.file)
    }

    /// Passes the content to `body` in pieces, and returns its checksum.
    private func read(
        _ source: CellObject, _ buffer: UnsafeMutableRawBufferPointer,
        _ body: (UnsafeRawBufferPointer, UInt64) throws(MartletError) -> Void
    ) throws(MartletError) -> ChecksummedRange {
        defer { source.close() }
        var (whole, salvager) = (ChecksummedRange(at: 0), options.salvages ? Salvager(source) : nil)
        defer { if let salvager { progress.setGaps(salvager.gaps) } }
        while true {
            let count: Int
            if let salvaged = try salvager?.read(at: whole.length, into: buffer) {
                count = salvaged
            } else {
                count = try source.read(at: whole.length, into: buffer)
            }
            if count == 0 { return whole }
            let bytes = UnsafeRawBufferPointer(rebasing: buffer[..<count])
            try body(bytes, whole.length)
            whole.append(bytes)
            progress.addBytes(copied: UInt64(count))
        }
    }

    /// Writes only the pages that are not all zeros.
    private static func writeSparse(
        _ bytes: UnsafeRawBufferPointer, at offset: UInt64, _ target: LocalObject
    ) throws(MartletError) {
        var start = 0
        while start < bytes.count {
            let isHole = isZero(bytes, page: start)
            var end = start
            while end < bytes.count, isZero(bytes, page: end) == isHole {
                end = min(bytes.count, end + Limits.page)
            }
            while !isHole, start < end {
                let position = off_t(offset) + off_t(start)
                let count = pwrite(target.file, bytes.baseAddress! + start, end - start, position)
                if count < 0, errno == EINTR { continue }
                guard count > 0 else { throw MartletError(errno: errno, target.name) }
                start += count
            }
            start = end
        }
    }

    private static func isZero(_ bytes: UnsafeRawBufferPointer, page start: Int) -> Bool {
        let count = min(Limits.page, bytes.count - start)
        let page = bytes.baseAddress! + start
        // The first byte is zero, and each byte equals the next one.
        return page.load(as: UInt8.self) == 0
            && (count == 1 || memcmp(page, page + 1, count - 1) == 0)
    }

    /// Recreates a symbolic link, FIFO, socket or device node.
    func copySpecial(_ job: DownloadJob) throws(MartletError) {
        let (source, wanted) = (source(job), job.attributes)
        let properties = try properties(of: job)
        let target = wanted.kind == .symlink ? try source.linkTarget() : nil
        let directory = try job.local.directory.openDirectory()
        if try existing(job, in: directory) != nil,
            let old = try directory.find(job.local.name, as: job.local.text),
            case let has = try old.attributes(), has.kind == wanted.kind,
            has.device == wanted.device, (try? old.linkTarget()) == target,
            try old.adopt(properties, has, progress)
        {
            return progress.count(.skipped)
        }
        let writer = LocalWriter(job.local, in: directory)
        let made = try writer.makeSpecial(like: wanted, target: target)
        try made.apply(properties, over: try made.properties(), progress)
        try writer.publish()
        progress.count(.link)
    }

    /// Creates an additional hard link to a downloaded file.
    func link(_ first: LocalPath, to job: DownloadJob) throws(MartletError) {
        let directory = try job.local.directory.openDirectory()
        _ = try existing(job, in: directory)
        let key = FileKey(try first.open().status())
        if directory.status(of: job.local.name).map(FileKey.init) != key {
            let writer = LocalWriter(job.local, in: directory)
            try writer.makeLink(to: first)
            try writer.publish(isLink: true)
        }
        progress.count(.link, bytesSkipped: job.attributes.size)
    }
}
