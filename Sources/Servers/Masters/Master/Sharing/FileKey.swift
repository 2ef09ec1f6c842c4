// The key under which the leader remembers recent and pending uses of a file.

import Base

/// A hash of a name, or an inode. A collision only adds holders to a removed file (K13).
struct FileKey: Identifier {
    let rawValue: UInt64

    static func inode(_ inode: InodeID) -> FileKey { FileKey(rawValue: inode.rawValue) }
    static func name(_ place: NamePlace) -> FileKey {
        let directory = place.parent.rawValue &* 0x9E37_79B9_7F4A_7C15
        return FileKey(rawValue: directory ^ UInt64(Checksum(of: place.name).value))
    }
}
