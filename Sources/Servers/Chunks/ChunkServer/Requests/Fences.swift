// The list of fenced sessions (C16), and the work that a new list or a barrier (V10) causes. An
// index from sessions to sets limits that work to the sets that newly fenced sessions wrote to.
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

    /// The records of one set that were numbered before the last list or barrier arrived, and
    /// its end records.
    private struct OpenWrites: Sendable {
        var set: Int
        var last: RecordNumber
        /// Later lists do not extend the wait: a set whose members are down may never commit.
        var deadline: Instant
    }

    /// The leader that waits for a receipt, and the last receipts sent to it.
    private struct Recipient: Sendable {
        let master: MasterID
        var sent: VolumeReceipt?
        var sentPartial: PartialReceipt?
    }

    /// The version of the last list; 0 until the first one arrives.
    private(set) var version: UInt64 = 0
    /// The last version under which all earlier writes have been committed.
    private(set) var settled: UInt64 = 0
    private var receipt = VolumeReceipt()
    private var recipient: Recipient?
    private var lastBarrier = Timestamp.zero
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
    /// Whether a write needs a newer list. The request has only the low bits of that version.
    func isOutdated(for context: ChunkContext) -> Bool {
        let lead = UInt32(truncatingIfNeeded: version) &- context.fenceVersion
        return context.fenceVersion != 0 && Int32(bitPattern: lead) < 0
    }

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
        awaitOpenWrites(sets, now: now)
        return true
    }
    /// Notes a barrier whose write permits are already refused.
    mutating func install(barrier: Timestamp, _ sets: borrowing ReplicaTable, now: Instant) {
        guard barrier != lastBarrier else { return }
        lastBarrier = barrier
        awaitOpenWrites(sets, now: now)
    }
    private mutating func awaitOpenWrites(_ sets: borrowing ReplicaTable, now: Instant) {
        let running = open.filter { now < $0.deadline }
        let deadlines = Dictionary(uniqueKeysWithValues: running.map { ($0.set, $0.deadline) })
        open = sets.openWrites.map { set, last in
            OpenWrites(set: set, last: last, deadline: deadlines[set] ?? now + Limits.evictionGrace)
        }
    }
    /// Only the receipt waits for an end record.
    mutating func noteEnd(_ record: RecordNumber, of set: Int) {
        open.append(OpenWrites(set: set, last: record, deadline: .zero))
    }

    /// Advances `settled` and the receipt if possible, and returns true if `settled` changed. A set
    /// that does not serve is not waited for. One that is slow, or has too few members to commit,
    /// delays only the receipt for fences.
    mutating func settle(_ sets: borrowing ReplicaTable, now: Instant) -> Bool {
        guard receipt.fences != version || receipt.lastBarrier != lastBarrier else { return false }
        open.removeAll { !sets[$0.set].isServing || sets[$0.set].replica.committed >= $0.last }
        if open.isEmpty, due.isEmpty, !blocked.contains(where: { sets[$0].isServing }) {
            receipt.fences = version
        }
        guard open.allSatisfy({ now >= $0.deadline || !sets[$0.set].replica.hasEnoughMembers })
        else { return false }
        receipt.lastBarrier = lastBarrier
        return exchange(&settled, with: version) != version
    }

    mutating func sendReceipts(to master: MasterID?) {
        recipient = master.map { Recipient(master: $0) }
    }
    /// Returns the receipt if the leader waits for one and has not received this one.
    mutating func takeReceipt() -> (MasterID, VolumeReceipt)? {
        guard let leader = recipient, leader.sent != receipt else { return nil }
        recipient?.sent = receipt
        return (leader.master, receipt)
    }
    /// Returns a receipt for the other sets while some sets delay the full receipt (V23).
    mutating func takePartialReceipt(_ sets: borrowing ReplicaTable) -> (MasterID, PartialReceipt)?
    {
        guard receipt.fences != version || receipt.lastBarrier != lastBarrier, due.isEmpty,
            let leader = recipient,
            open.count + blocked.count <= PartialReceipt.listLength
        else { return nil }
        var excepted: [SetID] = []
        for index in blocked.union(open.map { $0.set }).sorted() {
            excepted.append(sets[index].replica.set)
        }
        let partial = PartialReceipt(lastBarrier: lastBarrier, fences: version, excepted: excepted)
        guard leader.sentPartial != partial else { return nil }
        recipient?.sentPartial = partial
        return (leader.master, partial)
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
