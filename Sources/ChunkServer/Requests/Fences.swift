// The list of fenced sessions (C16), and the work that a new list causes. An index from sessions to
// sets limits that work to the sets that the newly fenced sessions have written to.
//
// Invariant: if a serving primary remembers a session that has not ended, then the set is due or
// blocked, or the index has the pair, or the session is not above `unindexed`.

import Base
import Replication
import Wire

/// The fenced sessions, and the sets that have yet to log their end.
struct Fences: Sendable {
    /// The most pairs of session and set in the index.
    private static let indexLimit = 1 << 17

    /// The records of one set that were numbered before the last list arrived.
    private struct OpenWrites: Sendable {
        var set: Int
        var last: RecordNumber
        /// Later lists do not extend the wait: a set whose members are down may never commit.
        var deadline: Instant
    }

    /// The version of the last list; 0 until the first one arrives.
    private(set) var version: UInt64 = 0
    /// The last version under which all earlier writes have been committed.
    private(set) var settled: UInt64 = 0
    private var sessions: Set<SessionID> = []
    private var open: [OpenWrites] = []
    private var writtenSets: [SessionID: Set<Int>] = [:]
    private var indexSize = 0
    /// Sessions up to this one may be missing from the index.
    private var unindexed = SessionID.none
    /// The sets whose sessions must be compared with the list.
    private var due = SetQueue()
    /// Sets that were due while they took no writes.
    private var blocked: Set<Int> = []

    func contains(_ session: SessionID) -> Bool { sessions.contains(session) }

    /// Installs a list. Returns false if it is not newer than the current one.
    mutating func install(_ list: FenceList, _ sets: borrowing ReplicaTable, now: Instant) -> Bool {
        guard let listed = list.sessions, list.version > version else { return false }
        let added = listed.filter { !sessions.contains($0) }
        version = list.version
        sessions = Set(listed)
        for session in added {
            guard let written = writtenSets.removeValue(forKey: session) else { continue }
            indexSize -= written.count
            for set in written.sorted() { due.add(set) }
        }
        if added.contains(where: { $0 <= unindexed }) {
            for set in sets.indices where sets[set].isServing { due.add(set) }
        }
        let deadlines = Dictionary(uniqueKeysWithValues: open.map { ($0.set, $0.deadline) })
        open = sets.openWrites.map { set, last in
            OpenWrites(set: set, last: last, deadline: deadlines[set] ?? now + Limits.evictionGrace)
        }
        return true
    }

    /// Advances `settled` if possible, and returns true if it changed. A set that does not serve,
    /// or has too few members to commit, is not waited for.
    mutating func settle(_ sets: borrowing ReplicaTable, now: Instant) -> Bool {
        guard settled != version else { return false }
        open.removeAll { writes in
            now >= writes.deadline || !sets[writes.set].isServing
                || !sets[writes.set].replica.hasEnoughMembers
                || sets[writes.set].replica.committed >= writes.last
        }
        guard open.isEmpty else { return false }
        settled = version
        return true
    }

    // MARK: the index

    /// Notes that a set remembers a session that is not fenced.
    mutating func noteWriter(_ session: SessionID, of set: Int) {
        guard session > unindexed, writtenSets[session, default: []].insert(set).inserted else {
            return
        }
        indexSize += 1
        guard indexSize > Self.indexLimit else { return }
        // Sessions that close in order are never fenced. The oldest are most likely of that kind.
        for oldest in writtenSets.keys.sorted() where indexSize > Self.indexLimit / 2 {
            indexSize -= writtenSets.removeValue(forKey: oldest)?.count ?? 0
            unindexed = oldest
        }
    }

    // MARK: due sets

    var hasDueSets: Bool { !due.isEmpty }
    mutating func schedule(_ set: Int) { due.add(set) }
    mutating func nextDueSet() -> Int? { due.next() }

    mutating func block(_ set: Int) { blocked.insert(set) }
    func isBlocked(_ set: Int) -> Bool { blocked.contains(set) }
    mutating func unblock(_ set: Int) {
        blocked.remove(set)
        due.add(set)
    }
}
