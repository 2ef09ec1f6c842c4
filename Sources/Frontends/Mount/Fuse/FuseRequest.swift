// One kernel request, and the forms of its reply.
//
// Invariant: each request gets exactly one reply. An operation ends in one `reply…` or in `fail`.

import Base
import CFuse
import ClientSessions
import Glibc
import Platform

/// A request that has no reply yet.
struct FuseRequest {
    let raw: fuse_req_t

    /// The effective user and group of the caller. With the option `idmap`, the kernel states them
    /// only in requests that create a file. For other requests they come from /proc, unmapped.
    var caller: (user: UInt32, group: UInt32) {
        let context = fuse_req_ctx(raw)!.pointee
        guard context.uid == .max else { return (context.uid, context.gid) }
        return (readProcessID("Uid", of: thread), readProcessID("Gid", of: thread))
    }
    var process: CallingProcess { CallingProcess(thread: thread, user: caller.user) }
    /// The user as the kernel has stated it, if it has.
    var statedUser: UInt32 { fuse_req_ctx(raw)!.pointee.uid }

    /// The calling thread; 0 if it is in another pid namespace.
    var thread: pid_t { fuse_req_ctx(raw)!.pointee.pid }
    /// The caller's umask.
    var umask: UInt16 { UInt16(fuse_req_ctx(raw)!.pointee.umask & 0o777) }
    /// Whether the caller is in a group.
    func isMember(of group: gid_t) -> Bool {
        var groups = [gid_t](repeating: 0, count: 65_536)
        let count = Int(fuse_req_getgroups(raw, Int32(groups.count), &groups))
        return caller.group == group || groups.prefix(max(0, count)).contains(group)
    }

    /// Runs `body`, which may wait for the network, and cancels it if the caller stops waiting. If
    /// `body` throws, this replies with the error and returns nil.
    func attempt<Value>(
        _ endurance: Endurance = .untilKilled,
        _ body: (Cancellation) throws(FileError) -> Value
    ) -> Value? {
        let caller = Caller(of: raw, endurance)
        do throws(FileError) {
            return try body(Cancellation { caller.hasLeft })
        } catch {
            fail(error)
            return nil
        }
    }

    /// Like `attempt`, for an operation whose reply has no content.
    func perform(_ body: (Cancellation) throws(FileError) -> Void) {
        if attempt(.untilKilled, body) != nil { replyDone() }
    }

    func fail(_ error: FileError) { fuse_reply_err(raw, error.errno) }
    func replyDone() { fuse_reply_err(raw, 0) }
    func replyNone() { fuse_reply_none(raw) }
    func reply(written count: Int) { fuse_reply_write(raw, count) }
    func reply(size: Int) { fuse_reply_xattr(raw, size) }

    func reply(entry: fuse_entry_param) {
        var entry = entry
        fuse_reply_entry(raw, &entry)
    }

    /// `stored` is the number of bytes that the file occupies.
    func reply(_ attributes: Attributes, stored: UInt64, ttl: Interval?) {
        var status = stat(attributes, stored: stored)
        let seconds = attributes.dependsOnCaller ? 0 : ttl?.seconds ?? fuse_entry_param.tick
        fuse_reply_attr(raw, &status, seconds)
    }

    func reply(target: [UInt8]) {
        (target + [0]).withUnsafeBytes { bytes in
            _ = fuse_reply_readlink(raw, bytes.baseAddress!.assumingMemoryBound(to: CChar.self))
        }
    }

    func reply(bytes: UnsafeRawBufferPointer) {
        fuse_reply_buf(
            raw, bytes.baseAddress?.assumingMemoryBound(to: CChar.self), bytes.count)
    }

    /// Replies with an xattr value or name list. If `room` is 0, the reply is the size. If `room`
    /// is too small, it is ERANGE.
    func reply(extended bytes: [UInt8], room: Int) {
        if room == 0 { return reply(size: bytes.count) }
        if room < bytes.count { return fail(.range) }
        bytes.withUnsafeBytes { reply(bytes: $0) }
    }

    /// Returns false if the request was aborted. The handle must then be released.
    func reply(open info: UnsafeMutablePointer<fuse_file_info>) -> Bool {
        fuse_reply_open(raw, info) == 0
    }
    func reply(
        created attributes: Attributes, ttl: Interval?,
        _ info: UnsafeMutablePointer<fuse_file_info>
    ) -> Bool {
        var entry = fuse_entry_param(attributes, ttl: ttl, attributeTTL: ttl)
        return fuse_reply_create(raw, &entry, info) == 0
    }
}

extension Interval {
    fileprivate var seconds: Double { Double(nanoseconds) / 1e9 }
}

extension fuse_entry_param {
    /// The default TTL of attributes and of directory names. The kernel rounds it up to one clock
    /// tick (1 to 10 ms). That covers the permission checks of the path walk that has just fetched
    /// them (decision 0004).
    static let tick = 0.000_001

    /// A positive or negative directory entry. Without a `ttl`, the kernel looks up the name of a
    /// non-directory on every use (K11).
    init(_ attributes: Attributes?, ttl: Interval? = nil, attributeTTL: Interval? = nil) {
        self.init()
        if let ttl { entry_timeout = ttl.seconds }
        guard let attributes else { return }
        ino = attributes.inode.rawValue
        attr_timeout = attributeTTL?.seconds ?? Self.tick
        // The stored size of a sparse file is computed only on an attribute request.
        if attributes.flags.contains(.sparse) { attr_timeout = 0 }
        if attributes.dependsOnCaller { attr_timeout = 0 }
        if attributes.kind == .directory, ttl == nil { entry_timeout = Self.tick }
        attr = stat(attributes)
    }
}

extension stat {
    init(_ attributes: Attributes, stored: UInt64? = nil) {
        self.init()
        st_ino = UInt(attributes.inode.rawValue)
        st_mode = attributes.kind.typeBits | mode_t(attributes.mode)
        st_nlink = nlink_t(attributes.links)
        st_uid = attributes.user
        st_gid = attributes.group
        st_rdev = dev_t(attributes.device)
        st_size = off_t(attributes.size)
        st_blksize = blksize_t(Limits.block)
        st_blocks = blkcnt_t(((stored ?? attributes.size) + 511) / 512)
        st_atim = attributes.accessed.systemTime
        st_mtim = attributes.modified.systemTime
        st_ctim = attributes.changed.systemTime
    }
}
