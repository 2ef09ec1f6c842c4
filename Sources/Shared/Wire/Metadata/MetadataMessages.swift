// The requests of clients to the masters, and their replies. A change is numbered, and is executed
// once (M12).

package import Base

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
    /// Only a change has one.
    package var author: Author?

    package init(session: SessionID, query: MetadataQuery) {
        self.session = session
        number = RequestNumber(rawValue: 0)
        firstIncomplete = RequestNumber(rawValue: 0)
        body = .query(query)
    }
    /// The request as the previous release decodes it.
    package var withoutAuthors: MetadataRequest {
        guard case .change(let change) = body else { return self }
        var request = self
        (request.body, request.author) = (.change(change.withoutAuthors), nil)
        return request
    }
    /// Whether a master of the previous release would close the connection at this request.
    package var needsUpgrade: Bool {
        switch body {
        case .change(let change): change.needsUpgrade
        case .query(.session(.report(let report))): report.writesBack != nil
        case .query(.session(.registered)), .query(.read(.locks)),
            .query(.read(.volume(.permissions))),
            .query(.read(.volume(.hiddenChunks))),
            .query(.read(.volume(.parents))), .query(.read(.volume(.verdicts))),
            .query(.read(.volume(.account))),
            .query(.admin(.cell(.keyActivity))), .query(.admin(.cell(.keySecrets))),
            .query(.admin(.cell(.encryption))), .query(.admin(.cell(.certificate))),
            .query(.admin(.cell(.notifications))), .query(.admin(.cell(.checkIn))),
            .query(.admin(.cell(.diskLabels))):
            true
        case .query: false
        }
    }
    package init(
        session: SessionID, number: RequestNumber, firstIncomplete: RequestNumber,
        change: Change, author: Author? = nil
    ) {
        self.author = author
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
    indirect case notLeader(MasterID?, Membership)
    case bytes([UInt8])
    case names([[UInt8]])
    /// `atEnd`: no name follows the last one.
    case directory([DirectoryEntry], atEnd: Bool)
    case sets([SetView])
    case statistics(CellStatistics)
    indirect case map(SetMap)
    indirect case operations(CellOperations)
    case clients([ClientView])
    indirect case masters(MastersView)
    case checkpoint(CheckpointMark)
    /// Bytes of a part of a checkpoint that has `length` of them.
    case part(length: UInt32, [UInt8])
    /// Files to whose end others want to write, and directories that they need; `shared`: those of
    /// which copies are in the way; `leader`: the leadership that says so.
    case wanted([InodeID], shared: [InodeID] = [], leader: UInt64 = 0)
    indirect case content(DirectoryContent)
    indirect case facts(CellFacts)
    case events([CellEvent])
    case keys([ClientKey])
    case permits([Permit])
    /// A reply to a restricted client, with permits for the chunks that it names.
    indirect case permitted([Permit], MetadataReply)
    indirect case cell(CellReply)
    indirect case spaceReserved(SpaceReservation)
    /// Answers `wanted`: the session must flush these files and confirm with `flushed`.
    case flush([InodeID])
    /// Answers `lookup` for a directory that is delegated to another session. The inode number
    /// and the kind are current; the other attributes may be stale.
    indirect case delegated(Attributes)
    /// Leases or delegations, and the locations of some of their files' replica sets.
    case granted([DirectoryGrant], sets: [SetView])
    indirect case annotated(Outcome, ReplyNotes)
    case format(UInt16)
    case checksums(NameChecksums)
    case locks([FileLock])
    indirect case volume(VolumeReply)
    case abandoned(AbandonedFiles)
    indirect case described(DescribeReply)
    /// The reply to a request for a lock or a delegation, with the version of the fence list that
    /// the client's writes must name from now on (K9). It may contain `permitted`.
    indirect case fenced(UInt64, MetadataReply)
}
