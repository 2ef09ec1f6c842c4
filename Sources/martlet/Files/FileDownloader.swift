// One file of the cell to the local file system.
//
//   temporary name ─► written, zeros left out ─► read back ─► times, mode ─► synced ─► renamed
//
// Invariant: until it is complete and verified the file has a temporary name of its own; what fails
// takes that away. Of several copies to one name the last complete one is there.

import Base
import Client
import Glibc
import MartletKit
import Synchronization

/// A file of the cell on its way here.
struct DownloadJob: Sendable {
    var attributes: Attributes
    /// For messages.
    var remote: String
    var local: [UInt8]
    /// Open already: a descriptor that the command was given.
    var descriptor: Int32?
    /// The target was named on the command line; it was not found in a tree.
    var isNamed = false
}

/// Copies files; used by several threads at once.
struct FileDownloader: Sendable {
    let fileSystem: FileSystem
    let tally: Tally
    let verifies: Bool
    /// What is there with the same size and time is left.
    var skipsSame = true
    private static let step = 1 << 20

    /// Copies the content of a file, unless the same file is there.
    func copy(_ job: DownloadJob) throws(MartletError) {
        let target: LocalTarget
        if let descriptor = job.descriptor {
            target = .stream(descriptor)
        } else {
            target = try LocalTarget(job.local, isNamed: job.isNamed, tally)
        }
        switch target {
        case .stream(let file):
            defer { close(file) }
            try read(job) { (bytes, _) throws(MartletError) in
                try LocalStream.write(
                    bytes, to: file, job.local.name, isStopped: { tally.isStopped })
            }
        case .file(let path, let there):
            if skipsSame, let there, isSame(there, job.attributes) {
                setAttributes(of: path, job.attributes)
                return tally.counts.withLock {
                    $0.skipped += 1
                    $0.bytesDone += job.attributes.size
                    $0.bytesSkipped += job.attributes.size
                }
            }
            let writer = try LocalFileWriter.open(
                path, replacing: there, isNamed: job.isNamed, tally)
            let (whole, fresh) = try read(job) { (bytes, offset) throws(MartletError) in
                try Self.writeSparse(bytes, at: offset, writer.file, path)
            }
            guard ftruncate(writer.file, off_t(whole.length)) == 0 else {
                throw MartletError(errno: errno, path.name)
            }
            if verifies { try Self.check(whole, writer.file, path) }
            setAttributes(of: writer.place, fresh)
            try writer.finish()
        }
        tally.counts.withLock { $0.files += 1 }
    }

    private func isSame(_ there: stat, _ attributes: Attributes) -> Bool {
        there.st_mode & S_IFMT == S_IFREG && UInt64(there.st_size) == attributes.size
            && Timestamp(there.st_mtim) == attributes.modified
    }

    /// Gives the content to `body`, piece by piece; what it was, and the newest attributes.
    @discardableResult
    private func read(
        _ job: DownloadJob, _ body: (UnsafeRawBufferPointer, UInt64) throws(MartletError) -> Void
    ) throws(MartletError) -> (Extent, Attributes) {
        let (source, fresh) = try attempt(job.remote) { () throws(FileError) in
            try fileSystem.open(
                job.attributes.inode, options: OpenOptions(read: true), tally.cancellation)
        }
        defer { fileSystem.release(source) }
        let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: Self.step, alignment: 4_096)
        defer { buffer.deallocate() }
        var whole = Extent(offset: 0, length: 0, checksum: Checksum(value: 0))
        while true {
            let count = try attempt(job.remote) { () throws(FileError) in
                try fileSystem.read(source, at: whole.length, into: buffer, tally.cancellation)
            }
            if count == 0 { return (whole, fresh) }
            let bytes = UnsafeRawBufferPointer(rebasing: buffer[..<count])
            whole.checksum = Checksum(of: bytes, after: whole.length == 0 ? nil : whole.checksum)
            try body(bytes, whole.length)
            whole.length += UInt64(count)
            tally.counts.withLock { $0.bytesDone += UInt64(count) }
        }
    }

    /// Writes what is not zero, in units of pages.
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

    /// Reads back what was written.
    private static func check(
        _ whole: Extent, _ file: Int32, _ local: [UInt8]
    ) throws(MartletError) {
        let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: step, alignment: 4_096)
        defer { buffer.deallocate() }
        var seen = Extent(offset: 0, length: 0, checksum: Checksum(value: 0))
        while true {
            let count = pread(file, buffer.baseAddress, buffer.count, off_t(seen.length))
            guard count >= 0 else { throw MartletError(errno: errno, local.name) }
            if count == 0 { break }
            seen.checksum = Checksum(
                of: UnsafeRawBufferPointer(rebasing: buffer[..<count]),
                after: seen.length == 0 ? nil : seen.checksum)
            seen.length += UInt64(count)
        }
        guard seen.length == whole.length, seen.checksum == whole.checksum else {
            throw MartletError(
                .failed, "\(local.name): what the disk gives back is not what was written")
        }
    }

    /// Owner (as root), mode and times; what can't be set is left.
    func setAttributes(of local: [UInt8], _ attributes: Attributes) {
        local.withPath { path in
            if geteuid() == 0 { lchown(path, attributes.user, attributes.group) }
            if attributes.kind != .symlink { chmod(path, mode_t(attributes.mode)) }
            let times = [timespec(attributes.accessed), timespec(attributes.modified)]
            utimensat(AT_FDCWD, path, times, AT_SYMLINK_NOFOLLOW)
        }
    }

    /// Symbolic links, fifos, sockets and devices, as what they are.
    func copySpecial(_ job: DownloadJob) throws(MartletError) {
        let (attributes, local) = (job.attributes, job.local)
        let type = Self.type(of: attributes.kind)
        let there = LocalFile.status(local, followLast: false).map { $0.st_mode & S_IFMT }
        let result: Int32
        let temporary = local.directoryPart.appending(TemporaryName.next())
        if attributes.kind == .symlink {
            let target = try attempt(job.remote) { () throws(FileError) in
                try fileSystem.readLink(attributes.inode, tally.cancellation)
            }
            if LocalFile.target(ofLink: local) == target {
                setAttributes(of: local, attributes)
                return tally.counts.withLock { $0.skipped += 1 }
            }
            try Self.checkReplaceable(there, local)
            result = target.withPath { old in temporary.withPath { symlink(old, $0) } }
        } else {
            if there == type { return tally.counts.withLock { $0.skipped += 1 } }
            try Self.checkReplaceable(there, local)
            result = temporary.withPath {
                mknod($0, type | mode_t(attributes.mode), dev_t(attributes.device))
            }
        }
        guard result == 0 else { throw MartletError(errno: errno, local.name) }
        setAttributes(of: temporary, attributes)
        try Self.move(temporary, over: local)
        tally.counts.withLock { $0.links += 1 }
    }

    /// One more name for a file that was copied.
    func link(_ first: [UInt8], to job: DownloadJob) throws(MartletError) {
        // What went into a device has no second name.
        guard let first = LocalFile.real(first), let status = LocalFile.status(first),
            status.st_mode & S_IFMT == S_IFREG
        else { return try copy(job) }
        let there = LocalFile.status(job.local, followLast: false)
        let isThere = there.map { FileKey($0) } == FileKey(status)
        if !isThere {
            try Self.checkReplaceable(there.map { $0.st_mode & S_IFMT }, job.local)
            let temporary = job.local.directoryPart.appending(TemporaryName.next())
            guard first.withPath({ old in temporary.withPath { Glibc.link(old, $0) } }) == 0 else {
                throw MartletError(errno: errno, job.local.name)
            }
            try Self.move(temporary, over: job.local)
        }
        tally.counts.withLock {
            $0.links += 1
            $0.bytesDone += job.attributes.size
            $0.bytesSkipped += job.attributes.size
        }
    }

    /// Devices, fifos, sockets and directories are not ours to replace.
    private static func checkReplaceable(
        _ there: mode_t?, _ local: [UInt8]
    ) throws(MartletError) {
        if let there, there != S_IFREG, there != S_IFLNK {
            throw MartletError(
                .refusedAsUnsafe, "\(local.name) is there and is no file: remove it first")
        }
    }

    private static func move(
        _ temporary: [UInt8], over local: [UInt8]
    ) throws(MartletError) {
        let result = temporary.withPath { old in local.withPath { rename(old, $0) } }
        let code = errno
        // A rename between two names of one file leaves both; after any other there is none.
        temporary.withPath { _ = unlink($0) }
        guard result == 0 else { throw MartletError(errno: code, local.name) }
    }

    private static func type(of kind: FileKind) -> mode_t {
        switch kind {
        case .fifo: S_IFIFO
        case .socket: S_IFSOCK
        case .characterDevice: S_IFCHR
        case .blockDevice: S_IFBLK
        case .symlink: S_IFLNK
        case .directory: S_IFDIR
        case .file: S_IFREG
        }
    }
}

extension timespec {
    fileprivate init(_ time: Timestamp) {
        let (seconds, rest) = time.nanoseconds.quotientAndRemainder(dividingBy: 1_000_000_000)
        self.init(
            tv_sec: Int(rest < 0 ? seconds - 1 : seconds),
            tv_nsec: Int(rest < 0 ? rest + 1_000_000_000 : rest))
    }
}
