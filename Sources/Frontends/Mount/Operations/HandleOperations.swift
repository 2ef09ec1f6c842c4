// Lookups by file handle. A program such as an NFS server keeps a handle, and opens it after the
// kernel has evicted the file's name.
//
// Inode numbers are never reused (S8), so the generation is always 0. A handle finds its own file
// or none, even after a rename or in another mount of the same directory.

import Base
import CFuse
import Client
import Platform

/// "." and "..", which the kernel looks up only for file handles.
enum RelativeName {
    case itself
    case above

    /// Returns nil for any other name.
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
        // The masters keep a removed file until its last close has reached them. If it were open on
        // this mount, the kernel would have its inode, and would not ask.
        if found.kind != .directory, found.links == 0 { return request.fail(.stale) }
        var entry = fuse_entry_param(found)
        // The mounted directory has the node number 1, whatever its inode id is.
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
