// Keeps programs from writing to the local disk while a mount is missing. The mount would later
// hide their files.
//
// The seal is the immutable flag. An extended attribute distinguishes it from a flag that an
// administrator has set. It outlasts the process that has set it, and ends with the next mount.

import CFuse
import Glibc
package import Platform

package struct MountPointSeal {
    private static let marker = "trusted.martlet.sealed"

    /// It stays valid under a mount.
    private let directory: Descriptor

    /// Nil if something is mounted there, or if the caller is not root.
    package init?(of point: MountPoint) {
        guard geteuid() == 0, point.entry == nil,
            case let file = open(point.path, O_RDONLY | O_DIRECTORY | O_CLOEXEC), file >= 0
        else { return nil }
        directory = Descriptor(owning: file)
    }

    package func set() throws(SystemCallError) {
        let flags = try flags()
        guard flags & ChattrFlags.immutable == 0 else { return }
        try check(fsetxattr(directory.number, Self.marker, "", 0, 0))
        try check(ChattrFlags.set(directory.number, flags | ChattrFlags.immutable))
    }

    func remove() throws(SystemCallError) {
        guard fgetxattr(directory.number, Self.marker, nil, 0) >= 0 else { return }
        try check(ChattrFlags.set(directory.number, try flags() & ~ChattrFlags.immutable))
        try check(fremovexattr(directory.number, Self.marker))
    }

    private func flags() throws(SystemCallError) -> Int32 {
        var flags: Int32 = 0
        try check(ChattrFlags.get(directory.number, &flags))
        return flags
    }
    private func check(_ result: Int32) throws(SystemCallError) {
        defer { withExtendedLifetime(directory) {} }
        if result < 0 { throw SystemCallError("changing its immutable flag") }
    }
}
