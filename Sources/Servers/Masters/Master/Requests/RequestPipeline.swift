// Holds the requests of clients until they can be answered.
//
//   query    answered on arrival, or held by `QueryQueue`
//   change   (deferred ->) queued -> proposed in an entry -> applied -> answered
//
// Either kind is parked while it conflicts with another client, and then starts again.
//
// Invariants:
//  1. Every queue is bounded (S10), and no tenant can fill one (S16).
//  2. Tenants take turns. The queued changes of one tenant keep their order.

import Base
import Consensus
import DequeModule
import MasterState
import Supervisor
import Wire

struct RequestPipeline: Sendable {
    /// The size limit of a change. Its command must still fit into an entry that is nearly full.
    static let changeBytes = EntryBody.bound - Limits.entry - 64
    static let queueLimit = 8_192
    /// No further change is proposed while the unapplied entries have this much work. One
    /// turn may have to apply them all (M24).
    private static let workInFlight = 1_024

    var queries: QueryQueue
    /// The changes that are deferred while clients may hold leases from an earlier leader.
    private var deferred = FairQueue<QueuedChange>()
    private var changes = FairQueue<QueuedChange>()
    /// The renewals for which `changes` had no room. A client that loses its session loses its
    /// journal, so overload must not refuse them (M24). They alternate with the other changes.
    private var renewals = FairQueue<QueuedChange>()
    private var isRenewalNext = false
    /// The changes that `LockQueue` has released. They precede all others.
    private var urgent = Deque<QueuedChange>()
    private var entries: [ProposedEntry] = []
    private var proposedWork = 0
    /// When the log last chose an entry that had stalled.
    private var lastStall: Instant?
    /// The number of proposed commands that create, remove or replace each name.
    private var changingNames: [FileKey: Int] = [:]
    private var parked = ParkedRequests()
    private(set) var lastApplied = PaxosTag(rawValue: 0)
    /// The tag of the last proposed entry with a removal or a delegation. Later opens wait for it.
    private(set) var lastRemoval = PaxosTag(rawValue: 0)

    init(queriesPerTurn: Int) { queries = QueryQueue(workPerTurn: queriesPerTurn) }

    var lastProposed: PaxosTag { entries.last?.tag ?? lastApplied }
    var wakeTime: Instant { queries.hasBacklog ? .zero : parked.wakeTime }

    /// The clients whose requests have not been proposed. `proposers` lists the remaining clients.
    var waiters: [ReplyAddress] {
        let queued: [QueuedChange] =
            Array(urgent) + [changes, deferred, renewals].flatMap(\.elements)
        return queued.map(\.address) + queries.all.map(\.address) + parked.waiters
    }
    var proposers: [ReplyAddress] { entries.flatMap(\.origins).compactMap(\.address) }

    /// Drops a client's requests that are not proposed yet. Returns the queries among them.
    mutating func forget(_ client: Peer) -> [QueuedQuery] {
        _ = remove { $0.address.peer == client }
        return queries.forget(client)
    }

    /// Removes all attempts at a change that are not proposed yet.
    mutating func withdraw(_ number: RequestNumber, of session: SessionID) -> [ReplyAddress] {
        remove { $0.isChange(number, of: session) }.map(\.address)
    }

    private mutating func remove(where matches: (ClientRequest) -> Bool) -> [ClientRequest] {
        var queued = Array(urgent).filter { matches($0.request) }
        urgent.removeAll { matches($0.request) }
        queued += changes.remove { matches($0.request) }
        queued += deferred.remove { matches($0.request) }
        queued += renewals.remove { matches($0.request) }
        return queued.map(\.request) + parked.remove(where: matches)
    }

    // MARK: Changes

    var hasDeferredChanges: Bool { !deferred.isEmpty }
    private var hasQueuedChanges: Bool { changes.count + urgent.count + renewals.count > 0 }
    var canProposeChange: Bool { hasQueuedChanges && proposedWork < Self.workInFlight }
    var hasPendingChanges: Bool { hasQueuedChanges || !entries.isEmpty }

    /// Whether a proposed command may give the name to another inode.
    func isChanging(_ name: NamePlace) -> Bool {
        !changingNames.isEmpty && changingNames[.name(name)] != nil
    }

    /// Queues a change. Returns false if its tenant has used its share of the queue.
    mutating func enqueue(_ change: QueuedChange, isDeferred: Bool) -> Bool {
        let tenant = change.request.tenant
        let hasRoom = Tenant.hasRoom(
            holding: changes.count(of: tenant) + deferred.count(of: tenant),
            total: changes.count + deferred.count + urgent.count, limit: Self.queueLimit)
        guard hasRoom else { return enqueueIfRenewal(change) }
        if isDeferred {
            deferred.append(change, of: tenant)
        } else {
            changes.append(change, of: tenant)
        }
        return true
    }

    private mutating func enqueueIfRenewal(_ change: QueuedChange) -> Bool {
        guard case .renewSession = change.change else { return false }
        let tenant = change.request.tenant
        let hasRoom = Tenant.hasRoom(
            holding: renewals.count(of: tenant), total: renewals.count, limit: Self.queueLimit)
        if hasRoom { renewals.append(change, of: tenant) }
        return hasRoom
    }

    mutating func releaseDeferredChanges() {
        while let change = deferred.popFirst() { changes.append(change, of: change.request.tenant) }
    }

    mutating func prioritize(_ first: [QueuedChange]) { urgent.prepend(contentsOf: first) }
    mutating func takeChange() -> QueuedChange? {
        guard canProposeChange else { return nil }
        if !urgent.isEmpty { return urgent.popFirst() }
        isRenewalNext.toggle()
        if isRenewalNext, !renewals.isEmpty { return renewals.popFirst() }
        return changes.isEmpty ? renewals.popFirst() : changes.popFirst()
    }

    mutating func add(
        _ action: Command.Action, from origin: CommandOrigin, by author: Author? = nil,
        to batch: inout CommandBatch
    ) {
        let work = batch.append(action, from: origin, by: author) {
            changingNames[$0, default: 0] += 1
        }
        proposedWork += work
        if action.precedesOpens { lastRemoval = batch.entry.tag }
    }

    /// Returns the entry to propose, or nil if the batch is empty.
    mutating func seal(_ batch: inout CommandBatch) -> (tag: PaxosTag, entry: [UInt8])? {
        guard !batch.entry.origins.isEmpty else { return nil }
        entries.append(batch.entry)
        return (batch.entry.tag, batch.finish())
    }

    /// The origins of a chosen entry's commands, if this leader has proposed it. The caller must
    /// apply the whole entry before it admits another request.
    mutating func takeChosen(_ tag: PaxosTag?, now: Instant) -> [CommandOrigin] {
        guard let tag, entries.first?.tag == tag else { return [] }
        lastApplied = tag
        if isStalled(now: now) { lastStall = now }
        return removeEntry(at: 0)
    }

    mutating func takeFailed(_ tag: PaxosTag) -> [CommandOrigin] {
        entries.firstIndex { $0.tag == tag }.map { removeEntry(at: $0) } ?? []
    }

    private mutating func removeEntry(at index: Int) -> [CommandOrigin] {
        let entry = entries.remove(at: index)
        proposedWork -= entry.work
        for name in entry.names {
            let count = changingNames.removeValue(forKey: name) ?? 0
            if count > 1 { changingNames[name] = count - 1 }
        }
        return entry.origins
    }

    // MARK: Stalls

    /// Whether the oldest entry has waited so long that its clients are about to time out.
    private func isStalled(now: Instant) -> Bool {
        !entries.isEmpty && now - entries[0].since >= Limits.requestTimeout * 3 / 4
    }

    /// Whether the log is stalled, or was within the given time.
    func hasStalled(within time: Interval, now: Instant) -> Bool {
        isStalled(now: now) || lastStall.map { now - $0 < time } ?? false
    }

    // MARK: Parking (K23)

    var hasParked: Bool { !parked.isEmpty }

    /// Answers or parks a request. A client whose request cannot be parked must retry.
    mutating func hold(_ request: ClientRequest, _ hold: Hold, _ context: inout MasterContext) {
        switch hold {
        case .reply(let reply): context.reply(reply, to: request.address)
        case .park(let conflict):
            guard !parked.add(request, behind: conflict, now: context.now) else { return }
            if parked.takeReport(for: request, now: context.now) {
                context.report(
                    "waiting: a request waits for \(conflict); see `martlet client list`")
            }
            context.reply(.retry, to: request.address)
        }
    }

    /// Removes the requests that are no longer blocked or have timed out. Conflicts are rechecked
    /// only after a timeout or a change of `releases`.
    mutating func unpark(releases: UInt64, now: Instant, isBlocked: (Conflict) -> Bool)
        -> [ClientRequest]
    {
        guard let due = parked.due(releases: releases, now: now, isPresent: isBlocked) else {
            return []
        }
        return parked.remove(due, releases: releases)
    }
}
