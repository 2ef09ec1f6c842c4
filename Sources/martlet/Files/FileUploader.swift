// One local file into the cell.
//
//   open, read ─► temporary name ─► flushed ─► read back ─► times, mode ─► renamed
//
// Invariants:
//  1. Until it is complete and verified the file has a temporary name of its own; what fails takes
//     that away. Of several copies to one name the last complete one is there.
//  2. All that can be read is copied, whatever size the file had when it was opened. One that
//     changes meanwhile keeps its old time in the cell, so that the next put copies it again.

import Base
import Client
import Glibc
import MartletKit
import Synchronization

/// Where each local file went.
final class Uploaded: Sendable {
    struct Copy {
        var inode: InodeID
        let place: RemotePlace
    }
    private let copies = Mutex<[FileKey: Copy]>([:])
    func set(_ key: FileKey, _ copy: Copy) { copies.withLock { $0[key] = copy } }
    func copy(of key: FileKey) -> Copy? { copies.withLock { $0[key] } }
}

/// The owner in the cell: root keeps the local one, others own what they copy.
func owner(_ status: stat) -> (user: UInt32, group: UInt32) {
    geteuid() == 0 ? (status.st_uid, status.st_gid) : (geteuid(), getegid())
}

/// What is kept of a local object's attributes.
func changes(for status: stat) -> AttributeChanges {
    var changes = AttributeChanges()
    if status.st_mode & S_IFMT != S_IFLNK { changes.mode = UInt16(status.st_mode & 0o7777) }
    (changes.user, changes.group) = owner(status)
    changes.accessed = .at(Timestamp(status.st_atim))
    changes.modified = .at(Timestamp(status.st_mtim))
    return changes
}

extension Timestamp {
    /// Clamped to what 64 bits of nanoseconds can say.
    init(_ time: timespec) {
        let bound = Int(Int64.max / 1_000_000_000) - 1
        let seconds = Int64(max(-bound, min(bound, time.tv_sec)))
        self.init(nanoseconds: seconds * 1_000_000_000 + Int64(time.tv_nsec))
    }
}

/// Copies files; used by several threads at once.
struct FileUploader: Sendable {
    let fileSystem: FileSystem
    let tally: Tally
    let verifies: Bool
    /// What is there with the same size and time is left.
    var skipsSame = true
    private static let step = 1 << 20

    /// Copies the content of a file, pipe or device, unless the cell has the same file; its inode.
    func copy(_ source: LocalSource, to place: RemotePlace) throws(MartletError) -> InodeID {
        let file = try source.open()
        defer { close(file) }
        var status = stat()
        guard fstat(file, &status) == 0 else { throw MartletError(errno: errno, source.name) }
        let isFile = status.st_mode & S_IFMT == S_IFREG && source.descriptor == nil
        guard !isFile || UInt64(status.st_size) <= Limits.fileSize else {
            throw MartletError(
                .failed, "\(source.name): larger than a file may be (\(Limits.fileSize) bytes)")
        }
        if let existing = place.existing {
            try Self.check(existing, place.name)
            if isFile, skipsSame, isSame(existing, status) {
                try skip(existing, status, source.name)
                return existing.inode
            }
        }
        let temporary = TemporaryName.next()
        let reader = ContentReader(
            file: file, name: source.name, size: isFile ? UInt64(status.st_size) : 0, tally: tally)
        let inode = try store(reader, in: place.parent, temporary)
        do throws(FileError) {
            _ = try fileSystem.setAttributes(
                inode, isFile ? changes(for: status) : Self.newFile, size: nil,
                tally.cancellation)
            try fileSystem.rename(
                place.parent, temporary, place.parent, place.name, flags: [], tally.cancellation)
        } catch {
            try? fileSystem.unlink(place.parent, temporary)
            throw MartletError(file: error, source.name)
        }
        tally.counts.withLock { $0.files += 1 }
        if isFile { warnOfChange(file, status, source.name) }
        return inode
    }

    /// What must not be replaced by a file.
    private static func check(
        _ existing: Attributes, _ name: [UInt8]
    ) throws(MartletError) {
        switch existing.kind {
        case .file, .symlink: return
        case .directory: throw MartletError(file: .isDirectory, "\(name.name) in the cell")
        case .fifo, .socket, .characterDevice, .blockDevice:
            throw MartletError(
                .refusedAsUnsafe,
                "\(name.name) in the cell is no file (\(existing.kind)): `martlet rm` it first")
        }
    }

    /// Attributes of what was no file: those of any new one.
    private static var newFile: AttributeChanges {
        var changes = AttributeChanges()
        changes.mode = UInt16(0o666 & ~LocalFile.creationMask)
        return changes
    }

    private func warnOfChange(_ file: Int32, _ status: stat, _ name: String) {
        var now = stat()
        guard fstat(file, &now) == 0,
            now.st_size != status.st_size || Timestamp(now.st_mtim) != Timestamp(status.st_mtim)
        else { return }
        write(error: "martlet: \(name) changed while it was copied: the cell has what was read")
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
            _ = try attempt(name) { () throws(FileError) in
                try fileSystem.setAttributes(existing.inode, wanted, size: nil, tally.cancellation)
            }
        }
        tally.counts.withLock {
            $0.skipped += 1
            $0.bytesDone += UInt64(status.st_size)
            $0.bytesSkipped += UInt64(status.st_size)
        }
    }

    /// Writes the content under a temporary name, and reads it back.
    private func store(
        _ reader: ContentReader, in parent: InodeID, _ name: [UInt8]
    ) throws(MartletError) -> InodeID {
        let (remote, _) = try attempt(reader.name) { () throws(FileError) in
            try fileSystem.create(
                parent, name, mode: 0o600, user: geteuid(), group: getegid(), exclusive: true,
                options: OpenOptions(read: true, write: true), tally.cancellation)
        }
        defer { fileSystem.release(remote) }
        let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: Self.step, alignment: 4_096)
        defer { buffer.deallocate() }
        do throws(MartletError) {
            var reader = reader
            let extents = try send(&reader, to: remote, buffer)
            try attempt(reader.name) { () throws(FileError) in
                try fileSystem.flush(remote, tally.cancellation)
                if (extents.last.map { $0.offset + $0.length } ?? 0) < reader.offset {
                    _ = try fileSystem.setAttributes(
                        remote.inode, AttributeChanges(), size: reader.offset, tally.cancellation)
                }
            }
            if verifies { try check(extents, reader.name, remote, buffer) }
        } catch {
            try? fileSystem.unlink(parent, name)
            throw error
        }
        return remote.inode
    }

    /// Sends what is not a hole.
    private func send(
        _ reader: inout ContentReader, to remote: OpenFile, _ buffer: UnsafeMutableRawBufferPointer
    ) throws(MartletError) -> [Extent] {
        var extents: [Extent] = []
        while true {
            let expected = extents.last.map { $0.offset + $0.length }
            let count = try reader.next(buffer)
            if count == 0 { return extents }
            let position = reader.offset - UInt64(count)
            let bytes = UnsafeRawBufferPointer(rebasing: buffer[..<count])
            try attempt(reader.name) { () throws(FileError) in
                try fileSystem.write(remote, at: position, bytes, tally.cancellation)
            }
            if position != expected {
                extents.append(Extent(offset: position, length: 0, checksum: Checksum(value: 0)))
            }
            let last = extents.count - 1
            extents[last].checksum = Checksum(
                of: bytes, after: extents[last].length == 0 ? nil : extents[last].checksum)
            extents[last].length += UInt64(count)
        }
    }

    /// Reads back what was sent.
    private func check(
        _ extents: [Extent], _ name: String, _ remote: OpenFile,
        _ buffer: UnsafeMutableRawBufferPointer
    ) throws(MartletError) {
        for extent in extents {
            var seen = Extent(offset: extent.offset, length: 0, checksum: Checksum(value: 0))
            while seen.length < extent.length {
                let rest = Int(min(UInt64(buffer.count), extent.length - seen.length))
                let room = UnsafeMutableRawBufferPointer(rebasing: buffer[..<rest])
                let count = try attempt(name) { () throws(FileError) in
                    try fileSystem.read(
                        remote, at: extent.offset + seen.length, into: room, tally.cancellation)
                }
                if count == 0 { break }
                seen.checksum = Checksum(
                    of: UnsafeRawBufferPointer(rebasing: room[..<count]),
                    after: seen.length == 0 ? nil : seen.checksum)
                seen.length += UInt64(count)
            }
            guard seen.length == extent.length, seen.checksum == extent.checksum else {
                throw MartletError(
                    .failed,
                    "\(name): what the cell gives back is not what was written "
                        + "(at \(extent.offset), \(extent.length) bytes)")
            }
        }
    }

    /// Symbolic links, fifos, sockets and devices, as what they are.
    func copySpecial(
        _ local: [UInt8], _ status: stat, to place: RemotePlace
    ) throws(MartletError) {
        let isSymlink = status.st_mode & S_IFMT == S_IFLNK
        let target = isSymlink ? LocalFile.target(ofLink: local) : []
        guard let target else { throw MartletError(errno: errno, local.name) }
        let temporary = TemporaryName.next()
        let isThere = try attempt(local.name) { () throws(FileError) in
            if let existing = place.existing, existing.kind == kind(of: status),
                isSymlink ? try fileSystem.readLink(existing.inode) == target : true
            {
                return true
            }
            let owner = owner(status)
            let made =
                isSymlink
                ? try fileSystem.makeSymlink(
                    place.parent, temporary, target: target, user: owner.user, group: owner.group,
                    tally.cancellation)
                : try fileSystem.makeNode(
                    place.parent, temporary, kind: kind(of: status),
                    mode: UInt16(status.st_mode & 0o7777), user: owner.user, group: owner.group,
                    device: UInt32(truncatingIfNeeded: status.st_rdev), tally.cancellation)
            do throws(FileError) {
                _ = try fileSystem.setAttributes(
                    made.inode, changes(for: status), size: nil, tally.cancellation)
                try fileSystem.rename(
                    place.parent, temporary, place.parent, place.name, flags: [],
                    tally.cancellation)
            } catch {
                try? fileSystem.unlink(place.parent, temporary)
                throw error
            }
            return false
        }
        tally.counts.withLock { if isThere { $0.skipped += 1 } else { $0.links += 1 } }
    }

    private func kind(of status: stat) -> FileKind {
        switch status.st_mode & S_IFMT {
        case S_IFLNK: .symlink
        case S_IFIFO: .fifo
        case S_IFSOCK: .socket
        case S_IFCHR: .characterDevice
        case S_IFBLK: .blockDevice
        default: .file
        }
    }
}
