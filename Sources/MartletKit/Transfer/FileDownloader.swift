// The download of single files. Small ones go in batches that share the local commit.
//
//   temporary name ─► written, zeros left out ─► read back ─► times, mode ─► synced ─► renamed
//
// Invariant: the copy has a unique temporary name until it is complete and verified. A failure
// removes it. Of several downloads to one name, the last to complete wins.

import Base
import Client
import ClientSessions
import Glibc
import Platform

/// An object in the cell and its local destination.
struct DownloadJob: Sendable {
    var attributes: Attributes
    /// For messages.
    var remote: String
    var local: [UInt8]
    /// Set if the destination is an open descriptor.
    var descriptor: Int32?
    /// The caller named this destination; the walk of a tree did not find it.
    var isNamed = false

    /// A named destination may be a pipe, or a file that is locked while it is overwritten.
    var isSmall: Bool { !isNamed && attributes.size <= TransferOptions.smallFile }
}

/// Downloads files. Several threads use it at once.
struct FileDownloader: Sendable {
    let caller: CallerContext
    let options: TransferOptions
    let progress: TransferProgress
    private var fileSystem: FileSystem { caller.fileSystem }
    private static let step = 1 << 20

    /// Copies files unless the local files are unchanged. They are synced after all are written, so
    /// the local file system can commit them together.
    func copy(_ jobs: [DownloadJob]) {
        var written: [(job: DownloadJob, writer: LocalFileWriter)] = []
        if jobs.count > 1, !progress.isStopped {
            fileSystem.prefetch(files: jobs.filter(needsContent).map(\.attributes.inode))
        }
        for job in jobs where !progress.isStopped {
            do throws(MartletError) {
                if let writer = try write(job) { written.append((job, writer)) }
            } catch {
                progress.fail(job.remote, error)
            }
        }
        if written.count > 1 { for (_, writer) in written { writer.startWriteBack() } }
        for (job, writer) in written where !progress.isStopped {
            do throws(MartletError) {
                try writer.finish()
                progress.count(.file)
            } catch {
                progress.fail(job.remote, error)
            }
        }
    }

    /// Returns the complete local file, unless nothing is left to do for the job.
    private func write(_ job: DownloadJob) throws(MartletError) -> LocalFileWriter? {
        let target: LocalTarget
        if let descriptor = job.descriptor {
            target = .stream(descriptor)
        } else {
            target = try LocalTarget(job.local, isNamed: job.isNamed, progress)
        }
        switch target {
        case .stream(let file):
            defer { close(file) }
            try read(job) { (bytes, _) throws(MartletError) in
                try LocalStream.write(
                    bytes, to: file, job.local.name, isStopped: { progress.isStopped })
            }
            progress.count(.file)
            return nil
        case .file(let path, let current):
            if options.skipUnchanged, let current, isSame(current, job.attributes) {
                setAttributes(of: path, job.attributes)
                progress.count(.skipped, bytesSkipped: job.attributes.size)
                return nil
            }
            let writer = try LocalFileWriter.open(
                path, replacing: current, isNamed: job.isNamed, progress)
            let (whole, fresh) = try read(job) { (bytes, offset) throws(MartletError) in
                try Self.writeSparse(bytes, at: offset, writer.file, path)
            }
            guard ftruncate(writer.file, off_t(whole.length)) == 0 else {
                throw MartletError(errno: errno, path.name)
            }
            if options.verify { try Self.check(whole, writer.file, path) }
            setAttributes(of: writer.place, fresh)
            return writer
        }
    }

    private func needsContent(_ job: DownloadJob) -> Bool {
        guard options.skipUnchanged, let current = LocalFile.status(job.local, followLast: false)
        else { return true }
        return !isSame(current, job.attributes)
    }

    private func isSame(_ current: stat, _ attributes: Attributes) -> Bool {
        current.st_mode & S_IFMT == S_IFREG && UInt64(current.st_size) == attributes.size
            && Timestamp(current.st_mtim) == attributes.modified
    }

    /// Passes the content to `body` in pieces. Returns its checksum and the attributes at open.
    @discardableResult
    private func read(
        _ job: DownloadJob, _ body: (UnsafeRawBufferPointer, UInt64) throws(MartletError) -> Void
    ) throws(MartletError) -> (ChecksummedRange, Attributes) {
        let (source, fresh) = try attempt(job.remote) { () throws(FileError) in
            try fileSystem.open(
                job.attributes.inode, options: OpenOptions(read: true), progress.cancellation)
        }
        defer { fileSystem.release(source) }
        let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: Self.step, alignment: 4_096)
        defer { buffer.deallocate() }
        var whole = ChecksummedRange(at: 0)
        while true {
            let count = try attempt(job.remote) { () throws(FileError) in
                try fileSystem.read(source, at: whole.length, into: buffer, progress.cancellation)
            }
            if count == 0 { return (whole, fresh) }
            let bytes = UnsafeRawBufferPointer(rebasing: buffer[..<count])
            try body(bytes, whole.length)
            whole.append(bytes)
            progress.addBytes(copied: UInt64(count))
        }
    }

    /// Writes only the pages that are not all zeros.
    private static func writeSparse(
        _ bytes: UnsafeRawBufferPointer, at offset: UInt64, _ file: Int32, _ local: [UInt8]
    ) throws(MartletError) {
        var start = 0
        while start < bytes.count {
            let isHole = isZero(bytes, page: start)
            var end = start
            while end < bytes.count, isZero(bytes, page: end) == isHole {
                end = min(bytes.count, end + Limits.page)
            }
            while !isHole, start < end {
                let count = pwrite(
                    file, bytes.baseAddress! + start, end - start, off_t(offset) + off_t(start))
                if count < 0, errno == EINTR { continue }
                guard count > 0 else { throw MartletError(errno: errno, local.name) }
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

    /// Reads the file back and compares its checksum.
    private static func check(
        _ whole: ChecksummedRange, _ file: Int32, _ local: [UInt8]
    ) throws(MartletError) {
        let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: step, alignment: 4_096)
        defer { buffer.deallocate() }
        var seen = ChecksummedRange(at: 0)
        while true {
            let count = pread(file, buffer.baseAddress, buffer.count, off_t(seen.length))
            guard count >= 0 else { throw MartletError(errno: errno, local.name) }
            if count == 0 { break }
            seen.append(UnsafeRawBufferPointer(rebasing: buffer[..<count]))
        }
        guard seen == whole else {
            throw MartletError(
                .failed, "\(local.name): verification failed: the local disk returned other data")
        }
    }

    /// Sets the mode, the times and, as root, the owner. Errors are ignored.
    func setAttributes(of local: [UInt8], _ attributes: Attributes) {
        local.withPath { path in
            if geteuid() == 0 { lchown(path, attributes.user, attributes.group) }
            if attributes.kind != .symlink { chmod(path, mode_t(attributes.mode)) }
            let times = [attributes.accessed.systemTime, attributes.modified.systemTime]
            utimensat(AT_FDCWD, path, times, AT_SYMLINK_NOFOLLOW)
        }
    }

    /// Recreates a symbolic link, FIFO, socket or device node.
    func copySpecial(_ job: DownloadJob) throws(MartletError) {
        let (attributes, local) = (job.attributes, job.local)
        let type = attributes.kind.typeBits
        let current = LocalFile.status(local, followLast: false).map { $0.st_mode & S_IFMT }
        let result: Int32
        let temporary = local.directoryPart.appending(TemporaryName.next())
        if attributes.kind == .symlink {
            let target = try attempt(job.remote) { () throws(FileError) in
                try fileSystem.readLink(attributes.inode, progress.cancellation)
            }
            if LocalFile.target(ofLink: local) == target {
                setAttributes(of: local, attributes)
                return progress.count(.skipped)
            }
            try Self.checkReplaceable(current, local)
            result = target.withPath { old in temporary.withPath { symlink(old, $0) } }
        } else {
            if current == type { return progress.count(.skipped) }
            try Self.checkReplaceable(current, local)
            result = temporary.withPath {
                mknod($0, type | mode_t(attributes.mode), dev_t(attributes.device))
            }
        }
        guard result == 0 else { throw MartletError(errno: errno, local.name) }
        setAttributes(of: temporary, attributes)
        try Self.move(temporary, over: local)
        progress.count(.link)
    }

    /// Creates an additional hard link to a downloaded file.
    func link(_ first: [UInt8], to job: DownloadJob) throws(MartletError) {
        // Content that was written to a device cannot be linked.
        guard let first = LocalFile.real(first), let status = LocalFile.status(first),
            status.st_mode & S_IFMT == S_IFREG
        else { return copy([job]) }
        let current = LocalFile.status(job.local, followLast: false)
        let isPresent = current.map { FileKey($0) } == FileKey(status)
        if !isPresent {
            try Self.checkReplaceable(current.map { $0.st_mode & S_IFMT }, job.local)
            let temporary = job.local.directoryPart.appending(TemporaryName.next())
            guard first.withPath({ old in temporary.withPath { Glibc.link(old, $0) } }) == 0 else {
                throw MartletError(errno: errno, job.local.name)
            }
            try Self.move(temporary, over: job.local)
        }
        progress.count(.link, bytesSkipped: job.attributes.size)
    }

    /// Refuses to replace a directory or a special file.
    private static func checkReplaceable(
        _ current: mode_t?, _ local: [UInt8]
    ) throws(MartletError) {
        if let current, current != S_IFREG, current != S_IFLNK {
            throw MartletError(
                .refusedAsUnsafe, "\(local.name) exists and is not a regular file; remove it first")
        }
    }

    private static func move(
        _ temporary: [UInt8], over local: [UInt8]
    ) throws(MartletError) {
        let result = temporary.withPath { old in local.withPath { rename(old, $0) } }
        let code = errno
        // A rename between two links to one file keeps both, so the temporary name may remain.
        temporary.withPath { _ = unlink($0) }
        guard result == 0 else { throw MartletError(errno: code, local.name) }
    }
}
