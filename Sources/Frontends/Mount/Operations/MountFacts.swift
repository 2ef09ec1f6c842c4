// What a mount tells `martlet share` about itself. The mount table lacks most of it.

package import Base
import CFuse
import Client
import ClientSessions
import Glibc
package import Platform

/// The value of an extended attribute that every inode has, and that is never listed. A later
/// release may append fields.
package struct MountFacts: Coded {
    package enum Key: UInt8, CaseIterable, Coded {
        case unrestricted = 1
        case squashingRoot, personal
    }
    static let attribute = "martlet.mount"

    package var cell: CellID
    /// The directory that is mounted.
    package var root: InodeID
    package var key: Key
    package var admitsAllUsers: Bool
    package var hasAccessLists: Bool
    /// Whether changes are durable on return for an NFS server beside the caller (K62).
    package var servesGanesha: Bool
    /// The same for the kernel's server.
    package var servesKernel: Bool
}

extension MountFacts {
    /// Returns nil if the mount runs an earlier release.
    package static func read(from mount: MountEntry) throws(SystemCallError) -> MountFacts? {
        var bytes = [UInt8](repeating: 0, count: 4_096)
        let count = bytes.withUnsafeMutableBytes {
            getxattr(mount.path, attribute, $0.baseAddress, $0.count)
        }
        guard count >= 0 || errno == ENODATA else { throw SystemCallError(mount.path) }
        var reader = ByteReader(bytes[..<max(count, 0)])
        return try? MountFacts(from: &reader)
    }

    package func encode(into writer: inout ByteWriter) {
        writer.write(cell)
        writer.put(root, key, admitsAllUsers, hasAccessLists, servesGanesha, servesKernel)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            cell: reader.readCell(), root: reader.get(), key: reader.get(),
            admitsAllUsers: reader.get(), hasAccessLists: reader.get(), servesGanesha: reader.get(),
            servesKernel: reader.get())
    }
}

extension FuseOperations {
    func facts(for request: FuseRequest) -> [UInt8] {
        let key: MountFacts.Key =
            fileSystem.ownKey?.account != nil
            ? .personal : rootAccount != nil ? .squashingRoot : .unrestricted
        // The mount recognizes a server only if its own /proc shows the caller. Kernel threads are
        // visible only in the first pid namespace.
        let hasOwnTable = readSmallFile("/proc/self/stat").hasPrefix("\(getpid()) ")
        let seesCaller = hasOwnTable && readProcessFile("comm", of: request.thread) != nil
        let seesKernel = seesCaller && readProcessFile("comm", of: 2) == "kthreadd\n"
        var writer = ByteWriter()
        writer.put(
            MountFacts(
                cell: cell, root: root, key: key,
                admitsAllUsers: geteuid() == 0 || options.texts.contains("allow_other"),
                hasAccessLists: options.hasAccessLists,
                servesGanesha: seesCaller || options.areSynchronous,
                servesKernel: seesKernel || options.areSynchronous))
        return writer.bytes
    }
}
