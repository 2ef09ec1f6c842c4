// Holds the queries that the leader cannot answer on arrival, and bounds the replies of a turn.
//
//   arrived -> lease or read index (M10) -> waits for earlier entries -> ready -> answered
//
// Invariants:
//  1. The queue is bounded (S10), and no tenant can fill it. Tenants take turns (S16).
//  2. A turn starts no further reply once it has done `workPerTurn` (M24).

import Base
import Consensus
import Wire

struct QueryQueue: Sendable {
    /// A query counts as one unit of work, and so does each `bytesPerUnit` of its reply.
    private static let bytesPerUnit = 512

    private let workPerTurn: Int
    private var arrived: [QueuedQuery] = []
    private var reads: [(tag: PaxosTag, queries: [QueuedQuery], isConfirmed: Bool)] = []
    private var ready = FairQueue<QueuedQuery>()
    private var shares = TenantShares()
    private var work = 0

    init(workPerTurn: Int) { self.workPerTurn = workPerTurn }

    /// Whether queries wait only for another turn.
    var hasBacklog: Bool { !ready.isEmpty }
    var all: [QueuedQuery] { arrived + reads.flatMap(\.queries) + ready.elements }

    func hasRoom(for tenant: Tenant) -> Bool {
        shares.hasRoom(for: tenant, limit: RequestPipeline.queueLimit)
    }

    /// Counts a query that is answered on arrival. Returns false if it must be queued instead.
    mutating func bypass() -> Bool {
        guard ready.isEmpty, work < workPerTurn else { return false }
        work += 1
        return true
    }

    mutating func append(_ query: consuming QueuedQuery) {
        shares.add(1, to: query.request.tenant)
        arrived.append(query)
    }

    /// Removes and returns the queries of a client.
    mutating func forget(_ client: Peer) -> [QueuedQuery] {
        func matches(_ query: QueuedQuery) -> Bool { query.address.peer == client }
        let dropped = (arrived + reads.flatMap(\.queries)).filter(matches)
        arrived.removeAll(where: matches)
        for index in reads.indices { reads[index].queries.removeAll(where: matches) }
        reads.removeAll { $0.queries.isEmpty }
        return release(dropped + ready.remove(where: matches))
    }

    private mutating func release(_ queries: [QueuedQuery]) -> [QueuedQuery] {
        for query in queries { shares.add(-1, to: query.request.tenant) }
        return queries
    }

    // MARK: Read indexes

    /// Attaches all new queries to one read index, and returns its tag.
    mutating func beginReads(_ tags: inout TagSource) -> PaxosTag? {
        guard !arrived.isEmpty else { return nil }
        let tag = tags.next()
        reads.append((tag, exchange(&arrived, with: []), false))
        return tag
    }

    mutating func confirmReads(_ tag: PaxosTag) {
        if let index = reads.firstIndex(where: { $0.tag == tag }) {
            reads[index].isConfirmed = true
        }
    }

    mutating func takeFailedReads(_ tag: PaxosTag) -> [QueuedQuery] {
        guard let index = reads.firstIndex(where: { $0.tag == tag }) else { return [] }
        return release(reads.remove(at: index).queries)
    }

    // MARK: Replies

    /// Makes the confirmed queries ready that wait for no entry after `applied`.
    mutating func advance(to applied: PaxosTag) {
        guard !reads.isEmpty else { return }
        for index in reads.indices where reads[index].isConfirmed {
            for query in exchange(&reads[index].queries, with: []) {
                if query.awaitedEntry <= applied {
                    ready.append(query, of: query.request.tenant)
                } else {
                    reads[index].queries.append(query)
                }
            }
        }
        reads.removeAll { $0.queries.isEmpty }
    }

    /// The next query to answer in this turn.
    mutating func takeReady() -> QueuedQuery? {
        guard work < workPerTurn, let query = ready.popFirst() else { return nil }
        work += 1
        shares.add(-1, to: query.request.tenant)
        return query
    }

    mutating func countReply(bytes: Int) { work += bytes / Self.bytesPerUnit }
    mutating func endTurn() { work = 0 }
}
