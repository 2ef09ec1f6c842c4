// Primary-backup replication of one set on one disk (PacificA; C3-C6, C8, C10, C15).
//
//  phase         who      meaning                                   left by
//  waiting       any      has no epoch in which it may act          configure, query
//  asking        primary  collects the state of every member        all states
//  catchingUp    primary  fetches records that only others have     last fetched
//  starting      primary  waits until its EpochStart is durable     durable
//  reconciling   primary  sends members the records they lack       all have keepThrough, and
//                                                                   older leases have expired
//  serving       primary  numbers and commits writes                a higher epoch
//  joining       backup   promised the epoch                        begin, and its starts durable
//  following     backup   appends and acknowledges                  a higher epoch
//
// A learner (C9) has the phases of a backup, but is not a member.
//
// Invariants:
//  1. A replica acts only in its highest promised epoch. The start of that epoch must be durable
//     here, and the epoch must exceed all that were durable at startup (C3, C10).
//  2. Within an epoch, the log never shrinks, and it grows by consecutive numbers (C4, C6).
//  3. A replica acknowledges, and counts towards a commit, only durable records (S2).
//  4. Records commit in order, when every member has them. The writer is then answered (C5). If the
//     set has too few members, the writer must resend the write and wait for more members.
//  5. Nothing is numbered or answered before everything through keepThrough is committed (C8).
//
// The primary queries every member before it starts an epoch, and fetches the records that it
// lacks. Each member was a member of the previous epoch or a complete learner, so no acknowledged
// write is lost (C2, C5). The members' epoch starts form one sequence: a superseded epoch cannot
// truncate records that its successors keep. A former member may have begun an epoch that no other
// disk knows. It returns as a learner, and starts over unless its last epoch start is in the
// primary's history.

package import Base
import DequeModule

package struct SetReplica: Hashable, Sendable {
    enum Phase: Hashable, Sendable {
        case waiting, asking, starting, reconciling, serving, joining, following
        case catchingUp(target: RecordNumber)
    }
    /// An append that is not durable yet.
    struct Append: Hashable, Sendable {
        enum What: Hashable, Sendable {
            case record(RecordNumber)
            case start(EpochStart)
        }
        /// The position in the disk's log; nil until the host calls `placed`.
        var place: LogNumber?
        var what: What
    }
    /// A damaged record that is being fetched.
    struct Repair: Hashable, Sendable {
        var number: RecordNumber
        var attempts = 0
        var due = Instant.zero
        /// The members of this epoch that cannot supply the record.
        var refusals: [DiskID] = []
    }
    /// A peer that waits for a load.
    struct Fetcher: Hashable, Sendable {
        var number: RecordNumber
        var peer: DiskID
    }
    /// A read lease that this replica granted (C11).
    struct OpenReadLease: Hashable, Sendable {
        var primary: DiskID
        var until: Instant
    }
    /// A primary's query for this replica's state.
    struct Question: Hashable, Sendable {
        var primary: DiskID
        var run: Incarnation
        var after: Epoch
    }
    /// A gap that was reported to the primary.
    struct Complaint: Hashable, Sendable {
        var after: RecordNumber
        var at: Instant
    }

    package let set: SetID
    package let disk: DiskID
    let incarnation: Incarnation
    /// The highest durable epoch at startup. The replica must not act in it (C10).
    let startedIn: Epoch
    /// A start of an epoch up to this one truncates nothing: it replaces one lost to damage.
    let recordEpoch: Epoch
    /// The host decides when to load records for a learner, and sends `backfill` events.
    let isBackfillScheduled: Bool

    var phase = Phase.waiting
    /// The highest epoch that the replica has seen. It refuses lower ones (C3).
    package internal(set) var promised: Epoch
    /// The configuration of `promised`, or the previous one until that is known.
    package internal(set) var configuration: SetConfiguration?
    /// The latest epoch starts, ascending, including those that are not durable yet.
    var starts: [EpochStart]
    /// The highest epoch whose start is durable here.
    package internal(set) var adopted: Epoch
    /// The last appended record.
    package internal(set) var prepared: RecordNumber
    /// The last record that is durable here.
    package internal(set) var durable: RecordNumber
    /// The last record known to be committed.
    package internal(set) var committed: RecordNumber
    /// The last commit that the primary announced. It may exceed `durable`.
    var announced = RecordNumber.none
    /// A primary starts no epoch unless a member has this record (C30).
    private(set) var required = RecordNumber.none
    /// The fill of this disk, which the host sets and acknowledgements report (C20).
    package var diskFill = DiskFill.roomy
    /// The earliest time of the next extra report of the fill.
    var tellFillAt = Instant.zero
    /// The latency of this disk while it is the primary.
    var ownDelay = AnswerDelay()

    /// The pending appends in log order. The last `unplaced` of them have no position yet.
    var appended = Deque<Append>()
    var unplaced = 0

    var peers: [ReplicaProgress] = []
    var window = RecordWindow()
    /// Records that were loaded for peers, or fetched out of order during the catch-up.
    var loaded: [RecordNumber: Record] = [:]
    /// The drop records that a learner lacks, ascending. The disk may forget them too early.
    var drops: [Record] = []
    /// The records that are being loaded.
    var loading: [RecordNumber] = []
    var fetchers: [Fetcher] = []
    var repairs: [Repair] = []
    /// The current batch of repairs begins after this record.
    var passed = RecordNumber.none
    var readLeases: [OpenReadLease] = []
    /// A new primary must not serve before this time, when older leases have expired (C11).
    var servesFrom = Instant.zero
    /// The primary requests a read lease that lasts until this time.
    var leaseWanted = Instant.zero
    var leaseDue = Instant.zero
    /// The time at which an unanswered query or fetch is repeated.
    var retryAt = Instant.zero
    /// The last number asked for while catching up.
    var requested = RecordNumber.none
    /// The query whose answer waits for pending appends.
    var question: Question?
    var complained: Complaint?

    var now = Instant.zero
    var effects: [ReplicaEffect] = []

    /// Creates a replica at startup. It is passive until `configure` or a query brings a new epoch
    /// (C10).
    package init(
        set: SetID, disk: DiskID, incarnation: Incarnation, restored: RestoredReplica,
        now: Instant = .zero, isBackfillScheduled: Bool = false
    ) {
        self.isBackfillScheduled = isBackfillScheduled
        self.set = set
        self.disk = disk
        self.incarnation = incarnation
        starts = restored.starts
        configuration = restored.starts.last?.configuration
        adopted = configuration?.epoch ?? .none
        recordEpoch = restored.recordEpoch
        startedIn = max(adopted, recordEpoch)
        promised = adopted
        prepared = restored.prepared
        durable = restored.prepared
        committed = restored.committed
        repairs = restored.damaged.map { Repair(number: $0) }
        // Leases are not persistent, so assume that each past primary holds a fresh one (C11).
        for start in starts { grantReadLease(start.configuration.primary, from: now) }
    }

    /// The members of `adopted`.
    package var members: [DiskID] {
        starts.last { $0.configuration.epoch == adopted }?.configuration.members ?? []
    }
    /// Whether this replica is the current primary and has reconciled.
    package var isServing: Bool { phase == .serving }
    /// Whether this replica is the primary of the promised epoch, even if it does not serve yet.
    package var isPrimary: Bool {
        configuration?.primary == disk && configuration?.epoch == promised
    }
    /// Whether another disk is the primary of the promised epoch.
    package var isBackup: Bool {
        configuration?.primary != disk && configuration?.epoch == promised
    }
    /// An operator has given up the set's data (C29).
    package var isLost: Bool { configuration?.isLost == true }
    /// Whether this replica has damaged records. Such a member is never made primary.
    package var hasRot: Bool { !repairs.isEmpty }
    /// Whether this member still lacks records from before its epoch.
    package var isCatchingUp: Bool {
        guard let start = starts.last else { return false }
        return durable < start.keepThrough && start.configuration.members.contains(disk)
    }
    /// Whether an append is not durable yet.
    package var isAppending: Bool { !appended.isEmpty }
    /// The host has not answered every `load` yet.
    package var isLoading: Bool { !loading.isEmpty }
    /// The worst fill that a peer has reported (C20).
    package var othersFill: DiskFill { peers.reduce(.roomy) { max($0, $1.fill) } }
    var isLearner: Bool { isBackup && configuration?.members.contains(disk) == false }
    /// Whether every report of a full disk is recent.
    package func isFillFresh(now: Instant) -> Bool {
        peers.allSatisfy { $0.fill == .roomy || now - $0.fillAt < Limits.memberSilence }
    }
    /// Whether a write can be numbered now. Otherwise the host queues it.
    package var takesWrites: Bool {
        isServing && hasEnoughMembers && window.count < Limits.preparedRecords
            && window.bytes < Limits.preparedBytes && !awaitsLearner
    }
    /// With too few members, the primary neither numbers nor acknowledges writes (C5).
    package var hasEnoughMembers: Bool {
        configuration?.acceptsWrites ?? false
    }
    /// The record number of a resent write whose original is still uncommitted (C15).
    package func number(of session: SessionID, _ sequence: RequestNumber) -> RecordNumber? {
        window.number(of: session, sequence)
    }

    /// Handles one event, and returns the actions for the host.
    package mutating func step(_ event: ReplicaEvent, now: Instant) -> [ReplicaEffect] {
        self.now = now
        switch event {
        case .configure(let configuration): configure(configuration)
        // Only a restart can take records from a replica.
        case .require(let number): required = adopted > startedIn ? .none : number
        case .fill(let epoch, let learner): fill(epoch, learner)
        case .discard(let configuration): discard(configuration)
        case .backfill: loadBackfill()
        case .wantLease: wantLease()
        case .wantFold: tellFill()
        case .writes(let writes): number(writes)
        case .message(let message): receive(message)
        case .durable(let place): becomeDurable(through: place)
        case .loaded(let number, let result): finishLoad(number, result)
        case .damaged(let number): noteDamage(number)
        case .lost(let peer): losePeer(peer)
        case .tick: break
        }
        tick()
        let result = effects
        effects = []
        return result
    }

    /// For a replica on a read-only disk, which hears of commits only from readers (C31).
    package mutating func assumeCommitted(through number: RecordNumber, in epoch: Epoch) {
        if epoch == adopted, number <= prepared { committed = max(committed, number) }
    }

    /// Sets the log position of the next append. The host calls it once for each append effect.
    package mutating func placed(at place: LogNumber) {
        precondition(unplaced > 0, "a place without an append")
        appended[appended.count - unplaced].place = place
        unplaced -= 1
    }

    // MARK: configuration

    private mutating func configure(_ next: SetConfiguration) {
        precondition(next.set == set, "configuration of another set")
        let isKnown = configuration?.epoch == promised
        guard next.epoch > promised || (next.epoch == promised && !isKnown),
            next.epoch > startedIn
        else { return }
        promised = next.epoch
        configuration = next
        for index in repairs.indices { repairs[index].refusals = [] }
        loaded = [:]
        complained = nil
        question = nil
        leaseWanted = .zero
        if next.primary == disk {
            ask(next)
        } else {
            resign()
            phase = .joining
        }
    }

    /// Gives up the primary role. Waiting clients must resend their writes to the new primary.
    mutating func resign() {
        peers = []
        drops = []
        window.removeThrough(prepared) { entry in
            effects += entry.tags.map { .answer(tag: $0, .notPrimary) }
        }
        fetchers = []
    }

    /// Notes that a higher epoch exists. Its configuration will come from the masters.
    mutating func promise(_ epoch: Epoch) {
        guard epoch > promised else { return }
        promised = epoch
        phase = .waiting
    }

    // MARK: the log

    mutating func appendRecord(_ record: Record) {
        precondition(record.number == prepared.next, "a gap in the log of a set")
        prepared = record.number
        appended.append(Append(what: .record(record.number)))
        unplaced += 1
        effects.append(.append(record))
    }

    /// Appends an epoch start, and discards the records that it truncates (C6).
    mutating func appendStart(_ start: EpochStart) {
        precondition(start.configuration.epoch > starts.last?.configuration.epoch ?? .none)
        starts.append(start)
        if starts.count > ReplicationMessage.starts { starts.removeFirst() }
        if start.startsOver {
            startOver()
        } else if start.keepThrough < prepared, start.configuration.epoch > recordEpoch {
            truncate(to: start.keepThrough)
        }
        appended.append(Append(what: .start(start)))
        unplaced += 1
        effects.append(.appendEpoch(start))
    }

    private mutating func truncate(to last: RecordNumber) {
        precondition(last >= committed, "a committed record would be cut off")
        prepared = last
        durable = min(durable, last)
        // Pending appends must not raise `durable` beyond the truncation.
        for index in 0..<appended.count {
            if case .record(let number) = appended[index].what, number > last {
                appended[index].what = .record(last)
            }
        }
        repairs.removeAll { $0.number > last }
        window.removeAbove(last) { entry in
            effects += entry.tags.map { .answer(tag: $0, .notPrimary) }
        }
    }

    private mutating func becomeDurable(through place: LogNumber) {
        var last = durable
        let before = appended.count
        while let first = appended.first, let at = first.place, at <= place {
            switch appended.removeFirst().what {
            case .record(let number): last = max(last, number)
            case .start(let start): adopted = start.configuration.epoch
            }
        }
        guard appended.count < before else { return }
        durable = last
        ownDelay.answered(through: durable, now)
        switch phase {
        case .starting where adopted == promised: startReconciling()
        case .joining where adopted == promised && question == nil: follow()
        case .joining: answerQuestion()
        case .following:
            commitAnnounced()
            acknowledge()
        case .reconciling, .serving: advance()
        default: break
        }
    }

    /// Whether the record survives all known epoch starts.
    func isAlive(_ record: Record) -> Bool {
        !starts.contains { $0.kills(record.epoch, record.number) }
    }

    // MARK: messages

    mutating func send(_ body: ReplicationBody, to receiver: DiskID) {
        effects.append(
            .send(
                ReplicationMessage(
                    set: set, sender: disk, receiver: receiver, epoch: promised, body: body)))
    }

    private mutating func receive(_ message: ReplicationMessage) {
        precondition(message.set == set && message.receiver == disk, "misdirected message")
        let sender = message.sender
        switch message.body {
        case .query(let next, let incarnation, let after):
            guard next.epoch == message.epoch, next.primary == sender else { return }
            configure(next)
            answerQuery(message, incarnation, after)
            return
        case .stale:
            promise(message.epoch)
            return
        default: break
        }
        guard message.epoch == promised else {
            if message.epoch < promised { send(.stale, to: sender) }
            return
        }
        if let index = position(of: sender) { peers[index].heard = now }
        switch message.body {
        case .state(let state, let run): takeState(state, run, from: sender)
        case .begin(let start, let missed): begin(start, missed, from: sender)
        case .prepare(let committed, let records):
            for record in records { prepare(record, committed, from: sender) }
        case .beacon(let committed, let sent): takeBeacon(committed, sent, from: sender)
        case .acknowledge(let durable, let committed, let fill):
            takeAcknowledgement(from: sender, durable, committed, fill)
        case .missing(let after): rewind(sender, after: after)
        case .fetch(let number): serveFetch(number, to: sender)
        case .fetched(let number, let result): takeFetched(number, result, from: sender)
        case .lease(let sent): giveLease(sent, to: sender)
        case .granted(let sent): takeLease(sent, from: sender)
        // A query and `stale` are handled above, and the host handles the others.
        case .query, .stale, .compare, .compared, .copy, .copied, .distrust: break
        }
    }
}
