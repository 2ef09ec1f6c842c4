// Requests to the masters, ordered after the journal entries that they depend on (K16).
//
// The layers above send all requests through this type. Only requests that cannot depend on the
// journal use `MasterSession` directly.

import Base
import Caching
import Platform
import Synchronization
import Wire

final class MetadataClient: Sendable {
    typealias OpenReply = (attributes: Attributes, layout: Layout, lacksCapability: Bool)

    let masters: MasterSession
    let delegations: DelegationCache
    let leases: LeaseCache
    let snapshotDirectories: SnapshotDirectories
    let snapshots: SnapshotCache
    let fileDelegations = FileDelegations()
    let policy = Mutex(GrantPolicy())
    let changedDirectories = ChangedDirectories()
    var writeLeases: WriteLeases { delegations.writeLeases }

    init(masters: MasterSession, routes: SetRoutes, delegations: DelegationCache) {
        self.masters = masters
        self.delegations = delegations
        leases = LeaseCache(masters: masters)
        snapshots = SnapshotCache(masters: masters, routes: routes)
        snapshotDirectories = SnapshotDirectories(masters: masters)
    }

    /// Sends a query in `session`, or in the live session if there is one.
    func query(
        _ query: MetadataQuery, session: ClientSession? = nil, _ deadline: Deadline
    ) throws(FileError) -> MetadataReply {
        try delegations.prepare(.query(query), deadline)
        return try masters.sendQuery(query, session: session, deadline)
    }

    /// Makes a change in `session`, or in the live session, which it opens if necessary.
    func change(
        _ change: Change, session: ClientSession? = nil, _ deadline: Deadline
    ) throws(FileError) -> Outcome {
        try reply(to: change, session: session, deadline).annotatedOutcome().outcome
    }
    /// The same, with the leader's whole reply.
    func reply(to change: Change, session: ClientSession?, _ deadline: Deadline) throws(FileError)
        -> MetadataReply
    {
        var parent: Attributes?
        defer { changedDirectories.record(change, parent: parent) }
        let reply = try masters.sendChange(change, session: session, deadline) {
            () throws(FileError) in
            try delegations.prepare(.change(change), deadline)
            for directory in leases.returnLeases(touchedBy: change) {
                policy.withLock { $0.noteChange(in: directory, now: BootClock.now()) }
            }
        }
        if case .annotated(_, let notes) = reply { parent = notes.parent }
        return reply
    }

    /// Sends a query whose reply is an `Outcome`.
    func outcome(
        of query: MetadataQuery, session: ClientSession? = nil, _ deadline: Deadline
    ) throws(FileError) -> Outcome {
        try self.query(query, session: session, deadline).annotatedOutcome().outcome
    }

    /// Opens a file at the leader. A writer waits until the other writers have flushed (K20).
    func open(_ inode: InodeID, forWriting: Bool, session: ClientSession, _ deadline: Deadline)
        throws(FileError) -> OpenReply
    {
        do throws(FileError) {
            let query: MetadataQuery = forWriting ? .openForWriting(inode) : .open(inode)
            let (outcome, notes) = try self.query(query, session: session, deadline)
                .annotatedOutcome()
            guard case .opened(let attributes, let layout) = outcome else { throw .io }
            return (attributes, layout, notes.lacksCapability)
        } catch {
            // A leader of an older release does not track writers.
            guard forWriting, error == .notSupported else { throw error }
            return try open(inode, forWriting: false, session: session, deadline)
        }
    }

    /// Returns the permits for chunks, from the masters if they are not cached. Returns nil if a
    /// chunk is not part of a file that this client may access, or if the session has ended.
    /// Errors: accessDenied, interrupted, timedOut.
    func permits(
        _ wanted: Rights, on chunks: [ChunkID], _ session: ClientSession, _ deadline: Deadline
    ) throws(FileError) -> [Permit]? {
        if let known = masters.cachedPermits(wanted, on: chunks, session) { return known }
        let chunks = Set(chunks).sorted()
        let reply: MetadataReply
        do throws(FileError) {
            reply = try query(.permits(chunks), session: session, deadline)
        } catch {
            if session.isDead { return nil }
            throw error
        }
        guard case .permits(let permits) = reply else { throw .io }
        session.permits.learn(permits)
        guard permits.allSatisfy({ $0.rights.contains(wanted) }) else { throw .accessDenied }
        return permits.count == chunks.count ? permits : nil
    }
}
