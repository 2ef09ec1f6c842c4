// One open file of a disk.
//
// Invariants:
//  1. Segments go past the page cache where the file system lets them (S4: after a failed write
//     the cache is not to be believed); other files through it, with fdatasync.
//  2. Changes come from one thread at a time (PosixDisk, invariant 1); reads from any.

import Base
import Glibc
import LogStore

/// One open file; see above for who may call what.
final class PosixFile: @unchecked Sendable {
    /// Descriptors that one file keeps open at most.
    static let descriptors = 2
    private let path: String
    private let access: DiskAccess
    /// Nil for a file that is stored as it is.
    private let encryption: (cipher: PageCipher, file: DiskFile)?
    private var isDirect: Bool { access != .cached }
    private let plain: OwnedDescriptor
    /// Writes to it are durable when they return; opened when first needed.
    private var durable: OwnedDescriptor?
    /// Something was written that no sync covers.
    private var isDirty = false
    /// Its name is not durable yet.
    private var isNew: Bool
    var needsSync: Bool { isDirty || isNew }

    /// Opens a file; makes it where it is not there and `create` is true.
    init(
        _ path: String, _ access: DiskAccess, create: Bool,
        encryption: (cipher: PageCipher, file: DiskFile)? = nil
    ) throws(StorageError) {
        (self.path, self.encryption) = (path, encryption)
        self.access = access
        let flags = O_RDWR | (access == .cached ? 0 : directFlag)
        do throws(StorageError) {
            plain = try OwnedDescriptor(path, flags)
            isNew = false
        } catch {
            // A file on a read-only file system can still be read. A write then fails.
            if !create, case .system(_, _, EROFS) = error {
                (plain, isNew) = (try OwnedDescriptor(path, flags & ~O_RDWR), false)
                return
            }
            guard create, case .system(_, _, ENOENT) = error else { throw error }
            plain = try OwnedDescriptor(path, flags | O_CREAT | O_EXCL)
            isNew = true
        }
    }

    /// Removes two waits that RWF_NOWAIT does not cover: the journal entry for the access time, and
    /// loading ext4's extent tree. Returns the descriptor, or nil if reads could still wait.
    func prepareAsyncReads() -> Int32? {
        let noAccessTime: Int32 = 0o1000000
        guard isDirect, fcntl(plain.number, F_SETFL, directFlag | noAccessTime) == 0 else {
            return nil
        }
        // XFS does not know EXT4_IOC_PRECACHE_EXTENTS, and does not need it.
        return ioctl(plain.number, 0x6612) == 0 || errno == ENOTTY ? plain.number : nil
    }

    /// Empties the file and sets `size` bytes of zeros aside. Gives an errno, 0 for success.
    ///
    /// Where the file system can't, the C library writes a byte into each page, which O_DIRECT
    /// refuses: hence a descriptor without.
    func reset(size: Int) -> Int32 {
        isDirty = true
        isNew = true
        guard ftruncate(plain.number, 0) == 0 else { return errno }
        guard size > 0 else { return 0 }
        let cached: OwnedDescriptor
        do { cached = try OwnedDescriptor(path, O_RDWR) } catch { return error.code }
        defer { withExtendedLifetime(cached) {} }
        var failure = EINTR
        while failure == EINTR { failure = posix_fallocate(cached.number, 0, off_t(size)) }
        return failure
    }

    /// Writes `length` bytes of the pieces, beginning at `start` of their sum, to a place in the
    /// file. Gives an errno, 0 for success.
    func write(
        _ pieces: [ArraySlice<UInt8>], from start: Int, length: Int, at offset: Int,
        durable: Bool, pool: StagingBuffers
    ) -> Int32 {
        if isDirect {
            precondition(
                offset % Limits.groupAlignment == 0 && length % Limits.groupAlignment == 0,
                "a segment is written in whole pages")
        }
        var descriptor = plain.number
        if durable {
            do { descriptor = try durableDescriptor() } catch { return error.code }
        }
        return pool.withBuffer { buffer in
            let bytes = UnsafeMutableRawBufferPointer(rebasing: buffer[..<length])
            bytes.gather(pieces, from: start)
            if let (cipher, file) = encryption { cipher.encrypt(bytes, at: offset, of: file) }
            return Self.write(UnsafeRawBufferPointer(bytes), to: descriptor, at: offset)
        }
    }
    private static func write(
        _ bytes: UnsafeRawBufferPointer, to descriptor: Int32, at offset: Int
    ) -> Int32 {
        var done = 0
        while let base = bytes.baseAddress, done < bytes.count {
            let count = pwrite(descriptor, base + done, bytes.count - done, off_t(offset + done))
            if count < 0, errno == EINTR { continue }
            // A write that makes no progress means that the device is full.
            guard count > 0 else { return count == 0 ? ENOSPC : errno }
            done += count
        }
        return 0
    }
    /// Must be called before writes that are not durable by themselves.
    func markDirty() { isDirty = true }
    private func durableDescriptor() throws(StorageError) -> Int32 {
        if let durable { return durable.number }
        let opened = try OwnedDescriptor(path, O_RDWR | O_DSYNC | (isDirect ? directFlag : 0))
        durable = opened
        return opened.number
    }

    /// Makes all writes durable, and the name in `folder` too. Gives an errno, 0 for success.
    func sync(folder: OwnedDescriptor) -> Int32 {
        guard (isNew ? fsync(plain.number) : fdatasync(plain.number)) == 0 else { return errno }
        if isNew {
            guard fsync(folder.number) == 0 else { return errno }
        }
        isDirty = false
        isNew = false
        return 0
    }

    /// Reads up to `length` bytes; fewer at the end of the file. Direct I/O reads whole sectors or
    /// pages.
    func read(at offset: Int, length: Int, pool: StagingBuffers) -> DiskResult {
        let grain = encryption != nil && access == .cached ? .directBySector : access
        let aligned = grain.align(offset..<offset + length)
        let (unit, first, wanted) = (access.unit, aligned.lowerBound, aligned.count)
        var failure: Int32 = 0
        let bytes: ArraySlice<UInt8>
        if isDirect, wanted <= Limits.diskWrite {
            bytes = pool.withBuffer { buffer in
                let count = read(into: buffer[..<wanted], at: first, unit: unit, &failure)
                return Array(UnsafeRawBufferPointer(rebasing: buffer[..<count]))[...]
            }
        } else {
            // A longer read stays in one piece, so that a hard disk serves it without a seek.
            var skip = 0
            bytes = [UInt8](unsafeUninitializedCapacity: wanted + unit - 1) { target, count in
                let room = UnsafeMutableRawBufferPointer(target)
                skip = -Int(bitPattern: room.baseAddress) & (unit - 1)
                room[..<skip].initializeMemory(as: UInt8.self, repeating: 0)
                count =
                    skip + read(into: room[skip..<skip + wanted], at: first, unit: unit, &failure)
            }.dropFirst(skip)
        }
        guard failure == 0 else { return .failed(.system(errno: failure)) }
        return .bytes(bytes.dropFirst(offset - first).prefix(length))
    }
    /// Returns the number of bytes read. Sets `failure` to an errno if there is an error.
    private func read(
        into room: Slice<UnsafeMutableRawBufferPointer>, at offset: Int, unit: Int,
        _ failure: inout Int32
    ) -> Int {
        var done = 0
        while let base = room.base.baseAddress, done < room.count {
            let target = base + room.startIndex + done
            let count = pread(plain.number, target, room.count - done, off_t(offset + done))
            if count < 0 {
                if errno == EINTR { continue }
                failure = errno
                break
            }
            done += count
            // A short count is the end of the file: the next read would not be aligned.
            if count == 0 || count % unit != 0 { break }
        }
        if let (cipher, file) = encryption {
            cipher.decrypt(.init(rebasing: room.prefix(done)), at: offset, of: file)
        }
        return done
    }
}
