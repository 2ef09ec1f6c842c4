// The files that silent and expired clients may have overwritten without a commit (K11).
//
//   session   its files                                    are reported
//   silent    open for writing                             until it polls again
//   expired   the same, and its delegated directories'     to each client, until it has heard that
//                                                          all primaries fence the session
//
// This state is not replicated. A reply is marked as incomplete unless the leader knows the files
// of every session that has expired since the client's previous query.

import Base
import FileTree
import MasterState
import Supervisor
import Wire

struct LostWriters: Sendable {
    private struct Poll: Sendable {
        let peer: Peer
        var silentAt: Instant
        /// The client has told this leader of all files that it has open for writing.
        let isRegistered: Bool
    }
    private struct Expiry: Sendable {
        let fenceVersion: UInt64
        let files: [InodeID]
    }
    private static let maxExpiries = 256
    private static let replyAge = Interval.seconds(1)
    /// The list of silent writers is reused for this long.
    private static let scanInterval = Interval.milliseconds(100)

    private var polls: [SessionID: Poll] = [:]
    /// The newest session that predates this leader.
    private let lastInherited: SessionID
    /// The expired sessions whose files are known, oldest first.
    private var expiries: [Expiry] = []
    private(set) var recordedVersion: UInt64
    private var enforcedVersion: UInt64 = 0
    private var silent: [SessionID] = []
    private var nextScan = Instant.zero
    /// When each client last asked. It relies on the reply for less than `replyAge`.
    private var asked: [SessionID: Instant] = [:]
    /// The clients whose next poll must tell them to ask again.
    private var alerted: Set<SessionID> = []

    init(older: [SessionID], fenceVersion: UInt64) {
        (lastInherited, recordedVersion) = (older.last ?? .none, fenceVersion)
    }

    mutating func notePoll(of session: SessionID, from peer: Peer, isRegistered: Bool, now: Instant)
    {
        polls[session] = Poll(
            peer: peer, silentAt: now + Limits.shareTerm, isRegistered: isRegistered)
    }
    /// Returns the sessions that fall silent with the end of a connection.
    mutating func forget(_ connection: ConnectionID) -> [SessionID] {
        let sessions = polls.filter { $0.value.peer == .client(connection) }.keys.sorted()
        for session in sessions {
            polls[session]?.silentAt = .zero
            nextScan = .zero
        }
        return sessions
    }
    /// Whether a session that has polled this leader has stopped doing so.
    func hasFallenSilent(_ session: SessionID, now: Instant) -> Bool {
        polls[session].map { $0.silentAt <= now } ?? false
    }
    mutating func end(_ session: SessionID) {
        (polls[session], asked[session]) = (nil, nil)
        alerted.remove(session)
    }

    /// Outdates the recent replies. Returns the sessions whose polls must be answered now.
    mutating func alert(now: Instant) -> [SessionID] {
        let recent = exchange(&asked, with: [:]).filter { now - $0.value < Self.replyAge }
        alerted.formUnion(recent.keys)
        return recent.keys.sorted()
    }
    mutating func takeAlert(of session: SessionID) -> Bool { alerted.remove(session) != nil }

    /// Records the files of the sessions that have just expired. This must precede the removal of
    /// their writers and of their delegations.
    mutating func recordExpiries(_ writers: FileWriters, _ context: MasterContext) {
        let newest = context.metadata.sessions.fenceVersion
        let count = newest - exchange(&recordedVersion, with: newest)
        guard count > 0, count <= Self.maxExpiries else { return }
        let expired = context.metadata.sessions.fences.suffix(Int(count))
        for (version, session) in zip((newest - count + 1)...newest, expired) {
            let isKnown = session > lastInherited || polls[session]?.isRegistered == true
            let open = writers.files(of: session)
            guard isKnown, open.count <= AbandonedFiles.listLength,
                let delegated = context.metadata.tree.entries(
                    delegatedTo: session, atMost: AbandonedFiles.listLength - open.count)
            else { continue }
            expiries.append(Expiry(fenceVersion: version, files: open.sorted() + delegated))
        }
        expiries.removeFirst(max(0, expiries.count - Self.maxExpiries))
    }

    /// Learns which sessions all primaries refuse (C16).
    mutating func confirmFences(_ cluster: LiveCluster, _ context: MasterContext) {
        guard enforcedVersion < recordedVersion,
            let version = cluster.enforced(upTo: recordedVersion, context, { fences, _ in fences })
        else { return }
        enforcedVersion = max(enforcedVersion, version)
    }

    /// Answers a client that has handled all sessions up to the fence version `since`.
    mutating func files(
        since: UInt64, for session: SessionID, _ writers: FileWriters, _ context: MasterContext
    ) -> AbandonedFiles {
        let now = context.now
        asked[session] = now
        if now >= nextScan {
            silent = writers.sessions.filter { polls[$0]?.silentAt ?? .zero <= now }
            nextScan = now + Self.scanInterval
        }
        guard since <= recordedVersion else {
            return AbandonedFiles(fenceVersion: enforcedVersion, inodes: [], isComplete: false)
        }
        let expired = expiries.reversed().prefix { $0.fenceVersion > since }
        var reply = AbandonedFiles(
            fenceVersion: max(since, enforcedVersion), inodes: [],
            isComplete: UInt64(expired.count) == recordedVersion - since)
        func add(_ files: some Collection<InodeID>) {
            if reply.inodes.count + files.count <= AbandonedFiles.listLength {
                reply.inodes += files.sorted()
            } else {
                reply.isComplete = false
            }
        }
        for writer in silent where writer != session { add(writers.files(of: writer)) }
        for expiry in expired { add(expiry.files) }
        reply.inodes.removeAll { !context.metadata.reaches($0, session) }
        return reply
    }
}
