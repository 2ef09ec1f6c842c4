// The queries that a client sends to the masters, each with the one type of its reply.

package import Base
package import Wire

package struct Query<Reply>: Sendable {
    package let message: MetadataQuery
    /// Returns nil for a reply that does not belong to the query.
    let decode: @Sendable (MetadataReply) throws(FileError) -> Reply?

    package init(
        _ message: MetadataQuery,
        _ decode: @escaping @Sendable (MetadataReply) throws(FileError) -> Reply?
    ) {
        (self.message, self.decode) = (message, decode)
    }
}

/// The result of a lookup at the leader.
package enum LookupReply {
    /// A small file comes with its layout.
    case entry(Attributes, Layout?)
    /// A directory that is delegated to another client. Only its inode and its kind are current.
    case delegated(Attributes)

    fileprivate init?(_ reply: MetadataReply) {
        switch reply {
        case .outcome(.entry(let found)): self = .entry(found, nil)
        case .outcome(.opened(let file, let layout)): self = .entry(file, layout)
        case .delegated(let directory): self = .delegated(directory)
        default: return nil
        }
    }
}

package enum LeaseReply {
    case granted([DirectoryGrant])
    /// The leader has looked the name up instead.
    case answered(LookupReply)
    case refused
}

/// What the leader needs from a client.
package enum Recall {
    /// Other clients wait for these delegations or append rights, and for these leases.
    case rights([InodeID], leases: [InodeID], leader: UInt64)
    /// Another client is about to truncate or write these files (K20).
    case writes([InodeID])
    case volumes([VolumeRecall])
    /// A client that could write has fallen silent (K11).
    case lostWriter
}

package typealias DirectoryPage = (entries: [DirectoryEntry], atEnd: Bool)
package typealias OpenReply = (attributes: Attributes, layout: Layout, lacksCapability: Bool)

// MARK: Names and attributes

extension Query {
    package static func lookup(_ parent: InodeID, _ name: [UInt8]) -> Self
    where Reply == LookupReply {
        Self(.read(.lookup(parent: parent, name: name))) { LookupReply($0) }
    }
    package static func attributes(_ inode: InodeID) -> Self where Reply == Attributes {
        Self(.read(.attributes(inode))) {
            if case .outcome(.entry(let it)) = $0 { it } else { nil }
        }
    }
    package static func readLink(_ inode: InodeID) -> Self where Reply == [UInt8] {
        Self(.read(.readLink(inode))) { $0.bytes }
    }
    package static func extendedAttribute(_ inode: InodeID, _ name: [UInt8]) -> Self
    where Reply == [UInt8] {
        Self(.read(.extendedAttribute(inode, name: name))) { $0.bytes }
    }
    package static func extendedAttributes(_ inode: InodeID) -> Self where Reply == [[UInt8]] {
        Self(.read(.extendedAttributes(inode))) { if case .names(let it) = $0 { it } else { nil } }
    }
    package static func readDirectory(
        _ inode: InodeID, after cookie: UInt64, limit: UInt32, withAttributes: Bool
    ) -> Self where Reply == DirectoryPage {
        let read = Read.readDirectory(
            inode, after: cookie, limit: limit, withAttributes: withAttributes)
        return Self(.read(read)) {
            if case .directory(let it, let end) = $0 { (it, end) } else { nil }
        }
    }
    package static func describe(_ request: DescribeRequest) -> Self where Reply == DescribeReply {
        Self(.session(.describe(request))) { if case .described(let it) = $0 { it } else { nil } }
    }
}

// MARK: Files

extension Query {
    package static func open(_ inode: InodeID, forWriting: Bool) -> Self where Reply == OpenReply {
        Self(.session(forWriting ? .openForWriting(inode) : .open(inode))) {
            (reply) throws(FileError) in
            let (outcome, notes) = try reply.annotatedOutcome()
            guard case .opened(let attributes, let layout) = outcome else { return nil }
            return (attributes, layout, notes.lacksCapability)
        }
    }
    package static func layout(_ inode: InodeID, first: UInt32, count: UInt32) -> Self
    where Reply == Layout {
        Self(.read(.layout(inode, first: first, count: count))) {
            if case .outcome(.layout(let it)) = $0 { it } else { nil }
        }
    }
    /// The reply has one outcome for each file.
    package static func look(_ files: [FileEnd]) -> Self where Reply == [FileEndOutcome] {
        Self(.read(.look(files))) {
            if case .outcome(.extended(let it)) = $0, it.count == files.count { it } else { nil }
        }
    }
    package static func abandoned(since version: UInt64) -> Self where Reply == AbandonedFiles {
        Self(.session(.abandoned(since: version))) {
            if case .abandoned(let it) = $0 { it } else { nil }
        }
    }
    static func sets(_ sets: [SetID]) -> Self where Reply == [SetView] {
        Self(.read(.sets(sets))) { if case .sets(let it) = $0 { it } else { nil } }
    }
    package static func permits(_ chunks: [ChunkID]) -> Self where Reply == [Permit] {
        Self(.session(.permits(chunks))) { if case .permits(let it) = $0 { it } else { nil } }
    }
}

// MARK: Locks, leases and delegations

extension Query {
    /// The first conflicting lock with its session, if there is one.
    package static func obstacle(to wish: FileLock) -> Self where Reply == (SessionID, FileLock)? {
        Self(.read(.obstacle(to: wish))) {
            if case .outcome(.held(let holder, let lock)) = $0 {
                (holder, lock)
            } else {
                .some(nil)
            }
        }
    }
    package static func locks(in directory: InodeID) -> Self where Reply == [FileLock] {
        Self(.read(.locks(in: directory))) { if case .locks(let it) = $0 { it } else { nil } }
    }
    /// Whether it has become the owner's turn to request the lock.
    package static func awaitLock(_ wish: FileLock, atMost interval: Interval) -> Self
    where Reply == Bool {
        Self(.session(.awaitLock(wish, atMost: interval))) { $0 == .outcome(.done) }
    }
    package static func lease(_ request: LeaseRequest) -> Self where Reply == LeaseReply {
        Self(.session(.lease(request))) { reply in
            if case .granted(let grants, _) = reply { return .granted(grants) }
            return LookupReply(reply).map { .answered($0) } ?? .refused
        }
    }
    /// Whether the leader has granted the kernel leases.
    package static func downgrade(_ leases: [KernelLease], leader: UInt64) -> Self
    where Reply == Bool {
        Self(.session(.downgrade(leases, leader: leader))) { $0 == .outcome(.done) }
    }
    package static func content(_ inode: InodeID, after cookie: UInt64) -> Self
    where Reply == DirectoryContent {
        Self(.read(.content(inode, after: cookie))) { $0.content }
    }
    package static func entries(_ inode: InodeID, from name: [UInt8]) -> Self
    where Reply == DirectoryContent {
        Self(.read(.entries(inode, from: name))) { $0.content }
    }
    package static func checksums(_ inode: InodeID, after cookie: UInt64) -> Self
    where Reply == NameChecksums {
        Self(.read(.checksums(inode, after: cookie))) {
            if case .checksums(let it) = $0 { it } else { nil }
        }
    }
    package static func recalls(_ backlog: Backlog, leader: UInt64) -> Self where Reply == Recall {
        Self(.session(.wanted(backlog, leader: leader))) {
            switch $0 {
            case .wanted(let inodes, let leases, let leader):
                .rights(inodes, leases: leases, leader: leader)
            case .flush(let inodes): .writes(inodes)
            case .volume(.recalls(let recalls)): .volumes(recalls)
            case .abandoned: .lostWriter
            default: nil
            }
        }
    }
    /// A notification, which the leader only acknowledges.
    package static func notice(_ call: SessionCall) -> Self where Reply == Void {
        Self(.session(call)) { _ in () }
    }
}

// MARK: Volumes

extension Query {
    /// Errors: stale (the snapshot is removed).
    package static func volume(_ query: VolumeQuery) -> Self where Reply == VolumeReply {
        Self(.read(.volume(query))) { (reply) throws(FileError) in
            if case .outcome(.refused) = reply { throw .stale }
            return if case .volume(let it) = reply { it } else { nil }
        }
    }
    package static func account(_ request: AccountRequest) -> Self where Reply == AccountReply {
        Self(.read(.volume(.account(request)))) {
            if case .volume(.account(let it)) = $0 { it } else { nil }
        }
    }
    package static func flushed(_ volume: VolumeID) -> Self where Reply == Void {
        Self(.read(.volume(.flushed(volume)))) { _ in () }
    }
    package static func chain(_ inode: InodeID, index: UInt32) -> Self where Reply == ChunkChain {
        Self(.read(.volume(.chain(inode, index: index)))) {
            if case .volume(.chain(let it)) = $0 { it } else { nil }
        }
    }
    package static func snapshotDirectory(_ volume: VolumeID) -> Self where Reply == [UInt8] {
        Self(.read(.volume(.snapshotDirectory(volume)))) { $0.bytes }
    }
    package static func listings(_ directories: [InodeID], after cookie: UInt64, isWalk: Bool)
        -> Self
    where Reply == [SnapshotListing] {
        Self(.read(.volume(.listings(directories, after: cookie, isWalk: isWalk)))) {
            if case .volume(.listings(let it, _)) = $0 { it } else { nil }
        }
    }
    package static func space(at inode: InodeID) -> Self where Reply == VolumeSpace {
        Self(.read(.volume(.space(inode)))) {
            if case .volume(.space(let it)) = $0 { it } else { nil }
        }
    }
    package static func spaceWait(in set: SetID?) -> Self where Reply == Interval {
        Self(.read(.volume(set.map(VolumeQuery.spaceWaitIn) ?? .spaceWait))) {
            if case .volume(.spaceWait(let seconds)) = $0 { .seconds(Int64(seconds)) } else { nil }
        }
    }
}

// MARK: The cell

extension Query {
    package static func statistics() -> Self where Reply == CellStatistics {
        Self(.read(.statistics)) { if case .statistics(let it) = $0 { it } else { nil } }
    }
    static func rules() -> Self where Reply == Rules {
        Self(.read(.format)) { if case .format(let it) = $0 { Rules(format: it) } else { nil } }
    }
    package static func membership() -> Self where Reply == Membership {
        Self(.read(.masters)) { if case .masters(let view) = $0 { view.membership } else { nil } }
    }
    package static func keys() -> Self where Reply == [ClientKey] {
        Self(.read(.keys)) { if case .keys(let it) = $0 { it } else { nil } }
    }
    package static func report(_ report: ClientReport) -> Self where Reply == SpaceReservation {
        Self(.session(.report(report))) { if case .spaceReserved(let it) = $0 { it } else { nil } }
    }
}

extension MetadataReply {
    fileprivate var bytes: [UInt8]? { if case .bytes(let it) = self { it } else { nil } }
    fileprivate var content: DirectoryContent? {
        if case .content(let it) = self { it } else { nil }
    }

    /// The outcome, with the leader's notes if it has added any. Errors: io (another reply).
    package func annotatedOutcome() throws(FileError) -> (outcome: Outcome, notes: ReplyNotes) {
        switch self {
        case .outcome(let outcome): (outcome, ReplyNotes())
        case .annotated(let outcome, let notes): (outcome, notes)
        case .volume(.overlay(let file, let layout, _)): (.opened(file, layout), ReplyNotes())
        default: throw .io
        }
    }
}
