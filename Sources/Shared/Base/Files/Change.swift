// A client's change of the cell, from the mount to the masters' log: one type all the way. The
// client leaves out what the leader chooses (sets, holders), and the leader adds it.

/// What a client has done once (M12).
package indirect enum Change: Hashable, Sendable {
    /// -> created; an existing name is an error
    case create(Creation)
    /// -> entry
    case link(InodeID, parent: InodeID, name: [UInt8])
    /// `holders`: sessions that have the file open, as far as the leader knows (K13). -> done
    case unlink(parent: InodeID, name: [UInt8], holders: [SessionID] = [], by: Remover? = nil)
    /// -> done
    case removeDirectory(parent: InodeID, name: [UInt8], by: Remover? = nil)
    /// `holders`: sessions that have the file open that is replaced. `whiteout`: with its flag, and
    /// only then. -> done
    case rename(
        parent: InodeID, name: [UInt8], newParent: InodeID, newName: [UInt8],
        flags: RenameFlags, holders: [SessionID] = [], whiteout: Whiteout? = nil, by: Remover? = nil
    )
    /// -> entry
    case setAttributes(InodeID, AttributeChanges)
    /// Makes the file exactly `size` long. -> opened; or retry while it has too many cuts, or
    /// another session may append to it
    case truncate(InodeID, size: UInt64)
    /// Makes files long enough, one after the other: at most `Limits.extendedFiles`. `numbers`:
    /// what writes of this client got in their sets and no extend named yet. -> extended
    case extend([FileEnd], numbers: [SetNumber] = [])
    /// Gives the chunks from `first` on these places, one each; a chunk that has a place keeps
    /// it. -> layout of that range; or retry if a set can't take it
    case allocate(InodeID, first: UInt32, sets: [SetID])
    /// -> done
    case setExtendedAttribute(InodeID, name: [UInt8], value: [UInt8], flags: ExtendedFlags)
    /// -> done
    case removeExtendedAttribute(InodeID, name: [UInt8])
    /// Begins a session; the request's number is ignored, and `nonce` makes retries one.
    /// -> session
    case openSession(nonce: UInt64, label: String)
    /// -> orphans: unlinked files that the session is said to hold open
    case renewSession
    /// The session holds these unlinked files no longer. -> done
    case releaseOrphans([InodeID])
    /// -> done
    case closeSession
    /// -> done or refused
    case operate(Operation)
    /// Never waits. `waits`: its owner would, so whoever waited before comes first. -> opened, as
    /// of the grant; or held
    case lock(FileLock, waits: Bool = false)
    /// -> done; also where they were not held. One, or up to `Limits.unlocks` of whole files
    case unlock([FileLock])
    /// Inodes for the session to make by itself. -> reserved; none where the cell wants every
    /// change to be on disk before it is answered
    case reserve(UInt32)
    /// When inodes were read, 1 to `Limits.accesses`: that changes nothing else of them, and needs
    /// no right. Counts if they were not changed since. -> done
    case access([Access])
    /// What the session did by itself in directories that it has: 1 to `Limits.journalBatch`, in
    /// their order. -> done, or the session is over
    case journal([JournalEntry])
    /// Requests delegations, at most `Limits.grantedDirectories`. The first directory may have up
    /// to `names` entries; the others are optional. Requires log format 3. -> delegated
    case delegate([InodeID], names: UInt32)
    case volume(VolumeChange)
    /// Requires log format 4.
    case succeed(Succession)
    /// Requires log format 4. -> opened, with no chunks; entry, without a file; unmet; or extended,
    /// if the unreported writes have an outdated truncation number
    case publish(Publishing)
    /// Requires log format 4. -> done or unmet
    case remove(Removal)

    /// As the size of `truncate`: keeps the size and the times, and discards any data that lost
    /// writes have left beyond the end of the file (K21). Requires log format 3.
    package static let currentSize = UInt64.max

    /// The directory whose entries the change modifies, if there is exactly one.
    package var directory: InodeID? {
        switch self {
        case .create(let creation): creation.parent
        case .link(_, let parent, _), .unlink(let parent, _, _, _),
            .removeDirectory(let parent, _, _):
            parent
        case .rename(let parent, _, let newParent, _, _, _, _, _) where parent == newParent: parent
        default: nil
        }
    }

    /// Gives places to so many chunks from `first` on that have none; the leader chooses them.
    package static func allocate(_ inode: InodeID, first: UInt32, count: UInt32) -> Change {
        .allocate(inode, first: first, sets: Array(repeating: .none, count: Int(count)))
    }
}

/// A time at which somebody read an inode.
package struct Access: Hashable, Sendable {
    package var inode: InodeID
    package var time: Timestamp

    /// Both fields at once.
    package init(inode: InodeID, time: Timestamp) {
        self.inode = inode
        self.time = time
    }
}

/// A change that was made where only one client could, and its time there.
package struct JournalEntry: Hashable, Sendable {
    package var time: Timestamp
    package var change: Change

    /// Both fields at once.
    package init(time: Timestamp, change: Change) {
        self.time = time
        self.change = change
    }
}

/// The device file 0:0 that takes the old name in a rename.
package struct Whiteout: Hashable, Sendable {
    package var user: UInt32
    package var group: UInt32
    /// One that was reserved for the session; nil: the next free one.
    package var inode: InodeID?

    /// All fields at once.
    package init(user: UInt32, group: UInt32, inode: InodeID? = nil) {
        self.user = user
        self.group = group
        self.inode = inode
    }
}

/// A new inode and its first name.
package struct Creation: Hashable, Sendable {
    package var parent: InodeID
    /// Empty: a file that has none yet, and that the session has open.
    package var name: [UInt8]
    package var kind: FileKind
    /// 12 bits.
    package var mode: UInt16
    /// What the mode loses, unless the parent says what it shall be (`AccessList`).
    package var umask: UInt16
    package var user: UInt32
    /// Replaced by the parent's group where the parent is set-gid.
    package var group: UInt32
    /// Of a device file, else ignored.
    package var device: UInt32
    /// Of a symlink, else empty.
    package var target: [UInt8]
    /// Where a file's first chunk goes; nil or a set that can't take it: no place yet.
    package var set: SetID?
    /// The session has the new file open (K13). The leader remembers it; the log does not say it.
    package var isOpen: Bool
    /// Requests a delegation of the new directory, or, from log format 3 on, of the new file.
    package var isHeld: Bool
    /// One that was reserved for the session; nil: the next free one.
    package var inode: InodeID?

    /// All fields at once.
    package init(
        parent: InodeID, name: [UInt8], kind: FileKind, mode: UInt16, umask: UInt16 = 0,
        user: UInt32 = 0, group: UInt32 = 0, device: UInt32 = 0, target: [UInt8] = [],
        set: SetID? = nil, isOpen: Bool = false, isHeld: Bool = false, inode: InodeID? = nil
    ) {
        self.parent = parent
        self.name = name
        self.kind = kind
        self.mode = mode
        self.umask = umask
        self.user = user
        self.group = group
        self.device = device
        self.target = target
        self.set = set
        self.isOpen = isOpen
        self.isHeld = isHeld
        self.inode = inode
    }
}

extension Change {
    /// The names that a change of directory entries creates, removes or replaces.
    package var places: [NamePlace] {
        switch self {
        case .create(let creation): [NamePlace(parent: creation.parent, name: creation.name)]
        case .link(_, let parent, let name), .unlink(let parent, let name, _, _),
            .removeDirectory(let parent, let name, _):
            [NamePlace(parent: parent, name: name)]
        case .rename(let parent, let name, let newParent, let newName, _, _, _, _):
            [NamePlace(parent: parent, name: name), NamePlace(parent: newParent, name: newName)]
        case .publish(let request):
            [request.publication.place] + (request.publication.staged.map { [$0] } ?? [])
        case .remove(let removal): [removal.place]
        default: []
        }
    }

    /// The change with new holders for each name that it removes or replaces (K13).
    package func mappingHolders(_ transform: (NamePlace, [SessionID]) -> [SessionID]) -> Change {
        switch self {
        case .unlink(let parent, let name, let old, let remover):
            let holders = transform(NamePlace(parent: parent, name: name), old)
            return .unlink(parent: parent, name: name, holders: holders, by: remover)
        case .rename(let parent, let name, let to, let newName, let flags, let old, let left, _):
            return .rename(
                parent: parent, name: name, newParent: to, newName: newName, flags: flags,
                holders: transform(NamePlace(parent: to, name: newName), old), whiteout: left,
                by: remover)
        case .publish(var request):
            request.holders = transform(request.publication.place, request.holders)
            request.stagedHolders =
                request.publication.staged.map { transform($0, request.stagedHolders) } ?? []
            return .publish(request)
        case .remove(var removal):
            removal.holders = transform(removal.place, removal.holders)
            return .remove(removal)
        default: return self
        }
    }
}
