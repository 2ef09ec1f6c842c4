// Kernel requests that libfuse 3.14 does not support (decision 0030).
//
// libfuse dispatches only the opcodes that it knows. The mount rewrites a newer opcode before
// libfuse sees it, to one that has the same fields or that the kernel never sends to this mount.

import Base
import CFuse
import ClientKernel
import Glibc
import Platform
import Synchronization

/// The opcodes of <linux/fuse.h>.
enum FuseOpcode {
    static let open: UInt32 = 14
    static let write: UInt32 = 16
    static let setLockAndWait: UInt32 = 33
    static let ioctl: UInt32 = 39
    /// Queries, reads, syncs, releases and lock calls: lookup, getattr, readlink, read, statfs,
    /// release, fsync, getxattr, listxattr, flush, opendir, readdir, releasedir, fsyncdir, getlk,
    /// setlk, setlkw, access, destroy, poll, readdirplus, lseek, syncfs and statx.
    static let repeatable: Set<UInt32> = [
        1, 3, 5, 15, 17, 18, 20, 22, 23, 25, 27, 28, 29, 30, 31, 32, 33, 34, 38, 40, 44, 46, 50, 52,
    ]
    fileprivate static let setExtended: UInt32 = 21
    fileprivate static let initialize: UInt32 = 26
    fileprivate static let create: UInt32 = 35
    /// The kernel checks permissions itself, and so never sends this.
    fileprivate static let access: UInt32 = 34
    /// A mount has no blocks to map, so the kernel's own request gets ENOSYS.
    fileprivate static let mapBlock: UInt32 = 37
    fileprivate static let unknown: UInt32 = 0
    fileprivate static let syncFileSystem: UInt32 = 50
    fileprivate static let makeNameless: UInt32 = 51
    fileprivate static let statx: UInt32 = 52

    /// The opcode is the second word of fuse_in_header.
    static func of(_ request: fuse_buf) -> UInt32 {
        request.mem.load(fromByteOffset: 4, as: UInt32.self)
    }
    /// Replaces a newer opcode with one that libfuse knows.
    static func translate(_ request: fuse_buf) {
        let known: UInt32
        switch of(request) {
        // An O_TMPFILE request has the name "/", which no other file can have.
        case makeNameless: known = create
        case statx: known = mapBlock
        case mapBlock: known = unknown
        case syncFileSystem: known = access
        case setExtended: return shortenExtended(request)
        case initialize: return NewerCapabilities.noteOffer(request)
        default: return
        }
        request.mem.storeBytes(of: known, toByteOffset: 4, as: UInt32.self)
    }

    /// Removes the last 8 bytes of a long fuse_setxattr_in, and moves their only flag to `flags`.
    private static func shortenExtended(_ request: fuse_buf) {
        guard NewerCapabilities.reportsSetGroup else { return }
        let words = request.mem.assumingMemoryBound(to: Int32.self)
        if words[12] & 1 != 0 { words[11] |= NewerCapabilities.clearsSetGroup }
        memmove(request.mem + 48, request.mem + 56, request.size - 56)
    }
}

extension FuseOperations {
    /// Replies with the attributes, including the birth time, as a struct fuse_statx_out (288
    /// bytes).
    func statx(_ request: FuseRequest, _ number: fuse_ino_t) {
        let found = request.attempt { (cancellation) throws(FileError) in
            let found = try shown(attributes(number, cancellation), to: request, cancellation)
            return (found, storedBytes(of: found, cancellation))
        }
        guard let (found, stored) = found else { return }
        order.willSendAttributes(found)
        var answer = ByteWriter()
        // A TTL of zero, followed by spare fields.
        answer.appendZeros(32)
        let status = stat(found, stored: stored)
        let basic: UInt32 = 0x7FF
        let birth: UInt32 = 0x800
        answer.write(found.born == .zero ? basic : basic | birth)
        answer.write(UInt32(status.st_blksize))
        answer.appendZeros(8)
        answer.write(found.links)
        answer.write(found.user)
        answer.write(found.group)
        answer.write(UInt16(status.st_mode))
        answer.appendZeros(2)
        for value in [found.inode.rawValue, found.size, UInt64(status.st_blocks), 0] {
            answer.write(value)
        }
        for time in [found.accessed, found.born, found.changed, found.modified] {
            let time = time.systemTime
            answer.write(UInt64(bitPattern: Int64(time.tv_sec)))
            answer.write(UInt64(time.tv_nsec))
        }
        // The major and minor numbers, from the kernel's 32-bit device encoding; see makedev(3).
        answer.write(found.device >> 8 & 0xFFF)
        answer.write(found.device & 0xFF | found.device >> 12 & 0xFFF00)
        answer.appendZeros(288 - answer.count)
        answer.bytes.withUnsafeBytes { request.reply(bytes: $0) }
    }
}

/// The capabilities that libfuse 3.14 does not negotiate. The mount reads the kernel's offer from
/// the INIT request, and adds its choice to the reply.
enum NewerCapabilities {
    /// libfuse requests PARALLEL_DIROPS, but omits it from its reply. The kernel then serializes
    /// lookups under a lock that even SIGKILL cannot interrupt.
    private static let parallelLookups: UInt32 = 1 << 18
    /// SETXATTR_EXT of Linux 5.13.
    private static let longSetExtended: UInt32 = 1 << 29
    /// INIT_EXT, which makes `flags2` valid. The other two are bits of `flags2`.
    private static let extended: UInt32 = 1 << 30
    /// DIRECT_IO_ALLOW_MMAP of Linux 6.6, and ALLOW_IDMAP of Linux 6.12.
    private static let directMapping: UInt32 = 1 << 4
    private static let idMaps: UInt32 = 1 << 8
    private static let offered = Atomic<UInt32>(0)
    private static let wanted = Atomic<UInt32>(directMapping)

    /// Whether a handle with direct I/O accepts MAP_SHARED.
    static var allowsDirectMapping: Bool { offered.load(ordering: .relaxed) & directMapping != 0 }
    static var offersIDMaps: Bool { offered.load(ordering: .relaxed) & idMaps != 0 }
    /// Whether the kernel decides if a new ACL clears set-gid. Only the kernel knows the caller's
    /// groups on an idmapped mount. It then adds `clearsSetGroup` to the flags of setxattr.
    static var reportsSetGroup: Bool {
        offersIDMaps && wanted.load(ordering: .relaxed) & idMaps != 0
    }
    static let clearsSetGroup: Int32 = 1 << 30
    static func requestIDMaps() { wanted.bitwiseOr(idMaps, ordering: .relaxed) }

    /// Reads the fuse_init_in that follows the header of 40 bytes.
    fileprivate static func noteOffer(_ request: fuse_buf) {
        let words = (request.mem + 40).assumingMemoryBound(to: UInt32.self)
        offered.store(words[3] & extended != 0 ? words[4] : 0, ordering: .relaxed)
    }
    /// Adds the capabilities to a fuse_init_out.
    static func accept(in reply: UnsafeMutableRawPointer) {
        let words = reply.assumingMemoryBound(to: UInt32.self)
        let agreed = offered.load(ordering: .relaxed) & wanted.load(ordering: .relaxed)
        words[3] |= parallelLookups | (reportsSetGroup ? longSetExtended : 0)
        guard agreed != 0 else { return }
        words[3] |= extended
        words[8] |= agreed
    }
}
