// The record of one inode. Data that few inodes have (extended attributes, symlink targets, chunks
// after the first, pending truncations) is in separate tables.

import Base

/// One inode: 96 bytes.
struct InodeRecord: Sendable {
    var generation: UInt32
    /// Nil if the slot is free. `size` is then the next free slot, or 0.
    var kind: FileKind?
    var flags: InodeFlags = []
    var mode: UInt16 = 0
    var links: UInt32 = 0
    var user: UInt32 = 0
    var group: UInt32 = 0
    /// Device: its number. File: the version of the first chunk. Directory: its `DirectoryTable`
    /// index.
    var auxiliary: UInt32 = 0
    /// File: its length. Symlink: the length of the target. Directory: the number of entries.
    var size: UInt64 = 0
    var accessed = Timestamp.zero
    var modified = Timestamp.zero
    var changed = Timestamp.zero
    /// The birth time; zero if unknown.
    var born = Timestamp.zero
    /// File: the replica set of the first chunk, or 0. Directory: the inode number of the parent.
    var place: UInt64 = 0
    /// The number of truncations that shortened the file.
    var truncation: UInt32 = 0
    /// The innermost volume that contains the inode.
    var volume = VolumeID.none
    /// The directory that contains a non-directory with one link (see `HomeTable`).
    var home: UInt64 = 0
    /// File: the number of changes of its content that did not make it longer. Two contents of a
    /// file never have the same size and version (K43).
    var contentVersion: UInt32 = 0
    /// The inode has no link and no holder, and only rows of deleted files keep it (V11).
    var isHidden = false
    /// For a directory, and for another inode with one link.
    var hint = NameHint()
}

extension InodeRecord {
    /// The checkpoint encoding. `kind` holds the kind in its lowest three bits, the flags
    /// `published`, `rewritten` and `linkable`, and whether a birth time and a content version
    /// follow. `mode` holds four flags above the twelve mode bits.
    var coded: (kind: UInt8, mode: UInt16) {
        let isLinkable: UInt8 = flags.contains(.linkable) ? 0x40 : 0
        let publication: UInt8 = (flags.rawValue & 0x60) >> 2
        let following: UInt8 = (born == .zero ? 0 : 0x80) | (contentVersion == 0 ? 0 : 0x20)
        return (
            (kind?.rawValue ?? 0) | publication | isLinkable | following,
            mode | UInt16(flags.rawValue & 0xF) << 12
        )
    }
    /// Decodes `coded`. Returns nil for an unknown kind.
    init?(generation: UInt32, kind code: UInt8, mode: UInt16) {
        self.init(generation: generation)
        kind = FileKind(rawValue: code & 7)
        guard code & 0x20 == 0 || kind == .file, kind != nil || code == 0 else { return nil }
        self.mode = mode & 0o7777
        flags = InodeFlags(rawValue: UInt8(mode >> 12) | (code & 0x40 == 0 ? 0 : 0x10))
        flags.formUnion(InodeFlags(rawValue: (code & 0x18) << 2))
    }
    /// The set of a file's first chunk.
    var firstSet: SetID? { kind == .file && place != 0 ? SetID(rawValue: place) : nil }
    /// What the inode counts against a quota while clients can see it.
    var usage: VolumeUsage { VolumeUsage(bytes: kind == .file ? size : 0, files: 1) }
    /// What the slot counts against a quota now.
    var charge: VolumeUsage { kind == nil || isHidden ? .zero : usage }

    func attributes(of inode: InodeID) -> Attributes {
        guard let kind else { preconditionFailure("a free slot") }
        let isDevice = kind == .characterDevice || kind == .blockDevice
        var attributes = Attributes(
            inode: inode, kind: kind, mode: mode, links: links, user: user, group: group,
            device: isDevice ? auxiliary : 0, size: size, accessed: accessed, modified: modified,
            changed: changed, born: born, flags: flags)
        attributes.volume = volume
        return attributes
    }
}

/// The encoding omits the volume, the home, the hint and `isHidden`.
extension InodeRecord: Coded {
    func encode(into writer: inout ByteWriter) {
        writer.write(coded.kind)
        writer.write(generation)
        writer.write(coded.mode)
        writer.write(links)
        writer.write(user)
        writer.write(group)
        // The index in the directory table is local to this master.
        writer.write(kind == .directory ? 0 : auxiliary)
        writer.write(truncation)
        writer.write(size)
        writer.write(place)
        writer.write(accessed)
        writer.write(modified)
        writer.write(changed)
        if born != .zero { writer.write(born) }
        if contentVersion != 0 { writer.write(contentVersion) }
    }
    init(from reader: inout ByteReader) throws(DecodeError) {
        let code = try reader.read(UInt8.self)
        let found = InodeRecord(generation: try reader.read(), kind: code, mode: try reader.read())
        guard let found else { throw .invalid(field: "kind of an inode", value: UInt64(code)) }
        self = found
        links = try reader.read()
        user = try reader.read()
        group = try reader.read()
        auxiliary = try reader.read()
        truncation = try reader.read()
        size = try reader.read()
        place = try reader.read()
        accessed = try reader.readTimestamp()
        modified = try reader.readTimestamp()
        changed = try reader.readTimestamp()
        if code & 0x80 != 0 { born = try reader.readTimestamp() }
        if code & 0x20 != 0 { contentVersion = try reader.read() }
        guard kind != .file || size <= Limits.fileSize else {
            throw .invalid(field: "size of a file", value: size)
        }
    }
}
