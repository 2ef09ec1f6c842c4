// The node's bind mounts and unmounts.
//
// Invariants:
//  1. Nothing here sends a request to a mounted file system, so a hung mount blocks no call.
//  2. The only removal is rmdir(2), which cannot reach the data of a volume.

import Base
import Glibc
import MartletKit
import Mount
import Platform

/// A copy of a mount that is not attached anywhere yet.
///
/// A remount does not propagate to other mount namespaces. A read-only bind mount must therefore
/// have its flags before it is attached, or the kubelet would see a writable one.
struct DetachedMount: ~Copyable {
    // OPEN_TREE_CLONE, AT_EMPTY_PATH and MOVE_MOUNT_F_EMPTY_PATH.
    private static let (clone, emptyPath, emptySource) = (UInt32(1), UInt32(0x1000), UInt32(4))
    /// Pairs of an MS_… flag and its MOUNT_ATTR_… flag. The last one is nosymfollow.
    private static let attributes: [(flag: Int, attribute: UInt64)] = [
        (MS_RDONLY, 1), (MS_NOSUID, 2), (MS_NODEV, 4), (MS_NOEXEC, 8), (256, 0x20_0000),
    ]
    private let descriptor: Int32

    /// `flags` are added to those of the original.
    init(copying path: String, flags: UInt) throws {
        let descriptor = open_tree(AT_FDCWD, path, Self.clone | UInt32(O_CLOEXEC))
        guard descriptor >= 0 else { throw DriverError(errno: errno, "cannot bind \(path)") }
        var change = mount_attr()
        change.attr_set = Self.attributes.filter { flags & UInt($0.flag) != 0 }
            .reduce(0) { $0 | $1.attribute }
        let size = MemoryLayout<mount_attr>.size
        guard mount_setattr(descriptor, "", Self.emptyPath, &change, size) == 0 else {
            let error = DriverError(errno: errno, "cannot set the flags of a bind of \(path)")
            close(descriptor)
            throw error
        }
        self.descriptor = descriptor
    }
    deinit { close(descriptor) }

    func attach(at path: String) throws {
        guard move_mount(descriptor, "", AT_FDCWD, path, Self.emptySource) != 0 else { return }
        throw DriverError(errno: errno, "cannot mount on \(path)")
    }
}

extension MountPoint {
    private static let unmountWait = Interval.seconds(20)

    /// The topmost mount here. Throws FAILED_PRECONDITION if it belongs to another file system.
    func martletEntry() throws -> MountEntry? {
        guard let entry else { return nil }
        guard entry.isMartlet else {
            throw DriverError(
                .failedPrecondition, "\(path) has a mount of \(entry.source) (\(entry.type))")
        }
        return entry
    }

    /// Creates the directory if it is missing. Returns whether it did.
    @discardableResult func makeDirectory() throws -> Bool {
        if mkdir(path, 0o750) == 0 { return true }
        guard errno != EEXIST else { return false }
        throw DriverError(.failedPrecondition, MartletError(errno: errno, "mkdir \(path)").message)
    }

    /// Removes the directory if it exists. Files in it stay, and fail the call.
    func removeDirectory() throws {
        guard rmdir(path) != 0, errno != ENOENT else { return }
        throw DriverError(errno: errno, "cannot remove the directory \(path)")
    }

    /// Detaches all Martlet mounts that are stacked here, whether they are live, hung or dead.
    func detachAll() throws {
        while let top = try martletEntry() {
            // The last unmount waits for pending writes, after it has left the mount table.
            let result = Monitor<Int32?>(nil)
            try unmountInBackground(.lazily) { code in result.update { $0 = code } }
            let code = result.wait(atMost: Self.unmountWait) { $0 }
            guard entry?.id == top.id else { continue }
            guard let code else { throw DriverError(.deadlineExceeded, "umount \(path) hangs") }
            throw DriverError(errno: code, "umount \(path)")
        }
    }
}
