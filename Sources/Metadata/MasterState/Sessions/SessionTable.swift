// Sessions: exactly once (M12), terms (M14), and the files they hold open (K13).
//
//   state     event                               next      effect
//   (none)    openSession(nonce)                  live      a new id, a full term
//   live      openSession(its nonce)              live      the same id
//   live      renewSession                        live      a full term from now
//   live      begin                               live      extended; before format 4, a full term
//   live      tick at or after the deadline       (none)    its orphans are released; fenced (C16),
//                                                           then its locks are (K8)
//   live      such a tick that spares it (K48)    live      none; it can still be renewed
//   live      closeSession                        (none)    its orphans and locks are released
//   (none)    client change                       (none)    sessionDead, nothing is executed

package import Base
import FileTree

/// A client's session (M12).
struct Session: Keyed, Sendable {
    struct Reply: Sendable {
        var number: RequestNumber
        var outcome: Outcome

        func encode(into writer: inout ByteWriter) {
            writer.write(number)
            outcome.encode(into: &writer)
        }
    }
    var id: SessionID
    var nonce: UInt64
    var label: String
    /// The session expires at the first tick at or after this time.
    var deadline: Timestamp
    /// The client has the replies to all requests below this number.
    var firstIncomplete = RequestNumber(rawValue: 0)
    /// Ordered by number; at most `Limits.repliesPerSession`.
    var replies: [Reply] = []
    var key: SessionID { id }

    /// Writes all fields but the replies.
    func encode(into writer: inout ByteWriter) {
        writer.write(id)
        writer.write(nonce)
        writer.write(label)
        writer.write(deadline)
        writer.write(firstIncomplete)
    }

    /// The index of a request's reply, or the index at which to insert it.
    func position(_ number: RequestNumber) -> Int {
        // New replies are usually appended, so the search starts at the end.
        var index = replies.count
        while index > 0, !(replies[index - 1].number < number) { index -= 1 }
        return index
    }
}

/// A session as an operator sees it.
package struct SessionView: Hashable, Sendable {
    package var id: SessionID
    package var label: String
    /// The session expires at the first tick at or after this log time.
    package var deadline: Timestamp
}

package struct SessionTable: Sendable {
    private struct Nonce: Keyed, Sendable {
        var key: UInt64
        var session: SessionID
    }
    /// The time that a client needs to find a new leader.
    private static let electionGrace = Interval.seconds(3)

    private(set) var records = OrderedTable<Session>()
    private var nonces = OrderedTable<Nonce>()
    package private(set) var lastSession: UInt64
    /// The most recently expired sessions, oldest first; at most `Limits.fences` (C16).
    package private(set) var fences: [SessionID] = []
    /// The version of `fences`. It rises with every session that expires.
    package private(set) var fenceVersion: UInt64 = 0

    init(lastSession: UInt64 = 0) { self.lastSession = lastSession }

    var count: Int { records.count }
    package func contains(_ id: SessionID) -> Bool { records.contains(id) }
    package func label(of id: SessionID) -> String { records[id]?.label ?? "" }
    /// All live sessions, in ascending order.
    package var views: [SessionView] {
        records.map { SessionView(id: $0.id, label: $0.label, deadline: $0.deadline) }
    }
    func session(withNonce nonce: UInt64) -> SessionID? { nonces[nonce]?.session }

    // MARK: Lifetime

    /// Opens a session, or returns the live one with this nonce.
    mutating func open(_ nonce: UInt64, _ label: String, at time: Timestamp, date: Timestamp)
        -> Outcome
    {
        if let known = nonces[nonce] { return .session(known.session, time: date) }
        guard records.count < Limits.sessions else { return .failed(.busy) }
        lastSession += 1
        let id = SessionID(rawValue: lastSession)
        records.insert(
            Session(id: id, nonce: nonce, label: label, deadline: time + Limits.sessionTerm))
        nonces.insert(Nonce(key: nonce, session: id))
        return .session(id, time: date)
    }

    mutating func renew(_ id: SessionID, at time: Timestamp) {
        records.update(id) { $0.deadline = time + Limits.sessionTerm }
    }
    /// Extends every session at an election, to at most a full term. `gap` is the time since the
    /// previous entry. It does not count, because clients had no leader or the clock has jumped.
    mutating func extendAll(by gap: Interval, at time: Timestamp) {
        for id in records.map(\.id) {
            records.update(id) {
                $0.deadline = min($0.deadline + gap + Self.electionGrace, time + Limits.sessionTerm)
            }
        }
    }
    mutating func renewAll(at time: Timestamp) {
        for id in records.map(\.id) { renew(id, at: time) }
    }
    package func expired(at time: Timestamp) -> [SessionID] {
        Array(records.lazy.filter { $0.deadline <= time }.map(\.id))
    }
    package func isOverdue(_ id: SessionID, at time: Timestamp) -> Bool {
        records[id].map { $0.deadline <= time } ?? false
    }
    mutating func remove(_ id: SessionID) {
        if let session = records.remove(id) { nonces.remove(session.nonce) }
    }

    // MARK: Fences

    mutating func fence(_ id: SessionID) {
        fenceVersion += 1
        appendFences([id])
    }
    private mutating func appendFences(_ sessions: [SessionID]) {
        fences += sessions
        fences.removeFirst(max(0, fences.count - Limits.fences))
    }

    /// The first version of `fences` that contained the session.
    package func fenceVersion(of session: SessionID) -> UInt64 {
        // A session that has left the list is older than all that are in it.
        guard let index = fences.lastIndex(of: session) else { return 0 }
        return fenceVersion - UInt64(fences.count - 1 - index)
    }

    // MARK: Reply cache

    /// Discards the replies that the client has acknowledged. Returns the outcome of a request
    /// that must not be executed now, or nil if the request is new.
    mutating func admit(_ id: SessionID, _ number: RequestNumber, _ firstIncomplete: RequestNumber)
        -> Outcome?
    {
        let known: Outcome?? = records.update(id) { session in
            if firstIncomplete > session.firstIncomplete {
                session.firstIncomplete = firstIncomplete
                session.replies.removeFirst(session.position(firstIncomplete))
            }
            if number < session.firstIncomplete { return .forgotten }
            let window = UInt64(Limits.repliesPerSession)
            if number.rawValue - session.firstIncomplete.rawValue >= window { return .retry }
            let index = session.position(number)
            guard index < session.replies.count, session.replies[index].number == number
            else { return nil }
            return session.replies[index].outcome
        }
        guard let known else { return .sessionDead }
        return known
    }

    mutating func remember(_ outcome: Outcome, of id: SessionID, _ number: RequestNumber) {
        records.update(id) { session in
            session.replies.insert(
                Session.Reply(number: number, outcome: outcome), at: session.position(number))
        }
    }

    /// Whether a request can no longer be executed: it already was, or its session has ended.
    package func isSettled(_ id: SessionID, _ number: RequestNumber) -> Bool {
        guard let session = records[id], number >= session.firstIncomplete else { return true }
        let index = session.position(number)
        return index < session.replies.count && session.replies[index].number == number
    }

    // MARK: Checkpoints and restores

    /// Fences the sessions of a dump, and skips the numbers that may have been issued since (S8).
    mutating func skipIdentifiers(fencing ended: [SessionID]) {
        appendFences(ended)
        fenceVersion += Limits.loadedIDs
        lastSession += Limits.loadedIDs
    }

    mutating func readSession(_ reader: inout ByteReader) throws(DecodeError) -> SessionID {
        var new = Session(
            id: try reader.read(), nonce: try reader.read(),
            label: try reader.readString(bound: 4_096), deadline: try reader.readTimestamp())
        new.firstIncomplete = try reader.read()
        guard new.id.rawValue <= lastSession, !nonces.contains(new.nonce),
            records.append(new)
        else { throw .invalid(field: "session", value: new.id.rawValue) }
        nonces.insert(Nonce(key: new.nonce, session: new.id))
        return new.id
    }

    mutating func readReply(_ reader: inout ByteReader, of session: SessionID) throws(DecodeError) {
        let reply = Session.Reply(
            number: try reader.read(), outcome: try Outcome(from: &reader))
        let isRight = records.update(session) { session in
            let before = session.replies.last?.number
            guard reply.number >= session.firstIncomplete, before ?? reply.number <= reply.number,
                before != reply.number, session.replies.count < Limits.repliesPerSession
            else { return false }
            session.replies.append(reply)
            return true
        }
        guard isRight == true else { throw .invalid(field: "reply", value: reply.number.rawValue) }
    }

    func encodeFences(into writer: inout ByteWriter) {
        writer.writeList(fences) { $0.write($1) }
        writer.write(fenceVersion)
    }
    mutating func readFences(_ reader: inout ByteReader) throws(DecodeError) {
        fences = try reader.get(atMost: Limits.fences)
        fenceVersion = try reader.read()
    }
}
