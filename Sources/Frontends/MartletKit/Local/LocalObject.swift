// An open local file, directory, link or special file. Every call reaches the object that was
// opened, whatever has happened to its name since.

import Base
import Glibc
import Platform

struct LocalObject: Sendable {
    /// Opens for reading, without waiting for the writer of a FIFO.
    static let reading = O_RDONLY | O_NOCTTY | O_NONBLOCK

    private let descriptor: Descriptor
    /// For messages.
    let name: String
    var file: Int32 { descriptor.number }

    /// Takes over the result of open(2), or throws its error.
    init(_ result: Int32, _ name: String) throws(MartletError) {
        guard result >= 0 else { throw MartletError(errno: errno, name) }
        (descriptor, self.name) = (Descriptor(owning: result), name)
    }

    /// A path that leads to this object, for the calls that refuse a descriptor from O_PATH.
    var alias: [UInt8] { Array("/proc/self/fd/\(file)".utf8) }

    /// Throws the error of a system call that has returned a negative `result`.
    func check(_ result: Int32) throws(MartletError) {
        if result < 0 { throw MartletError(errno: errno, name) }
    }

    func status() throws(MartletError) -> stat {
        var status = stat()
        try check(fstat(file, &status))
        return status
    }

    func linkTarget() throws(MartletError) -> [UInt8] {
        guard let target = LocalFile.target(ofLink: [], in: file) else {
            throw MartletError(errno: errno, name)
        }
        return target
    }

    // MARK: Directories

    /// Opens an entry without following a symbolic link. A new file has the mode 0600.
    func open(_ entry: [UInt8], _ flags: Int32, as name: String) throws(MartletError) -> LocalObject
    {
        try LocalObject(
            entry.withPath { openat(file, $0, flags | O_NOFOLLOW | O_CLOEXEC, 0o600) }, name)
    }

    /// Like `open`, but returns nil if the directory has no such entry.
    func find(_ entry: [UInt8], as name: String) throws(MartletError) -> LocalObject? {
        do throws(MartletError) {
            return try open(entry, Descriptor.pathOnly, as: name)
        } catch {
            if error.errno == ENOENT { return nil }
            throw error
        }
    }

    /// The status of an entry, or nil and `errno`. A symbolic link is not followed.
    func status(of entry: [UInt8]) -> stat? {
        var status = stat()
        return entry.withPath { fstatat(file, $0, &status, AT_SYMLINK_NOFOLLOW) } == 0
            ? status : nil
    }

    func entries() throws(MartletError) -> [[UInt8]] {
        switch LocalFile.names(in: alias) {
        case .success(let names): return names
        case .failure(let error): throw MartletError(errno: error.code, name)
        }
    }
}

extension LocalObject: CopiedObject {
    private static let process = Credentials.process
    var credentials: Credentials { Self.process }

    func attributes() throws(MartletError) -> Attributes { Attributes(try status()) }

    func read(at offset: UInt64, into buffer: UnsafeMutableRawBufferPointer) throws(MartletError)
        -> Int
    {
        let count = pread(file, buffer.baseAddress, buffer.count, off_t(offset))
        guard count >= 0 else { throw MartletError(errno: errno, name) }
        return count
    }

    func extendedNames() throws(MartletError) -> [[UInt8]] {
        let list = try extendedBytes { ExtendedCalls.list($0, $1, $2) }
        return (list ?? []).split(separator: 0).map(Array.init)
    }

    func extendedValue(_ key: [UInt8]) throws(MartletError) -> [UInt8]? {
        try extendedBytes { path, room, size in
            key.withPath { ExtendedCalls.get(path, $0, room, size) }
        }
    }

    /// Asks for the size and then for the bytes. Returns nil if the object has no such attribute.
    private func extendedBytes(_ call: (ExtendedCalls.Text, UnsafeMutableRawPointer?, Int) -> Int)
        throws(MartletError) -> [UInt8]?
    {
        var bytes: [UInt8] = []
        while true {
            let count = alias.withPath { path in
                bytes.withUnsafeMutableBytes { call(path, $0.baseAddress, $0.count) }
            }
            if count > bytes.count {
                bytes = [UInt8](repeating: 0, count: count)
            } else if count >= 0 {
                return Array(bytes[..<count])
            } else if errno == ERANGE {
                bytes = []
            } else {
                if errno == ENODATA || errno == ENOTSUP { return nil }
                throw MartletError(errno: errno, name)
            }
        }
    }

    func setExtended(_ key: [UInt8], to value: [UInt8]?) throws(MartletError) {
        let result = alias.withPath { path in
            key.withPath { key in
                value.map { ExtendedCalls.set(path, key, $0, $0.count, 0) }
                    ?? ExtendedCalls.remove(path, key)
            }
        }
        if value != nil || errno != ENODATA { try check(result) }
    }

    func stored(_ wanted: Owner) -> Owner { wanted }

    /// Root too can be refused an owner, on NFS or in a user namespace.
    func setOwner(_ wanted: Owner) throws(MartletError) -> Owner {
        for user in [wanted.user, uid_t.max] {
            if alias.withPath({ chown($0, user, wanted.group) }) == 0 { break }
            guard [EPERM, EACCES, EINVAL, ENOTSUP, ENOSYS].contains(errno) else {
                throw MartletError(errno: errno, name)
            }
        }
        return try attributes().owner
    }

    func set(mode: UInt16?, timesOf source: Attributes?) throws(MartletError) {
        if let source {
            let times = [source.accessed.systemTime, source.modified.systemTime]
            try check(alias.withPath { utimensat(AT_FDCWD, $0, times, 0) })
        }
        if let mode { try check(alias.withPath { chmod($0, mode_t(mode)) }) }
    }
}

/// The functions of sys/xattr.h, which the module Glibc lacks.
private enum ExtendedCalls {
    typealias Text = UnsafePointer<CChar>
    typealias Room = UnsafeMutableRawPointer?

    static let list = unsafeBitCast(
        dlsym(nil, "listxattr"), to: (@convention(c) (Text, Room, Int) -> Int).self)
    static let get = unsafeBitCast(
        dlsym(nil, "getxattr"), to: (@convention(c) (Text, Text, Room, Int) -> Int).self)
    static let set = unsafeBitCast(
        dlsym(nil, "setxattr"),
        to: (@convention(c) (Text, Text, UnsafeRawPointer?, Int, Int32) -> Int32).self)
    static let remove = unsafeBitCast(
        dlsym(nil, "removexattr"), to: (@convention(c) (Text, Text) -> Int32).self)
}

extension Attributes {
    /// The attributes of a local object.
    init(_ status: stat) {
        self.init(
            inode: InodeID(rawValue: UInt64(status.st_ino)),
            kind: FileKind(typeBits: status.st_mode) ?? .file,
            mode: UInt16(status.st_mode & 0o7777), links: UInt32(clamping: status.st_nlink),
            user: status.st_uid, group: status.st_gid,
            device: UInt32(truncatingIfNeeded: status.st_rdev), size: UInt64(status.st_size),
            accessed: Timestamp(status.st_atim), modified: Timestamp(status.st_mtim),
            changed: Timestamp(status.st_ctim))
    }
}
