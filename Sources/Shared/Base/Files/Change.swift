// A client's metadata update. The same type travels from the mount into the masters' log. The
// client omits the fields that the leader fills in: sets and holders.

/// An update that the masters execute exactly once (M12). `->` precedes the outcome of a success.
package indirect enum Change: Hashable, Sendable {
    /// -> created; an existing name is an error
    case create(Creation)
    /// -> entry
    case link(InodeID, parent: InodeID, name: [UInt8])
    /// `holders`: sessions that have the file open, as far as the leader knows (K13). -> done
    case unlink(parent: InodeID, name: [UInt8], holders: [SessionID] = [], by: Remover? = nil)
    /// -> done
    case removeDirectory(parent: InodeID, name: [UInt8], by: Remover? = nil)
    /// `holders`: the sessions that have the replaced file open. `whiteout` is set exactly if
    /// `flags` has that flag. -> done
    case rename(
        parent: InodeID, name: [UInt8], newParent: InodeID, newName: [UInt8],
        flags: RenameFlags, holders: [SessionID] = [], whiteout: Whiteout? = nil, by: Remover? = nil
    )
    /// -> entry
    case setAttributes(InodeID, AttributeChanges)
    /// Sets the size of the file. -> opened; or retry while the file has too many pending
    /// truncations, or another session may append to it
    case truncate(InodeID, size: UInt64)
    /// Raises the sizes of at most `Limits.extendedFiles` files, in order. `numbers`: the record
    /// numbers of this client's writes that no `extend` has reported yet. -> extended
    case extend([FileEnd], numbers: [SetNumber] = [])
    /// Assigns one set to each chunk from `first` on. A chunk that has a set keeps it. -> layout of
    /// that range; or retry if a set cannot take its chunk
    case allocate(InodeID, first: UInt32, sets: [SetID])
    /// -> done
    case setExtendedAttribute(InodeID, name: [UInt8], value: [UInt8], flags: ExtendedFlags)
    /// -> done
    case removeExtendedAttribute(InodeID, name: [UInt8])
    /// Opens a session. The request number is ignored, and `nonce` identifies retries. -> session
    case openSession(nonce: UInt64, label: String)
    /// -> orphans: the unlinked files that the masters consider open in this session
    case renewSession
    /// The session has closed these unlinked files. -> done
    case releaseOrphans([InodeID])
    /// -> done
    case closeSession
    /// -> done or refused
    case operate(Operation)
    /// Never blocks. With `waits`, the owner is prepared to wait, so earlier waiters go first.
    /// -> opened, with the state at the time of the grant; or held
    case lock(FileLock, waits: Bool = false)
    /// Releases one range, or up to `Limits.unlocks` locks of whole files. -> done, even if they
    /// were not held
    case unlock([FileLock])
    /// Reserves inode numbers for files that the session creates locally. -> reserved, with no
    /// inodes if the cell has turned journals off
    case reserve(UInt32)
    /// Sets the access times of 1 to `Limits.accesses` inodes, unless they have changed since. It
    /// changes nothing else, and needs no delegation. -> done
    case access([Access])
    /// The session's local changes in delegated directories, in order. There are 1 to
    /// `Limits.journalBatch`. -> done; after a failure, the session ends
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
    /// Replaces a chunk beyond the file's size, whose set is full, and discards the later ones
    /// (K60). The leader fills in the set, or nil if the cell has no room. Requires log format 6.
    /// -> opened, with a new truncation number; or done, if no other set can take the chunk yet
    case reallocate(LayoutChunk, to: SetID? = nil)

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

    /// Allocates `count` chunks from `first` on, in sets that the leader chooses.
    package static func allocate(_ inode: InodeID, first: UInt32, count: UInt32) -> Change {
        .allocate(inode, first: first, sets: Array(repeating: .none, count: Int(count)))
    }
}

/// An update of an inode's access time.
package struct Access: Hashable, Sendable {
    package var inode: InodeID
    package var time: Timestamp

    package init(inode: InodeID, time: Timestamp) {
        self.inode = inode
        self.time = time
    }
}

/// A change that a client made under a delegation, and its time on that client.
package struct JournalEntry: Hashable, Sendable {
    package var time: Timestamp
    package var change: Change
    /// Only a change that `hasAuthor` keeps it in its encoding.
    package var author: Author?

    package init(time: Timestamp, change: Change, author: Author? = nil) {
        self.time = time
        self.change = change
        self.author = author
    }
}

/// The device file 0:0 that takes the old name in a rename.
package struct Whiteout: Hashable, Sendable {
    package var user: UInt32
    package var group: UInt32
    /// An inode that the session has reserved; nil for the next free one.
    package var inode: InodeID?

    package init(user: UInt32, group: UInt32, inode: InodeID? = nil) {
        self.user = user
        self.group = group
        self.inode = inode
    }
}

/// A new inode and its first name.
package struct Creation: Hashable, Sendable {
    package var parent: InodeID
    /// Empty for a nameless file, which the session has open.
    package var name: [UInt8]
    package var kind: FileKind
    /// 12 bits.
    package var mode: UInt16
    /// The bits to clear in the mode, unless the parent has a default ACL (`AccessList`).
    package var umask: UInt16
    package var user: UInt32
    /// Replaced by the parent's group where the parent is set-gid.
    package var group: UInt32
    /// Only for a device file.
    package var device: UInt32
    /// Only for a symbolic link.
    package var target: [UInt8]
    /// The set for a file's first chunk. If it is nil or cannot take the chunk, none is allocated.
    package var set: SetID?
    /// The session has the new file open (K13). Only the leader's memory records this.
    package var isOpen: Bool
    /// Requests a delegation of the new directory, or, from log format 3 on, of the new file.
    package var isHeld: Bool
    /// An inode that the session has reserved; nil for the next free one.
    package var inode: InodeID?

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
