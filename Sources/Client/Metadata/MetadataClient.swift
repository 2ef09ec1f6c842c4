// Requests to the masters, ordered after the journal entries that they depend on (K16).
//
// The layers above send all requests through this type, which also ends the rights that a change
// ends. Only requests that cannot depend on the journal use `MasterSession` directly.

package import Base
import ClientPure
package import ClientSessions
import Platform
import Synchronization
package import Wire

/// The journal entries that a call waits for.
package enum JournalScope {
    case all
    /// The entry that has created an inode.
    case creation(of: InodeID)
    /// The entry that the masters need before any data of a file is sent.
    case firstChunk(of: InodeID)
    /// The entries that affect an inode, and all entries up to a position.
    case changes(of: InodeID, andThrough: UInt64)
    /// All entries, but only if their session has ended. Their loss is then reported first.
    case endedSession
}

/// Numbers of journal entries. They continue across sessions.
package struct JournalPosition {
    package let made: UInt64
    /// The entries up to this one are committed or lost.
    package let confirmed: UInt64
    /// The last entry that was lost with its session.
    package let lost: UInt64
}

package final class MetadataClient: Sendable {
    package let masters: MasterSession
    package let grants: Grants
    package let names: NameHints
    let changedDirectories = ChangedDirectories()
    /// The calls that may get an open from the leader, until their file is in the table (K13).
    package let opens = PendingCalls()
    private let changes = Atomic<UInt64>(0)
    private var delegations: DelegationCache { grants.delegations }
    private let callerNeedsCommit: (@Sendable () -> Bool)?

    package init(
        masters: MasterSession, hasJournal: Bool, callerNeedsCommit: (@Sendable () -> Bool)? = nil
    ) {
        (self.masters, self.callerNeedsCommit) = (masters, callerNeedsCommit)
        names = NameHints(recovery: masters.recovery)
        grants = Grants(masters: masters, names: names, hasJournal: hasJournal)
    }

    // MARK: The journal

    /// Whether the client requests delegations, and journals its changes in them (K1).
    package var hasJournal: Bool { delegations.isEnabled }
    /// The number of journal entries that are uncommitted or lost.
    package var backlog: Backlog { delegations.backlog }

    /// Whether `close` and changes of names may return before they are durable (K46).
    package var writesBack: Bool {
        get { hasJournal && delegations.writesBack }
        set { delegations.writesBack = newValue }
    }
    package var journalPosition: JournalPosition { delegations.position }

    /// Runs a change. Without write-back, it then waits for the commit of the journal, unless
    /// `isCovered` says that a later `close` will (K46). A caller that needs the commit always
    /// waits.
    package func durably<Value>(
        _ deadline: Deadline, unless isCovered: @autoclosure () -> Bool = false,
        _ change: () throws(FileError) -> Value
    ) throws(FileError) -> Value {
        guard hasJournal else { return try change() }
        let isNeeded = callerNeedsCommit?() ?? false
        guard isNeeded || !delegations.writesBack else { return try change() }
        let before = journalPosition.made
        let value = try change()
        guard isNeeded || !isCovered(), journalPosition.made > before else { return value }
        try commitJournal(.all, deadline)
        if journalPosition.lost > before { throw .io }
        return value
    }

    /// Waits until the journal has a session. Errors: interrupted, timedOut.
    package func awaitJournal(_ deadline: Deadline) throws(FileError) {
        try delegations.awaitSession(deadline)
    }

    /// Waits until journal entries are committed. Errors: io (they were lost), noSpace,
    /// interrupted, timedOut.
    package func commitJournal(_ scope: JournalScope = .all, _ deadline: Deadline) throws(FileError)
    {
        if case .endedSession = scope, delegations.session != nil { return }
        try delegations.confirm(deadline) { core in
            switch scope {
            case .all, .endedSession: core.made
            case .creation(let inode): core.birth(of: inode)
            case .firstChunk(let file): core.prepareData(of: file, now: BootClock.now())
            case .changes(let inode, let position): max(position, core.lastChange(of: inode))
            }
        }
    }

    // MARK: Requests

    /// The number of changes that this client has finished at the masters, apart from journals.
    package var changeCount: UInt64 { changes.load(ordering: .acquiring) }

    /// Sends a query in `session`, or in the live session if there is one.
    package func ask<Reply>(
        _ query: Query<Reply>, in session: ClientSession? = nil, _ deadline: Deadline
    )
        throws(FileError) -> Reply
    {
        let subjects = hasJournal ? query.message.subjects : []
        if !subjects.isEmpty {
            try delegations.confirm(deadline) { core in
                let last = subjects.map { core.lastChange(of: $0) }.max() ?? 0
                // The journal may be waiting for the data that needs these permits (K63).
                guard case .session(.permits) = query.message else { return last }
                return min(last, core.sendable)
            }
        }
        return try masters.ask(query, in: session, deadline)
    }

    /// Makes a change in `session`, or in the live session, which it opens if necessary.
    @discardableResult
    package func change(_ change: Change, in session: ClientSession? = nil, _ deadline: Deadline)
        throws(FileError) -> Outcome
    {
        try reply(to: change, in: session, deadline).annotatedOutcome().outcome
    }
    /// The same, with the leader's whole reply.
    package func reply(to change: Change, in session: ClientSession?, _ deadline: Deadline)
        throws(FileError) -> MetadataReply
    {
        var parent: Attributes?
        defer {
            changedDirectories.record(change, parent: parent)
            changes.add(1, ordering: .releasing)
        }
        let reply = try masters.send(change, in: session, deadline) { () throws(FileError) in
            if change.followsJournal { try commitJournal(.all, deadline) }
            for directory in grants.leases.returnLeases(touchedBy: change) {
                grants.policy.withLock { $0.noteChange(in: directory, now: BootClock.now()) }
            }
        }
        if case .annotated(_, let notes) = reply, let directory = notes.parent,
            !delegations.serves(directory.inode)
        {
            parent = directory
        }
        if grants.writeLeases.isUsed, let outcome = try? reply.annotatedOutcome().outcome {
            grants.quotas.note(change, outcome)
        }
        return reply
    }

    /// Makes independent changes in shared round trips. The client must have no journal.
    package func changeTogether(_ changes: [Change], _ deadline: () -> Deadline) throws(FileError)
        -> [Result<Outcome, FileError>]
    {
        zip(changes, try masters.sendTogether(changes, deadline)).map { change, reply in
            Result { () throws(FileError) -> Outcome in
                let outcome = try reply.get().annotatedOutcome().outcome
                if grants.writeLeases.isUsed { grants.quotas.note(change, outcome) }
                return outcome
            }
        }
    }

    /// Ends one open at the leader. Never blocks.
    package func close(_ inode: InodeID, in session: ClientSession, isUrgent: Bool = false) {
        grants.leases.close(inode, in: session, isUrgent: isUrgent)
    }

    /// Commits the sizes and mtimes of shared files, which ends their delegations (K22).
    package func commit(
        _ files: [FileEnd], _ numbers: [SetNumber], in session: ClientSession, _ deadline: Deadline
    ) throws(FileError) -> [FileEndOutcome] {
        grants.fileDelegations.suspend(files.map(\.inode))
        let outcome = try change(.extend(files, numbers: numbers), in: session, deadline)
        guard case .extended(let outcomes) = outcome, outcomes.count == files.count else {
            throw .io
        }
        grants.fileDelegations.remove(
            outcomes.compactMap { if case .done(let file) = $0 { file.inode } else { nil } })
        return outcomes
    }

    /// The session in which a file could be delegated by itself; nil in a delegated directory.
    package func sessionToDelegate(_ inode: InodeID) -> ClientSession? {
        guard let session = masters.liveSession, hasJournal, !grants.mayHaveJournaled(inode) else {
            return nil
        }
        return session
    }

    /// Requests the delegation of a shared file, unless it is held (K22). A refusal is no error.
    /// Errors: interrupted, timedOut.
    package func requestDelegation(
        of inode: InodeID, isLonger: Bool, in session: ClientSession, _ deadline: Deadline
    ) throws(FileError) {
        let held = grants.fileDelegations
        guard delegations.grantSession === session,
            !held.covers(inode, isLonger: isLonger, in: session), let ticket = held.ticket()
        else { return }
        do throws(FileError) {
            let outcome = try change(.lock(.file(inode, isLonger: isLonger)), in: session, deadline)
            if case .opened = outcome {
                held.granted(inode, isLonger: isLonger, in: session, ticket)
            }
        } catch {
            if error == .interrupted || error == .timedOut { throw error }
        }
    }

    /// Sends the client's report. New files in delegated directories use the sets of the reply.
    package func report(_ report: ClientReport, in session: ClientSession, _ deadline: Deadline)
        throws(FileError) -> SpaceReservation
    {
        let reservation = try ask(.report(report), in: session, deadline)
        delegations.placeNewFiles(in: reservation.sets.map(\.configuration.set))
        return reservation
    }

    /// Returns the permits for chunks, from the masters if they are not cached. Returns nil if a
    /// chunk is not part of a file that this client may access, or if the session has ended.
    /// Errors: accessDenied, interrupted, timedOut.
    package func permits(
        _ wanted: Rights, on chunks: [ChunkID], _ session: ClientSession, _ deadline: Deadline
    ) throws(FileError) -> [Permit]? {
        if let known = masters.cachedPermits(wanted, on: chunks, session) { return known }
        let chunks = Set(chunks).sorted()
        let permits: [Permit]
        do throws(FileError) {
            permits = try ask(.permits(chunks), in: session, deadline)
        } catch {
            if session.isDead { return nil }
            throw error
        }
        session.permits.learn(permits)
        guard permits.allSatisfy({ $0.rights.contains(wanted) }) else { throw .accessDenied }
        return permits.count == chunks.count ? permits : nil
    }
}

extension Change {
    /// Whether the change must reach the masters after all earlier journal entries.
    fileprivate var followsJournal: Bool {
        switch self {
        case .journal, .reserve, .openSession, .renewSession, .releaseOrphans, .closeSession,
            .access:
            false
        default: true
        }
    }
}
