// The file tree: inodes, directory entries, attributes, chunk locations and locks.
//
// A master holds the complete tree. A mount holds a partial tree of the directories that are
// delegated to it, and applies the same rules to it. The tree knows nothing of servers, session
// lifetimes or the key table: the caller checks a change against those first. Other modules can
// read the tables, but only the methods of `FileTree` change them.
//
// Invariants:
//  1. A refused change alters nothing that a client can see.
//  2. An inode exists while it has a link, a session holds it open (K13), or it is kept as a
//     deleted file (V11).

package import Base

package struct ChangeContext: Sendable {
    /// The timestamp for changed inodes: the cell's date, or the time of a journal entry.
    package let time: Timestamp
    /// The master replays the change from a journal. The client has already reported success to
    /// the application, so the master cannot refuse it.
    package let isReplay: Bool
    package let rules: Rules
    /// The session whose allowance covers the growth that the change causes (V8).
    var spender = SessionID.none
    /// The label of that session, and the process that removes a name.
    package var client = ""
    var remover: Remover?

    package init(time: Timestamp, isReplay: Bool = false, rules: Rules) {
        self.time = time
        self.isReplay = isReplay
        self.rules = rules
    }
}

/// A value type: a copy shares its memory with the original until one of them changes.
package struct FileTree: Sendable {
    private let passing = PassedByAddress()
    var inodes: InodeTable
    var directories = DirectoryTable()
    var targets = OrderedTable<SymlinkTarget>()
    var xattrs = ExtendedAttributeTable()
    var homes = HomeTable()
    var volumeFiles = VolumeFiles()
    package var calendar = CellCalendar()
    package internal(set) var orphans = OrphanTable()
    package internal(set) var chunks: ChunkMap
    package internal(set) var locks = LockTable()
    package internal(set) var delegations = Delegations()
    package internal(set) var volumes = VolumeTable()
    package internal(set) var leases = LeaseTable()
    @Indirect package internal(set) var conversions = Conversions()
    @Indirect package internal(set) var snapshots = SnapshotTable()
    @Indirect package internal(set) var history = HistoryTable()
    package internal(set) var layers = LayerTable()
    @Indirect package internal(set) var deleted = DeletedFiles()
    @Indirect package internal(set) var changes = ChangeHistory()
    /// The client whose command is being applied, while the cell keeps a history of changes.
    @Indirect package var changeSource = ChangeSource.none
    /// The inode that `create(like:)` is giving its attributes, which are no change of their own.
    var newestSlot = 0
    /// Memory for the encoding of one item of the history.
    var scratch = ByteWriter()
    /// False for a partial tree, and until a checkpoint has been read.
    var keepsAccounts = false
    var pendingTotals = PendingTotals()
    /// Events that the caller has not taken yet.
    var events: [VolumeEvent] = []
    /// The sum of all file sizes. It needs 128 bits because each size can reach 2^44.
    var fileBytes: UInt128 = 0
    /// The truncation number of a new file. Lower truncation numbers and chunk versions predate
    /// the last metadata restore; 0 if there was none.
    package internal(set) var firstTruncation: UInt32 = 0
    /// The log has format 6. The end of a session can thaw a file, and has no `context` to ask.
    package var codesSmallChunks = false
    private var activeContext: ChangeContext?

    init(isPartial: Bool, lastOrder: UInt64 = 0) {
        inodes = InodeTable(isPartial: isPartial)
        chunks = ChunkMap(isPartial: isPartial, lastOrder: lastOrder)
    }

    /// Creates a complete tree that contains only the root directory.
    package init(rootMode: UInt16, rootUser: UInt32, rootGroup: UInt32) {
        self.init(isPartial: false)
        keepsAccounts = true
        var root = InodeRecord(generation: 0, kind: .directory)
        root.mode = rootMode & 0o7777
        root.links = 2
        root.user = rootUser
        root.group = rootGroup
        root.place = InodeID.root.rawValue
        root.auxiliary = directories.add()
        let slot = addRecord(root)
        precondition(inodes.id(slot) == .root)
    }

    /// The context of the change in progress. There is none between changes, because a master that
    /// has read a checkpoint would not know it.
    @inline(__always) var context: ChangeContext {
        guard let activeContext else { preconditionFailure("only a change has a context") }
        return activeContext
    }
    @inline(__always) mutating func beginChange(_ context: ChangeContext) {
        precondition(activeContext == nil, "the previous change has ended")
        activeContext = context
    }
    @inline(__always) mutating func endChange() { activeContext = nil }
    @inline(__always) package var keepsChanges: Bool { hasVolumes && !changes.isEmpty }
    @inline(__always) var recordsChanges: Bool { keepsChanges && activeContext != nil }

    /// Throws if the change is malformed, or if an immutable or append-only flag forbids it.
    package func validate(_ change: Change) throws(FileError) {
        if let fault = change.fault { throw fault }
        if isForbidden(change) { throw .notPermitted }
    }

    /// Applies a change that passed `validate` and `admit`. The replica sets that it names must
    /// accept the new chunks, and the holders that it names must be live sessions.
    package mutating func perform(
        _ change: Change, by session: SessionID, _ context: ChangeContext
    ) throws(FileError) -> Outcome {
        var context = context
        if case .volume = change {} else { context.spender = session }
        if hasVolumes { context.remover = change.remover }
        beginChange(context)
        defer { endChange() }
        switch change {
        case .create(let creation): return try create(creation, by: session)
        case .link(let inode, let parent, let name):
            return try link(inode, parent, name, by: session)
        case .unlink(let parent, let name, let holders, _): return try unlink(parent, name, holders)
        case .removeDirectory(let parent, let name, _): return try removeDirectory(parent, name)
        case .rename(
            let parent, let name, let newParent, let newName, let flags, let holders, let whiteout,
            _):
            return try rename(
                parent, name, newParent, newName, flags, holders, whiteout: whiteout, by: session)
        case .publish(let request): return try publish(request, by: session)
        case .remove(let removal): return try remove(removal)
        case .setAttributes(let inode, let changes): return try setAttributes(inode, changes)
        case .truncate(let inode, let size):
            // The unsent writes of an appending client would land beyond a hole.
            let append = FileLock(inode: inode, flavour: .append, owner: 0)
            if locks.obstacle(to: append, of: session) != nil { return .retry }
            return try truncate(inode, size)
        case .extend(let files, _): return extend(files)
        case .allocate(let inode, let first, let sets):
            let missing = try missingChunks(of: inode, first: first, count: sets.count)
            return try allocate(inode, first, sets, at: missing)
        case .reallocate(let place, let set): return try reallocate(place, in: set ?? SetID.none)
        case .setExtendedAttribute(let inode, let name, let value, let flags):
            return try setExtendedAttribute(inode, name, value, flags)
        case .removeExtendedAttribute(let inode, let name):
            return try removeExtendedAttribute(inode, name)
        case .access(let accesses):
            note(accesses)
            return .done
        case .releaseOrphans(let inodes):
            for inode in inodes { release(inode, by: session) }
            return .done
        case .lock(let request, _): return try lock(request, by: session)
        case .unlock(let ranges): return try unlock(ranges, by: session)
        case .delegate(let directories, _): return try delegate(directories, to: session)
        case .reserve(let count): return reserve(count, for: session)
        case .volume(let change): return try perform(change, by: session)
        case .openSession, .renewSession, .closeSession, .operate, .journal, .succeed:
            throw .invalid
        }
    }

    /// Releases the orphans, inode reservations and locks of a session that has ended. With
    /// `retainsLocks`, its writes may still arrive, so its locks wait for `freeLocks` (K8).
    /// Returns true if the session had a write lease, and so must be fenced (V1).
    package mutating func endSession(_ session: SessionID, retainsLocks: Bool) -> Bool {
        for inode in orphans.inodes(heldBy: session, limit: .max) { release(inode, by: session) }
        for inode in delegations.reservations(of: session) {
            delegations.removeReservation(inode, of: session)
            inodes.cancelReservation(inode)
        }
        if retainsLocks {
            locks.retain(forExpired: session)
        } else {
            for held in locks.all(of: session) { locks.remove(held) }
        }
        return endVolumeSession(session, isLost: retainsLocks)
    }

    /// Sets the owner of the root directory, unless its ctime differs from `changed`.
    package mutating func setRootOwner(_ user: UInt32, _ group: UInt32, changed: Timestamp) -> Bool
    {
        guard let root = inodes.find(.root), inodes[root].changed == changed else { return false }
        self[root].user = user
        self[root].group = group
        return true
    }
}
