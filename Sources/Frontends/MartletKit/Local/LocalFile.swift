// Operations on the local file system. Names need not be UTF-8: a path in a String stands for its
// bytes (Base/NameText).

import Base
package import Glibc

/// Every error message names the path.
package enum LocalFile {
    package typealias Owner = (user: uid_t, group: gid_t)

    /// Reads a small file. `kind` names the expected content, for the error about a larger file.
    package static func read(
        _ path: String, bound: Int = 1 << 20, as kind: String? = nil
    ) throws(MartletError) -> [UInt8] {
        let file = path.withPath { open($0, O_RDONLY | O_CLOEXEC) }
        guard file >= 0 else { throw MartletError(errno: errno, path) }
        defer { close(file) }
        var bytes: [UInt8] = []
        var buffer = [UInt8](repeating: 0, count: 64 << 10)
        while true {
            let count = Glibc.read(file, &buffer, buffer.count)
            if count < 0 { throw MartletError(errno: errno, path) }
            if count == 0 { return bytes }
            bytes += buffer[..<count]
            if bytes.count > bound {
                let problem = kind.map { "is too large to be a \($0)" } ?? "is too large"
                throw MartletError(.failed, "\(path) \(problem)")
            }
        }
    }

    /// Replaces a small file atomically and durably. Devices and pipes are written to, not
    /// replaced. With an `owner`, the umask does not apply.
    package static func write(
        _ bytes: [UInt8], to path: String, mode: mode_t = 0o644, owner: Owner? = nil
    ) throws(MartletError) {
        if let file = try openStream(path) {
            defer { close(file) }
            return try bytes.withUnsafeBytes { bytes in
                Result { () throws(MartletError) in try LocalStream.write(bytes, to: file, path) }
            }.get()
        }
        let path = real(path.pathBytes)?.text ?? path
        let temporary = "\(path).\(getpid()).new"
        temporary.withPath { _ = unlink($0) }
        let flags = O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC
        let file = temporary.withPath { open($0, flags, mode) }
        guard file >= 0 else { throw MartletError(errno: errno, path) }
        let count = bytes.withUnsafeBytes { Glibc.write(file, $0.baseAddress, $0.count) }
        let isOwned =
            owner.map { fchown(file, $0.user, $0.group) == 0 && fchmod(file, mode) == 0 } ?? true
        let isSynced = count == bytes.count && isOwned && fsync(file) == 0
        let code = errno
        close(file)
        guard isSynced else {
            temporary.withPath { _ = unlink($0) }
            throw MartletError(errno: code, path)
        }
        guard temporary.withPath({ old in path.withPath { rename(old, $0) } }) == 0 else {
            throw MartletError(errno: errno, path)
        }
        try syncDirectory(path.directoryPart)
    }

    /// Opens an existing object that is not a regular file.
    private static func openStream(_ path: String) throws(MartletError) -> Int32? {
        if let given = LocalStream.descriptor(behind: path.pathBytes) {
            return try LocalStream.duplicate(given, path)
        }
        guard let status = status(path), status.st_mode & S_IFMT != S_IFREG else { return nil }
        let file = path.withPath { open($0, O_WRONLY | O_CLOEXEC | O_NOCTTY) }
        guard file >= 0 else { throw MartletError(errno: errno, path) }
        return file
    }

    package static func syncDirectory(_ path: String) throws(MartletError) {
        let code = sync(directory: path.pathBytes)
        guard code == 0 else { throw MartletError(errno: code, path) }
    }

    /// Makes the entries of a directory durable. Returns 0 or an errno. Directories that cannot be
    /// opened and file systems without directory sync count as success.
    package static func sync(directory path: [UInt8]) -> Int32 {
        let directory = path.withPath { open($0, O_RDONLY | O_DIRECTORY | O_CLOEXEC) }
        guard directory >= 0 else { return 0 }
        defer { close(directory) }
        return fsync(directory) == 0 || errno == EINVAL || errno == ENOTSUP ? 0 : errno
    }

    /// Creates a directory and its parents durably. An existing directory is no error.
    package static func makeDirectories(_ path: String) throws(MartletError) {
        let parent = path.directoryPart
        if path.withPath({ mkdir($0, 0o755) }) == 0 { return try syncDirectory(parent) }
        let code = errno
        if code == EEXIST, isDirectory(path) { return }
        guard code == ENOENT, parent != path else { throw MartletError(errno: code, path) }
        try makeDirectories(parent)
        if path.withPath({ mkdir($0, 0o755) }) != 0, errno != EEXIST {
            throw MartletError(errno: errno, path)
        }
        try syncDirectory(parent)
    }

    /// The umask. Reading it changes it for a moment, so only the command line may use this.
    package static let creationMask: mode_t = {
        let mask = umask(0)
        umask(mask)
        return mask
    }()

    /// Locks a directory until the process ends. Returns false if another process holds the lock.
    package static func lock(directory path: String) throws(MartletError) -> Bool {
        let directory = path.withPath { open($0, O_RDONLY | O_DIRECTORY | O_CLOEXEC) }
        guard directory >= 0 else { throw MartletError(errno: errno, path) }
        if flock(directory, LOCK_EX | LOCK_NB) == 0 { return true }
        let code = errno
        close(directory)
        guard code == EWOULDBLOCK else { throw MartletError(errno: code, path) }
        return false
    }

    package static func isDirectory(_ path: String) -> Bool {
        status(path).map { $0.st_mode & S_IFMT == S_IFDIR } ?? false
    }

    package static func exists(_ path: String) -> Bool { status(path) != nil }

    package static func status(_ path: String) -> stat? { status(path.pathBytes) }

    /// The name of the file's owner, or the user ID if it has none.
    package static func ownerName(of path: String) -> String? {
        guard let user = status(path)?.st_uid else { return nil }
        return withUnsafeTemporaryAllocation(of: CChar.self, capacity: 4_096) { buffer in
            var entry = passwd()
            var found: UnsafeMutablePointer<passwd>?
            guard let start = buffer.baseAddress,
                getpwuid_r(user, &entry, start, buffer.count, &found) == 0, found != nil,
                let name = entry.pw_name
            else { return "user \(user)" }
            return String(cString: name)
        }
    }

    /// The attributes; nil if the object does not exist or is not accessible.
    package static func status(_ path: [UInt8], followLast: Bool = true) -> stat? {
        var status = stat()
        let result = path.withPath { followLast ? stat($0, &status) : lstat($0, &status) }
        return result == 0 ? status : nil
    }

    /// The sorted names in a directory, without "." and "..".
    package static func names(in path: [UInt8]) -> Result<[[UInt8]], LocalError> {
        guard let directory = path.withPath({ opendir($0) }) else {
            return .failure(LocalError(code: errno))
        }
        defer { closedir(directory) }
        var names: [[UInt8]] = []
        let start = MemoryLayout<dirent>.offset(of: \.d_name)!
        errno = 0
        while let entry = readdir(directory) {
            // An entry is only as long as its name.
            let text = UnsafeRawPointer(entry) + start
            let count = strlen(text.assumingMemoryBound(to: CChar.self))
            let name = Array(UnsafeRawBufferPointer(start: text, count: count))
            if name != [0x2E], name != [0x2E, 0x2E] { names.append(name) }
            errno = 0
        }
        guard errno == 0 else { return .failure(LocalError(code: errno)) }
        return .success(names.sorted { $0.lexicographicallyPrecedes($1) })
    }

    /// Removes a directory recursively.
    package static func removeTree(_ path: [UInt8]) throws(MartletError) {
        if case .success(let names) = LocalFile.names(in: path) {
            for name in names {
                let child = path.appending(name)
                guard let status = status(child, followLast: false) else { continue }
                if status.st_mode & S_IFMT == S_IFDIR {
                    try removeTree(child)
                } else if child.withPath({ unlink($0) }) != 0 {
                    throw MartletError(errno: errno, child.text)
                }
            }
        }
        guard path.withPath({ rmdir($0) }) == 0 else {
            throw MartletError(errno: errno, path.text)
        }
    }

    /// Gives a tree to the owner of its parent directory. Does nothing unless run by root.
    package static func giveToOwner(ofFolderAbove path: String) throws(MartletError) {
        let path = absolute(path)
        let above = String(path[..<(path.lastIndex(of: "/") ?? path.startIndex)])
        guard geteuid() == 0, let owner = status(above.isEmpty ? "/" : above), owner.st_uid != 0
        else { return }
        func give(_ path: [UInt8]) throws(MartletError) {
            guard path.withPath({ lchown($0, owner.st_uid, owner.st_gid) }) == 0 else {
                throw MartletError(errno: errno, path.text)
            }
            guard let found = status(path, followLast: false), found.st_mode & S_IFMT == S_IFDIR
            else { return }
            for name in (try? names(in: path).get()) ?? [] {
                try give(path + [UInt8(ascii: "/")] + name)
            }
        }
        try give(path.pathBytes)
    }

    /// An absolute path; the last part need not exist.
    package static func absolute(_ path: String) -> String {
        if let real = real(path.pathBytes) { return real.text }
        if path.hasPrefix("/") { return path }
        guard let current = real([UInt8(ascii: ".")]) else { return path }
        let slash = UInt8(ascii: "/")
        var parts = current.split(separator: slash)
        for part in path.pathBytes.split(separator: slash) where part != [UInt8(ascii: ".")] {
            if part.elementsEqual("..".utf8) { _ = parts.popLast() } else { parts.append(part) }
        }
        return ([slash] + parts.joined(separator: [slash])).text
    }

    /// The path without symbolic links, "." and ".."; nil if it does not exist.
    package static func real(_ path: [UInt8]) -> [UInt8]? {
        guard let real = path.withPath({ realpath($0, nil) }) else { return nil }
        defer { free(real) }
        return Array(UnsafeRawBufferPointer(start: real, count: strlen(real)))
    }

    /// The target of a symbolic link; nil for any other object.
    package static func target(ofLink path: [UInt8], in directory: Int32 = AT_FDCWD) -> [UInt8]? {
        var bytes = [UInt8](repeating: 0, count: Limits.symlinkTarget + 1)
        let count = path.withPath { path in
            bytes.withUnsafeMutableBytes {
                readlinkat(
                    directory, path, $0.baseAddress!.assumingMemoryBound(to: CChar.self), $0.count)
            }
        }
        return count < 0 ? nil : Array(bytes[..<count])
    }
}

/// A system call's errno.
package struct LocalError: Error, Sendable {
    package var code: Int32
}

extension String {
    /// The path without its last component.
    package var directoryPart: String { pathBytes.directoryPart.text }
    /// The path's bytes for the C library.
    package func withPath<Value>(_ body: (UnsafePointer<CChar>) -> Value) -> Value {
        pathBytes.withPath(body)
    }
}

extension [UInt8] {
    /// The bytes as a path for the C library.
    package func withPath<Value>(_ body: (UnsafePointer<CChar>) -> Value) -> Value {
        (self + [0]).withUnsafeBytes {
            body($0.baseAddress!.assumingMemoryBound(to: CChar.self))
        }
    }
    /// A name below this directory.
    package func appending(_ name: [UInt8]) -> [UInt8] {
        last == UInt8(ascii: "/") ? self + name : self + [UInt8(ascii: "/")] + name
    }
    /// The path without its last component; "." if nothing remains.
    package var directoryPart: [UInt8] {
        let slash = UInt8(ascii: "/")
        guard let end = lastIndex(where: { $0 != slash }),
            let start = self[...end].lastIndex(of: slash)
        else { return [first == slash ? slash : UInt8(ascii: ".")] }
        return start == 0 ? [slash] : Array(self[..<start])
    }
    /// The last component. Final slashes are ignored.
    package var lastPart: [UInt8] { split(separator: UInt8(ascii: "/")).last.map(Array.init) ?? [] }
    /// The path stands for the content of a directory, as with cp(1).
    var endsInDot: Bool { lastPart == [UInt8(ascii: ".")] }

    /// A path, or the content of a file.
    package var text: String { String(path: self) }
    /// A name or path for messages, tables and JSON, with newlines escaped.
    package var name: String { String(name: self) }
}
