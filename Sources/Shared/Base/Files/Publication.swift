// Changes that give a complete file its name, or remove a name, on a condition (K37, K38).

/// What a name must refer to for a change to take effect.
package enum NameCondition: Hashable, Coded {
    case any
    case absent
    /// The name refers to this inode, which still has this ctime.
    case unchanged(InodeID, changed: Timestamp)

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .any: writer.write(0 as UInt8)
        case .absent: writer.write(1 as UInt8)
        case .unchanged(let inode, let changed): writer.put(tag: 2, inode, changed)
        }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 0: self = .any
        case 1: self = .absent
        case 2: self = try .unchanged(reader.get(), changed: reader.get())
        case let tag: throw .invalid(field: "condition", value: UInt64(tag))
        }
    }
}

/// A directory that a publication creates.
package struct NewDirectory: Hashable, Coded {
    package var name: [UInt8]
    package var mode: UInt16
    /// The value of the publication's extended attribute for this directory.
    package var value: [UInt8]?

    package init(name: [UInt8], mode: UInt16, value: [UInt8]? = nil) {
        (self.name, self.mode, self.value) = (name, mode, value)
    }

    package func encode(into writer: inout ByteWriter) { writer.put(name, mode, value) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(name: reader.get(), mode: reader.get(), value: reader.get())
    }
}

/// The name, the size, the mtime and one extended attribute that a file gets in one change.
package struct Publication: Hashable, Coded {
    package static let maxDirectories = 512

    package var parent: InodeID
    /// Created below `parent`, each inside the previous one. The first must not exist.
    package var directories: [NewDirectory]
    /// The owner, the group and the umask of the new directories.
    package var user: UInt32
    package var group: UInt32
    package var umask: UInt16
    /// The file's name in the last directory.
    package var name: [UInt8]
    package var condition: NameCondition
    /// The name of an extended attribute in the `user` namespace.
    package var attribute: [UInt8]
    package var value: [UInt8]
    /// A longer file is truncated. A shorter one is refused.
    package var size: UInt64
    package var modified: Timestamp
    /// In a volume, the chunks are frozen so that the file can be cloned (V34).
    package var freezes: Bool
    /// A name that must exist and is removed: the file's own only name, or that of another file.
    /// No deleted file is kept for another file if the name is a `TemporaryKind.scratch`.
    package var staged: NamePlace?
    package var remover: Remover?
    /// If false, no deleted file is kept for a replaced name that is a `TemporaryKind.scratch`.
    package var keepsReplaced: Bool

    package init(
        parent: InodeID, directories: [NewDirectory] = [], user: UInt32, group: UInt32,
        umask: UInt16 = 0, name: [UInt8] = [], condition: NameCondition = .any, attribute: [UInt8],
        value: [UInt8] = [], size: UInt64 = 0, modified: Timestamp = .zero, freezes: Bool = false,
        staged: NamePlace? = nil, remover: Remover? = nil, keepsReplaced: Bool = true
    ) {
        (self.parent, self.directories) = (parent, directories)
        (self.user, self.group, self.umask) = (user, group, umask)
        (self.name, self.condition) = (name, condition)
        (self.attribute, self.value) = (attribute, value)
        (self.size, self.modified, self.freezes) = (size, modified, freezes)
        (self.staged, self.remover, self.keepsReplaced) = (staged, remover, keepsReplaced)
    }

    /// The entry of `parent` that is created or replaced.
    package var place: NamePlace {
        NamePlace(parent: parent, name: directories.first?.name ?? name)
    }

    package func encode(into writer: inout ByteWriter) {
        writer.put(parent, directories, user, group, umask, name, condition, attribute, value)
        writer.put(size, modified, freezes, staged, remover, keepsReplaced)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            parent: reader.get(), directories: reader.get(atMost: Self.maxDirectories),
            user: reader.get(), group: reader.get(), umask: reader.get(), name: reader.get(),
            condition: reader.get(), attribute: reader.get(), value: reader.get(),
            size: reader.get(), modified: reader.get(), freezes: reader.get(), staged: reader.get(),
            remover: reader.get(), keepsReplaced: reader.get())
    }
}

/// A publication with what the client and the leader add to it.
package struct Publishing: Hashable, Coded {
    package var publication: Publication
    /// The file, and the end of its acknowledged writes that no `extend` has reported; 0 if there
    /// are none. Nil creates only the directories, or marks one.
    package var file: FileEnd?
    /// As in `Change.extend`.
    package var numbers: [SetNumber]
    /// The sessions that may have the replaced file open, and those for a dropped staged file.
    package var holders: [SessionID] = []
    package var stagedHolders: [SessionID] = []

    package init(_ publication: Publication, file: FileEnd?, numbers: [SetNumber] = []) {
        (self.publication, self.file, self.numbers) = (publication, file, numbers)
    }

    /// Whether the change only sets the attribute of the existing directory `publication.name`.
    package var marksDirectory: Bool { file == nil && publication.directories.isEmpty }

    package func encode(into writer: inout ByteWriter) {
        writer.put(publication, file, numbers, holders, stagedHolders)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            reader.get(), file: reader.get(), numbers: reader.get(atMost: Limits.setNumbers))
        holders = try reader.get(atMost: Limits.sessions)
        stagedHolders = try reader.get(atMost: Limits.sessions)
    }
}

/// Removes the name of a file or of an empty directory.
package struct Removal: Hashable, Coded {
    package var place: NamePlace
    package var condition: NameCondition
    package var remover: Remover?
    /// If false, no deleted file is kept for a directory or a `TemporaryKind.scratch`.
    package var keepsDeleted: Bool
    /// The removal of a client key's directory fails with `inUse`. Requires
    /// `Rule.directoryConditions`.
    package var sparesKeys = false
    /// The sessions that may have the file open. The leader adds them.
    package var holders: [SessionID] = []

    package init(
        _ place: NamePlace, if condition: NameCondition, by remover: Remover? = nil,
        keepsDeleted: Bool = true
    ) {
        (self.place, self.condition) = (place, condition)
        (self.remover, self.keepsDeleted) = (remover, keepsDeleted)
    }

    package func encode(into writer: inout ByteWriter) {
        let flags: UInt8 = (keepsDeleted ? 1 : 0) | (sparesKeys ? 2 : 0)
        writer.put(place, condition, remover, flags, holders)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(reader.get(), if: reader.get(), by: reader.get())
        let flags = try reader.read(UInt8.self)
        guard flags < 4 else { throw .invalid(field: "flags of a removal", value: UInt64(flags)) }
        (keepsDeleted, sparesKeys) = (flags & 1 != 0, flags & 2 != 0)
        holders = try reader.get(atMost: Limits.sessions)
    }
}
