// The listings of deleted files, and the change that restores one. They require log format 4.

/// Narrows a request to what one user may do below one directory. The client's key applies too.
package struct UserScope: Hashable, Listed {
    /// Paths are relative to this directory. With a client key, the root is the key's directory.
    package var base: InodeID
    /// User 0 passes every check.
    package var user: UInt32
    /// The first is the primary group.
    package var groups: [UInt32]

    package init(base: InodeID = .root, user: UInt32 = 0, groups: [UInt32] = []) {
        (self.base, self.user, self.groups) = (base, user, groups)
    }

    package static let fields = Fields(Self.init, Field(\.base), Field(\.user), Field(\.groups))
}

/// Who removed a name, and how.
package struct DeletedOrigin: Hashable, Coded {
    /// None for a name that was removed before log format 4.
    package var session = SessionID.none
    /// The label of that session.
    package var client = ""
    /// Nil if the client has named no process.
    package var remover: Remover?
    /// The mtime of the directory just before the removal.
    package var parentModified: Timestamp?
    /// A program has removed its own journal, lock file or scratch file.
    package var isTemporary = false
    /// A rename has replaced the name.
    package var isReplaced = false

    package init() {}

    package func encode(into writer: inout ByteWriter) {
        writer.put(session, client, remover, parentModified, isTemporary, isReplaced)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        (session, client, remover) = try (reader.get(), reader.get(), reader.get())
        (parentModified, isTemporary, isReplaced) = try (reader.get(), reader.get(), reader.get())
    }
}

/// A removed name as one caller sees it.
package struct DeletedEntry: Hashable, Coded {
    package enum State: UInt8, CaseIterable, Coded {
        case kept = 1
        /// A client may still have the file open.
        case held
        /// The entry only marks the progress of a restore, and provides a directory's attributes.
        case restored
    }
    package var file: DeletedFile
    /// The directory that contained the name.
    package var parent: InodeID
    package var origin = DeletedOrigin()
    package var state = State.kept
    /// False for another user's directory, which is restored only on the way to the caller's files.
    package var isOwn = true
    package var isPermitted = true

    package init(_ file: DeletedFile, parent: InodeID) { (self.file, self.parent) = (file, parent) }

    package func encode(into writer: inout ByteWriter) {
        writer.put(file, parent, origin, state, isOwn, isPermitted)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(reader.get(), parent: reader.get())
        (origin, state) = try (reader.get(), reader.get())
        (isOwn, isPermitted) = try (reader.get(), reader.get())
    }
}

/// What a restore must know about a live directory before its first change.
package struct DirectoryProbe: Hashable, Coded {
    package enum Obstacle: UInt8, CaseIterable, Coded {
        case mirror = 1
        case readOnly, immutable, denied
    }
    /// The unused part of a quota.
    package struct Room: Hashable, Listed {
        package var volume: VolumeID
        package var free: VolumeUsage

        package init(_ volume: VolumeID, free: VolumeUsage) {
            (self.volume, self.free) = (volume, free)
        }
        package static let fields = Fields(Self.init, Field(\.volume), Field(\.free))
    }
    /// The most names in one probe.
    package static let names = 48

    package var volume: VolumeID
    /// The present object of each requested name.
    package var children: [Attributes?]
    /// What keeps the caller from adding names.
    package var obstacle: Obstacle?
    /// One for each enclosing quota.
    package var rooms: [Room] = []

    package init(volume: VolumeID, children: [Attributes?]) {
        (self.volume, self.children) = (volume, children)
    }

    package func encode(into writer: inout ByteWriter) {
        writer.put(volume, children, obstacle, rooms)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(volume: reader.get(), children: reader.get())
        (obstacle, rooms) = try (reader.get(), reader.get())
    }
}

/// Adds one name of a restored tree.
package struct Undeletion: Hashable, Coded {
    package enum Source: Hashable, Sendable {
        case deleted(DeletedKey)
        /// A new directory with the owner and the permissions of a live one.
        case directory(like: InodeID)
    }
    package var source: Source
    package var place: NamePlace
    /// The mtime that the parent keeps, if it is the restored directory of the deleted name.
    package var parentModified: Timestamp?
    package var scope = UserScope()

    package init(_ source: Source, parent: InodeID, name: [UInt8]) {
        (self.source, place) = (source, NamePlace(parent: parent, name: name))
    }

    package func encode(into writer: inout ByteWriter) {
        switch source {
        case .deleted(let key): writer.put(false, key)
        case .directory(let model): writer.put(true, model)
        }
        writer.put(place, parentModified, scope)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        source = try reader.readBool() ? .directory(like: reader.get()) : .deleted(reader.get())
        (place, parentModified, scope) = try (reader.get(), reader.get(), reader.get())
    }
}

extension VolumeChange {
    /// Both forms of a restore in the newer form.
    package var undeletion: Undeletion? {
        switch self {
        case .undelete(let key, let parent, let name):
            Undeletion(.deleted(key), parent: parent, name: name)
        case .restoreDeleted(let undeletion): undeletion
        default: nil
        }
    }
}
