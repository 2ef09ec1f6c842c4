// Lookups of what is known by its number alone: a program that keeps a handle of a file, as NFS
// servers do, opens it by that when the kernel has long forgotten the file's name.
//
// Inode numbers are never given out again (S8), so a handle finds its own file or none, also after
// a rename or in another mount of the same directory, and the generation is always 0.

import Base
import CFuse
import Client
import Synchronization

/// "." and "..", which the kernel looks up for handles only.
enum RelativeName {
    case itself
    case above

    /// nil for all other names.
    init?(_ name: UnsafePointer<CChar>) {
        let dot = CChar(UInt8(ascii: "."))
        guard name[0] == dot else { return nil }
        if name[1] == 0 {
            self = .itself
        } else if name[1] == dot, name[2] == 0 {
            self = .above
        } else {
            return nil
        }
    }
}

extension FuseOperations {
    func look(_ request: FuseRequest, _ number: fuse_ino_t, _ name: RelativeName) {
        let found = request.attempt { (cancellation) throws(FileError) in
            switch name {
            case .itself: try fileSystem.attributes(inode(number), cancellation)
            case .above: try fileSystem.lookup(inode(number), Array("..".utf8), cancellation)
            }
        }
        guard let found else { return }
        var entry = fuse_entry_param(found)
        // The kernel knows the directory that is mounted by another number than the cell.
        if found.inode == root {
            entry.ino = fuse_ino_t(FUSE_ROOT_ID)
        } else if name == .itself, found.kind == .directory {
            entry.ino = number
            nodes.withLock { $0.add(number, at: nil) }
        } else {
            entry.ino = retain(found, at: nil, for: request) ?? entry.ino
        }
        request.reply(entry: entry)
    }
}
