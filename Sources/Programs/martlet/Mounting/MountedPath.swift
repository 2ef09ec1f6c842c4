// A local path on a Martlet mount. It need not exist.

import Base
import Glibc
import MartletKit
import Mount
import Platform

struct MountedPath {
    let mount: MountEntry
    /// The directories from the mount point to the innermost one that exists.
    let existing: [[UInt8]]
    /// The remaining components. A symbolic link in the last one is not followed.
    let rest: [[UInt8]]

    static func names(of path: String) -> PathNames { path.pathBytes.pathNames }

    private static let dot = Array(".".utf8)
    private static let dots = Array("..".utf8)

    /// Makes a relative path absolute if the working directory has been removed.
    private static func anchored(_ path: String) -> [UInt8] {
        var status = stat()
        guard path.utf8.first != UInt8(ascii: "/"),
            stat(".", &status) != 0 || LocalFile.real(dot) == nil,
            var former = LocalFile.target(ofLink: "/proc/self/cwd".pathBytes)
        else { return path.pathBytes }
        let note = " (deleted)".utf8
        if former.suffix(note.count).elementsEqual(note) { former.removeLast(note.count) }
        let parts = names(of: path).filter { $0 != dot }
        let upward = parts.prefix { $0 == dots }.count
        for _ in 0..<upward { former = former.directoryPart }
        return parts.dropFirst(upward).reduce(former) { $0.appending($1) }
    }

    /// Returns nil if the path is on another file system.
    init?(_ path: String) {
        var (head, rest) = (Self.anchored(path), [[UInt8]]())
        var status = stat()
        while head.withPath({ rest.isEmpty ? lstat($0, &status) : stat($0, &status) }) != 0
            || status.st_mode & S_IFMT != S_IFDIR
        {
            guard head != Self.dot, let name = Self.names(of: head.text).last, name != Self.dots
            else {
                return nil
            }
            if name != Self.dot { rest.insert(name, at: 0) }
            head = head.directoryPart
        }
        let real = Self.names(of: LocalFile.absolute(head.text))
        let found = MountEntry.all().last {
            $0.isDevice(status.st_dev) && real.starts(with: Self.names(of: $0.path))
        }
        guard let found, found.isMartlet else { return nil }
        (mount, self.rest) = (found, rest)
        existing = Array(real.dropFirst(Self.names(of: found.path).count))
    }

    /// The local path of the innermost directory that exists.
    var directory: [[UInt8]] { Self.names(of: mount.path) + existing }

    /// The inode and the ctime of that directory.
    var identity: (inode: InodeID, changed: Timestamp)? {
        stat(of: RemotePath(names: directory).bytes).map { ($0.inode, $0.changed) }
    }
}

extension stat {
    /// Like fstatat(2), but also for a path beyond PATH_MAX. Nil leaves the cause in `errno`.
    init?(of path: [UInt8], in directory: Int32 = AT_FDCWD, flags: Int32 = 0) {
        self.init()
        guard path.count >= PATH_MAX,
            let cut = path[1..<Int(PATH_MAX) - 1].lastIndex(of: UInt8(ascii: "/"))
        else {
            guard path.withPath({ fstatat(directory, $0, &self, flags) }) == 0 else { return nil }
            return
        }
        let inner = Array(path[..<cut]).withPath {
            openat(directory, $0, Descriptor.pathOnly | O_DIRECTORY | O_CLOEXEC)
        }
        guard inner >= 0 else { return nil }
        defer { close(inner) }
        guard let found = stat(of: [UInt8(ascii: ".")] + path[cut...], in: inner, flags: flags)
        else { return nil }
        self = found
    }

    var inode: InodeID { InodeID(rawValue: UInt64(st_ino)) }
    var changed: Timestamp {
        Timestamp(nanoseconds: Int64(st_ctim.tv_sec) * 1_000_000_000 + Int64(st_ctim.tv_nsec))
    }
}

extension MountPoint {
    private static let reportedLosses = Locked<Set<String>>([])

    /// Reports "PATH: LOSS" once, although both a guard and a `LossRecord` may have it.
    static func reportEarlierLoss(_ loss: String) {
        guard reportedLosses.withLock({ $0.insert(loss).inserted }) else { return }
        Warnings.report("the earlier mount on \(loss)")
    }

    /// Prepares for a new mount. Nothing else would report the loss of a dead mount afterwards.
    func replaceDeadMount() throws(MartletError) {
        if isMartlet, let loss = entry.flatMap(MountGuard.loss) {
            Self.reportEarlierLoss("\(path): \(loss)")
        }
        do throws(MountError) { try makeFree() } catch { throw MartletError(error) }
    }
}
