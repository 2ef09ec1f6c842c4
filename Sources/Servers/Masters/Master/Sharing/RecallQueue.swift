// Unanswered recalls, and the long polls whose replies deliver them to clients.
//
// Invariants:
//  1. Every reply to a poll lists the session's unanswered recalls, so a lost reply is harmless.
//  2. Only a new recall ends a poll early. An unanswered recall is repeated within two steps.

import Base
import Wire

struct RecallQueue: Sendable {
    struct Poll: Sendable {
        let address: ReplyAddress
        let backlog: Backlog
        fileprivate let until: Instant
    }
    /// Poll deadlines are rounded down to this interval, so that polls expire in batches.
    static let step = Interval.milliseconds(50)

    private var polls: [SessionID: Poll] = [:]
    /// The inodes whose delegation or append lock each session has been asked to release.
    private var recalled: [SessionID: Set<InodeID>] = [:]
    /// Sessions with a recall that no reply has contained yet.
    private var unnotified: Set<SessionID> = []
    /// The sessions in `unnotified` whose poll is waiting for a reply.
    private var ready: [SessionID] = []
    private var nextExpiry = Instant(nanoseconds: .max)

    var wakeTime: Instant { ready.isEmpty ? nextExpiry : .zero }
    var waiters: [ReplyAddress] { polls.keys.sorted().compactMap { polls[$0]?.address } }
    /// The sessions that have recalls. The list may contain duplicates.
    var sessions: [SessionID] { recalled.keys.sorted() + unnotified.sorted() }
    func backlog(of session: SessionID) -> Backlog? { polls[session]?.backlog }

    /// Recalls a delegation or an append lock. Returns false if it is recalled already.
    @discardableResult mutating func add(_ inode: InodeID, of holder: SessionID) -> Bool {
        guard recalled[holder, default: []].insert(inode).inserted else { return false }
        notify(holder)
        return true
    }
    /// The inodes recalled from a session, in ascending order. Some may have been released since.
    func inodes(of session: SessionID) -> [InodeID] { recalled[session]?.sorted() ?? [] }
    mutating func remove(_ inodes: [InodeID], of session: SessionID) {
        guard recalled[session] != nil else { return }
        recalled[session]?.subtract(inodes)
        if recalled[session]?.isEmpty == true { recalled[session] = nil }
    }
    /// Schedules an immediate reply to the session's current or next poll.
    mutating func notify(_ session: SessionID) {
        if unnotified.insert(session).inserted, polls[session] != nil { ready.append(session) }
    }

    /// Holds a poll until a recall arrives, at most until `end`. Returns the poll that it replaces.
    mutating func hold(
        _ address: ReplyAddress, _ backlog: Backlog, of session: SessionID, until end: Instant
    ) -> Poll? {
        let step = Self.step.nanoseconds
        let until = Instant(nanoseconds: end.nanoseconds / step * step)
        nextExpiry = min(nextExpiry, until)
        if unnotified.contains(session) { ready.append(session) }
        let poll = Poll(address: address, backlog: backlog, until: until)
        return polls.updateValue(poll, forKey: session)
    }
    /// Removes the polls that must be answered now.
    mutating func takeDue(now: Instant) -> [(session: SessionID, address: ReplyAddress)] {
        guard now >= wakeTime else { return [] }
        var due = exchange(&ready, with: [])
        if now >= nextExpiry {
            due += polls.filter { $0.value.until <= now }.keys.sorted()
            let later = polls.values.lazy.map(\.until).filter { $0 > now }
            nextExpiry = later.min() ?? Instant(nanoseconds: .max)
        }
        return due.compactMap { session in
            guard let poll = polls.removeValue(forKey: session) else { return nil }
            unnotified.remove(session)
            return (session, poll.address)
        }
    }

    mutating func forget(_ connection: ConnectionID) {
        polls = polls.filter { $0.value.address.peer != .client(connection) }
    }
    mutating func end(_ session: SessionID) {
        recalled[session] = nil
        unnotified.remove(session)
    }
}
