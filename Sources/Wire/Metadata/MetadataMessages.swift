// What clients ask the masters. Reads need no session; mutations are numbered and happen once
// (M12).

package import Base

/// A read-only request. The leader answers it under a lease or after a read index (M10, M11).
package enum MetadataQuery: Hashable, Sendable {
    /// -> entry
    case lookup(parent: InodeID, name: [UInt8])
    /// -> attributes
    case attributes(InodeID)
    /// -> bytes: the target
    case readLink(InodeID)
    /// -> directory: names after `cookie` (0: from the start), at most `limit`
    case readDirectory(InodeID, after: UInt64, limit: UInt32, withAttributes: Bool)
    /// -> bytes: the value
    case extendedAttribute(InodeID, name: [UInt8])
    /// -> names
    case extendedAttributes(InodeID)
    /// -> layout of `count` chunks from `first`
    case layout(InodeID, first: UInt32, count: UInt32)
    /// -> extended: for each file what it is now: `done` if it still has this truncation number,
    /// else `outdated`. It is also `outdated` if another session may have written to it since
    /// its change time was `modified`, unless that is zero. `end` is 1 if a read found a block
    /// missing; a file that lost data in a restore then fails with `io`. At most
    /// `Limits.extendedFiles`
    case look([FileEnd])
    /// -> opened; the leader remembers that the session has the file open (K13)
    case open(InodeID)
    /// -> done; one open less
    case close(InodeID)
    /// -> done; the session has these files open, though only a leader before this one was told;
    /// `isAll`: and no others. At most `Limits.openFiles`
    case opened([InodeID], isAll: Bool)
    /// -> sets: where they are now
    case sets([SetID])
    /// -> statistics
    case statistics
    /// -> status
    case status
    /// -> map: of sets after this one, and what is done about them
    case map(after: SetID)
    /// -> operations
    case operations
    /// -> clients: those after this one, some of them at a time
    case clients(after: SessionID)
    /// -> masters; any master answers, as far as it knows
    case masters
    /// -> done: it is under way, and `masters` tells how it ends; or refused
    case order(MasterOrder)
    /// -> checkpoint: the newest, of this slot or a later one; `retry` while it is being written
    case checkpoint(since: Slot)
    /// -> part: bytes of it from `offset` on; `stale` if the leader does not have it
    case part(CheckpointMark, CheckpointPart, offset: UInt32)
    /// -> held: the first lock of another owner that is in the way of this one; done: none is
    case obstacle(to: FileLock)
    /// -> done: it is this owner's turn to ask for the lock; held: it was not for so long.
    /// `Limits.lockPark` at the most
    case awaitLock(FileLock, atMost: Interval)
    /// -> wanted: what of this session is in the way of others. It has copies of directories from
    /// this leadership, and from no other. Answered within `Limits.lockPark`
    case wanted(Backlog, leader: UInt64)
    /// -> content: names of a directory after a cookie, for who has it, or a copy of it
    case content(InodeID, after: UInt64)
    /// -> entry: the session may have a copy of the directory (K17), by a number of its own; held:
    /// others change it
    case share(InodeID, number: UInt64, leader: UInt64)
    /// -> done: the session has no copies of these any more, of no directory if none is named,
    /// that it asked for up to this number. At most `Limits.copies`
    case unshare([InodeID], through: UInt64)
    /// -> facts
    case facts
    /// -> events: those after this one, some of them at a time
    case events(after: UInt64)
    /// -> keys: all; a restricted client gets its own
    case keys
    /// -> permits: for those of the chunks that a file has which this restricted client reaches
    case permits([ChunkID])
    /// -> cell
    case cell(CellQuery)
    /// -> spaceReserved
    case report(ClientReport)
    /// -> opened; like `open`, after the other writers of the file have flushed (K20)
    case openForWriting(InodeID)
    /// -> done; registers the files that the session has open for writing with a new leader
    case writing([InodeID])
    /// -> done; confirms a `flush` reply
    case flushed([InodeID])
    /// -> granted; or else the result of the lookup, or held for a listing
    case lease(LeaseRequest)
    /// -> done: other sessions' changes wait for these times; held: another leadership is in force
    case downgrade([KernelLease], leader: UInt64)
    /// -> done; a parked change with this number fails as interrupted, and is not executed
    case withdraw(RequestNumber)
    /// -> format: that of the masters' log
    case format
    /// -> checksums: of the names after a cookie
    case checksums(InodeID, after: UInt64)
    /// -> content: the entry with this name and a few that follow it; none if the name is absent
    case entries(InodeID, from: [UInt8])
    indirect case volume(VolumeQuery)
    /// -> abandoned: of the silent sessions, and of those that expired after this fence version
    case abandoned(since: UInt64)
    /// -> described
    indirect case describe(DescribeRequest)

    /// The inodes that it is about, or the directory of a name.
    package var subjects: [InodeID] {
        switch self {
        case .lookup(let inode, _), .attributes(let inode), .readLink(let inode),
            .readDirectory(let inode, _, _, _), .extendedAttribute(let inode, _),
            .extendedAttributes(let inode), .layout(let inode, _, _), .open(let inode),
            .share(let inode, _, _), .content(let inode, _), .openForWriting(let inode),
            .checksums(let inode, _), .entries(let inode, _), .volume(.chain(let inode, _)):
            [inode]
        case .lease(let request): [request.directory]
        case .describe(let request): [request.directory]
        case .volume(.listings(let directories, _, _)): directories
        case .look(let files): files.map(\.inode)
        case .obstacle(let lock), .awaitLock(let lock, _): [lock.inode]
        case .permits(let chunks): chunks.map(\.inode)
        default: []
        }
    }
}

package struct MetadataRequest: Message {
    package static let kind = FrameKind.metadataRequest
    package enum Body: Hashable, Sendable {
        case query(MetadataQuery)
        /// It goes through the masters' log.
        case change(Change)
    }
    /// `.none` is allowed for queries and openSession.
    package var session: SessionID
    /// The change's number; 0 for queries.
    package var number: RequestNumber
    /// The session's oldest change without an answer (M12).
    package var firstIncomplete: RequestNumber
    package var body: Body
    /// The client accepts annotated replies, and withdraws a change that it abandons. The leader
    /// parks only such requests. Requires `Feature.parking`.
    package var isExtended = false

    package init(session: SessionID, query: MetadataQuery) {
        self.session = session
        number = RequestNumber(rawValue: 0)
        firstIncomplete = RequestNumber(rawValue: 0)
        body = .query(query)
    }
    /// The protocol version that the request requires.
    package var version: UInt16 {
        switch body {
        case .query(.cell(.archive)): Feature.archive.version
        case .query(.cell(.grayFaults)): Feature.faultHistory.version
        case .query(.cell(.space)): Feature.spaceReserve.version
        case .query(.cell(.keys)), .query(.cell(.keyUse)): Feature.keyLists.version
        case .query(.cell(.hosts)), .query(.cell(.master)): Feature.hostFacts.version
        case .query(.cell(.orphans)): Feature.orphanedChunks.version
        case .query(.abandoned): Feature.keptPages.version
        case .query(.cell), .query(.report): Feature.diagnostics.version
        case .query(.openForWriting), .query(.writing), .query(.flushed),
            .change(.truncate(_, Change.currentSize)):
            Feature.sharedWriters.version
        case .query(.lease), .query(.downgrade), .query(.withdraw), .query(.format),
            .query(.checksums), .query(.entries), .change(.delegate):
            Feature.fileDelegations.version
        case .query(.volume(let query)): query.version
        case .query(.describe), .change(.publish), .change(.remove): Feature.publications.version
        case .change(.succeed): Feature.successions.version
        case .change(.volume(let change)): Feature.version(ofFormat: change.format)
        case .change(.operate(let operation)): Feature.version(ofFormat: operation.format)
        default: Hello.versions.lowerBound
        }
    }
    package init(
        session: SessionID, number: RequestNumber, firstIncomplete: RequestNumber,
        change: Change
    ) {
        self.session = session
        self.number = number
        self.firstIncomplete = firstIncomplete
        body = .change(change)
    }
}

/// Capacity and use of the cell, for statfs. Bytes are as one copy sees them.
package struct CellStatistics: Hashable, Sendable {
    package var capacity: UInt64
    package var free: UInt64
    package var files: UInt64

    package init(capacity: UInt64, free: UInt64, files: UInt64) {
        self.capacity = capacity
        self.free = free
        self.files = files
    }
}

package enum MetadataReply: Message {
    package static let kind = FrameKind.metadataReply
    /// To a change, and to questions about what changes tell of: names, files, locks.
    case outcome(Outcome)
    /// Ask this one, if it is known; and who the masters are (M17).
    case notLeader(MasterID?, Membership)
    case bytes([UInt8])
    case names([[UInt8]])
    /// `atEnd`: no name follows the last one.
    case directory([DirectoryEntry], atEnd: Bool)
    case sets([SetView])
    case statistics(CellStatistics)
    case status(CellStatus)
    case map(SetMap)
    case operations(CellOperations)
    case clients([ClientView])
    case masters(MastersView)
    case checkpoint(CheckpointMark)
    /// Bytes of a part of a checkpoint that has `length` of them.
    case part(length: UInt32, [UInt8])
    /// Files to whose end others want to write, and directories that they need; `shared`: those of
    /// which copies are in the way; `leader`: the leadership that says so.
    case wanted([InodeID], shared: [InodeID] = [], leader: UInt64 = 0)
    case content(DirectoryContent)
    case facts(CellFacts)
    case events([CellEvent])
    case keys([ClientKey])
    case permits([Permit])
    /// A reply to a restricted client, with permits for the chunks that it names.
    indirect case permitted([Permit], MetadataReply)
    case cell(CellReply)
    case spaceReserved(SpaceReservation)
    /// Answers `wanted`: the session must flush these files and confirm with `flushed`.
    case flush([InodeID])
    /// Answers `lookup` for a directory that is delegated to another session. The inode number
    /// and the kind are current; the other attributes may be stale.
    case delegated(Attributes)
    /// Leases or delegations, and the locations of some of their files' replica sets.
    case granted([DirectoryGrant], sets: [SetView])
    /// An outcome with notes, for an extended request.
    case annotated(Outcome, ReplyNotes)
    case format(UInt16)
    case checksums(NameChecksums)
    indirect case volume(VolumeReply)
    case abandoned(AbandonedFiles)
    indirect case described(DescribeReply)
    /// The reply to a request for a lock or a delegation, with the version of the fence list that
    /// the client's writes must name from now on (K9). It may contain `permitted`.
    indirect case fenced(UInt64, MetadataReply)
}
