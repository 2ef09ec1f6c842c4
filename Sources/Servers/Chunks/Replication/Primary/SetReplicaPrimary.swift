// The primary role of `SetReplica`: starting an epoch, numbering writes and committing them.

package import Base

/// The primary's view of a backup or a learner in the promised epoch.
struct ReplicaProgress: Hashable, Sendable {
    let disk: DiskID
    /// The peer is being backfilled and is not a member (C9).
    var isLearner = false
    /// Every write waits for this learner, because it may become a member at any time (C9).
    var isCounted = false
    /// The last record of the log when the learner became counted.
    var countedFrom = RecordNumber.none
    /// The answer to the query of this epoch.
    var state: ReplicaState?
    /// The peer has sent an acknowledgement in this epoch, so its epoch start is durable.
    var hasBegun = false
    /// The last record that is durable on the peer.
    var acknowledged = RecordNumber.none
    /// The last record sent. A reported gap moves it back.
    var sent = RecordNumber.none
    /// The last record that the peer knows to be committed.
    var told = RecordNumber.none
    /// The fill of the peer's disk, and the time of that report unless it is `roomy`.
    var fill = DiskFill.roomy
    var fillAt = Instant.zero
    var underWay = SentRecords()
    var pace = LearnerPace()
    /// The time of the next beacon or retry; nil if none is needed.
    var beaconAt: Instant?
    /// The interval between beacons. It grows while the peer does not answer.
    var pause = Limits.commitBeacon
    /// The last gap for which records were resent.
    var rewound: SetReplica.Complaint?
    /// The expiry of the read lease that the peer granted (C11).
    var leaseUntil = Instant.zero
    var delay = AnswerDelay()
    /// The time of the peer's last message, or of this entry's creation.
    var heard: Instant
    /// Whether every write waits for the peer.
    var isVoter: Bool { !isLearner || isCounted }
}

/// The bytes that a primary has sent to one peer and that the peer has not acknowledged.
package struct InFlight: Hashable, Sendable {
    package let disk: DiskID
    package let bytes: Int
    /// The peer is a learner.
    package let isBackfill: Bool
}

extension SetReplica {
    /// Begins an epoch as its primary by querying the state of every member.
    mutating func ask(_ next: SetConfiguration) {
        peers = next.backups.map { ReplicaProgress(disk: $0, heard: now) }
        phase = .asking
        servesFrom = now
        ownDelay = AnswerDelay()
        waitOut(readLeases.map { ReadLease(primary: $0.primary, remaining: $0.until - now) })
        askAgain()
        mergeStates()
    }

    private mutating func askAgain() {
        guard let configuration else { return }
        retryAt = peers.filter { $0.state == nil }.map(nextRetry).min() ?? now
        let after = starts.last?.configuration.epoch ?? .none
        for peer in peers where peer.state == nil {
            send(.query(configuration, incarnation: incarnation, after: after), to: peer.disk)
        }
    }

    mutating func takeState(_ state: ReplicaState, _ run: Incarnation, from sender: DiskID) {
        guard run == incarnation, let index = position(of: sender) else { return }
        if peers[index].isLearner { return takeLearnerState(state, index) }
        guard phase == .asking else { return }
        peers[index].state = state
        waitOut(state.readLeases)
        mergeStates()
    }

    /// Once all members have answered, logs the missed epoch starts and fetches missing records.
    private mutating func mergeStates() {
        let states = peers.compactMap(\.state)
        guard states.count == peers.count else { return }
        guard states.map(\.durable).reduce(prepared, max) >= required else {
            resign()
            phase = .waiting
            return effects.append(.alarm("set \(set): no member has synced record \(required)"))
        }
        let foreign = states.flatMap(\.starts).sorted {
            $0.configuration.epoch < $1.configuration.epoch
        }
        for start in foreign
        where start.configuration.epoch > starts.last?.configuration.epoch ?? .none {
            appendStart(start)
        }
        phase = .catchingUp(target: peers.map { live($0) }.max() ?? .none)
        requested = prepared
        catchUp()
    }

    /// A member's last record that survives the epoch starts that the member has not seen.
    private func live(_ peer: ReplicaProgress) -> RecordNumber {
        guard let state = peer.state else { return .none }
        return starts.reduce(state.durable) { last, start in
            start.configuration.epoch > state.adopted ? min(last, start.keepThrough) : last
        }
    }

    /// Asks for the next records that another member has and this one lacks.
    private mutating func catchUp() {
        guard case .catchingUp(let target) = phase else { return }
        guard prepared < target else {
            loaded = [:]
            guard let configuration else { return }
            phase = .starting
            appendStart(EpochStart(configuration: configuration, keepThrough: prepared))
            return
        }
        retryAt = now + peers.reduce(Limits.replicaRetry) { max($0, $1.delay.timeouts.retry) }
        while requested < target, requested.rawValue - prepared.rawValue < Limits.recordLoads {
            requested = requested.next
            fetchForward(requested, after: nil)
        }
    }

    /// Requests a record from the first member after `last` that has it. Returns false if none has.
    @discardableResult
    private mutating func fetchForward(_ number: RecordNumber, after last: DiskID?) -> Bool {
        let owners = peers.filter { live($0) >= number && (last == nil || $0.disk > last!) }
        guard let owner = owners.first else { return false }
        send(.fetch(number), to: owner.disk)
        return true
    }

    /// Handles a fetched record during the catch-up. Returns false in any other phase.
    mutating func takeForward(
        _ number: RecordNumber, _ result: LoadResult, from sender: DiskID
    ) -> Bool {
        guard case .catchingUp(let target) = phase else { return false }
        switch result {
        case .record(let record):
            guard record.number == number, isAlive(record) else { return true }
            loaded[number] = record
        case .superseded: loaded[number] = placeholder(number)
        case .unavailable:
            guard number > prepared, !fetchForward(number, after: sender) else { return true }
            let committed = peers.compactMap { $0.state?.committed }.max() ?? .none
            if number <= committed {
                // The set waits until a member supplies the record. A truncation would lose it.
                effects.append(.alarm("set \(set): committed record \(number) is damaged"))
                return true
            }
            phase = .catchingUp(target: min(target, RecordNumber(rawValue: number.rawValue - 1)))
        }
        while let next = loaded.removeValue(forKey: prepared.next) {
            appendRecord(next)
            if window.count > 0 { window.append(next) }
        }
        requested = max(requested, prepared)
        catchUp()
        return true
    }

    /// An empty substitute for a superseded record, because the numbers must have no gaps (C4).
    func placeholder(_ number: RecordNumber) -> Record {
        Record(
            set: set, epoch: starts.last?.configuration.epoch ?? promised, number: number,
            session: .none,
            sequence: RequestNumber(rawValue: 0), firstUnacked: RequestNumber(rawValue: 0),
            truncation: 0, body: .nothing)
    }

    /// Announces the epoch start to the backups, now that it is durable (S2).
    mutating func startReconciling() {
        phase = .reconciling
        for index in peers.indices { sendBegin(index) }
        advance()
    }

    mutating func sendBegin(_ index: Int) {
        guard var start = starts.last?.shared, let state = peers[index].state else { return }
        var missed = starts.dropLast().filter { $0.configuration.epoch > state.adopted }
        if peers[index].isLearner, !isContinuous(state) {
            start.startsOver = true
            missed = []
        }
        send(.begin(start, missed: missed.map(\.shared)), to: peers[index].disk)
        peers[index].beaconAt = nextRetry(to: peers[index])
    }

    mutating func takeAcknowledgement(
        from sender: DiskID, _ last: RecordNumber, _ told: RecordNumber, _ fill: DiskFill
    ) {
        guard phase == .reconciling || phase == .serving, let index = position(of: sender),
            last <= prepared
        else { return }
        if !peers[index].hasBegun {
            peers[index].hasBegun = true
            peers[index].acknowledged = last
            peers[index].sent = last
            peers[index].pause = Limits.commitBeacon
        }
        if last > peers[index].acknowledged || told > peers[index].told {
            peers[index].pause = Limits.commitBeacon
        }
        // Acknowledgements may be reordered, but each stays true throughout its epoch (C6).
        peers[index].acknowledged = max(peers[index].acknowledged, last)
        let stored = peers[index].underWay.removeThrough(last)
        peers[index].delay.answered(through: peers[index].acknowledged, now)
        peers[index].sent = max(peers[index].sent, last)
        peers[index].told = max(peers[index].told, told)
        peers[index].fill = fill
        peers[index].fillAt = fill == .roomy ? .zero : now
        if peers[index].isLearner { followLearner(index, stored) }
        advance()
        pump(index)
        plan(index)
    }

    /// Commits the records that are durable on all voters.
    mutating func advance() {
        guard phase == .reconciling || phase == .serving else { return }
        let voters = peers.filter(\.isVoter)
        guard voters.allSatisfy(\.hasBegun) else { return }
        let everywhere = voters.reduce(durable) { min($0, $1.acknowledged) }
        if phase == .reconciling {
            guard let start = starts.last, everywhere >= start.keepThrough, servesFrom <= now
            else { return }
            phase = .serving
        }
        guard everywhere > committed else { return }
        committed = everywhere
        effects.append(.commit(through: committed))
        let isAcknowledged = hasEnoughMembers
        window.removeThrough(committed) { entry in
            let outcome = isAcknowledged ? .committed(entry.record.number) : WriteOutcome.notPrimary
            effects += entry.tags.map { .answer(tag: $0, outcome) }
        }
        // All members have the loaded records, but a learner may still need them.
        if !peers.contains(where: \.isLearner) { loaded = [:] }
        for index in peers.indices { plan(index) }
    }

    // MARK: writes

    mutating func number(_ writes: [WriteDraft]) {
        guard isServing else {
            effects += writes.map { .answer(tag: $0.tag, .notPrimary) }
            return
        }
        for write in writes { number(write) }
        for index in peers.indices { pump(index) }
    }

    private mutating func number(_ write: WriteDraft) {
        var last = RecordNumber.none
        for draft in write.records {
            if draft.session != .none, let old = window.number(of: draft.session, draft.sequence) {
                last = max(last, old)
                continue
            }
            let record = Record(
                set: set, epoch: promised, number: prepared.next, session: draft.session,
                sequence: draft.sequence, firstUnacked: draft.firstUnacked,
                truncation: draft.truncation, body: draft.body)
            appendRecord(record)
            window.append(record)
            ownDelay.began(record.number, now)
            last = max(last, record.number)
            noteForLearner(record)
        }
        window.wait(write.tag, for: last)
    }

    /// Sends a peer the records that it lacks, in order and within its window.
    mutating func pump(_ index: Int) {
        guard peers[index].hasBegun else { return }
        let most = mostUnderWay(to: peers[index])
        var batch: [Record] = []
        var bytes = 0
        func sendBatch() {
            if batch.isEmpty { return }
            send(.prepare(committed: committed, batch), to: peers[index].disk)
            schedule(index, after: Limits.commitBeacon)
            batch = []
            bytes = 0
        }
        while peers[index].sent < prepared {
            let next = peers[index].sent.next
            let ahead = next.rawValue - peers[index].acknowledged.rawValue
            // A peer with a full disk receives one record at a time.
            guard ahead <= (peers[index].fill == .roomy ? Limits.preparedRecords : 1) else { break }
            // A voter receives uncommitted records at once, because writers wait for them.
            let isHeldBack = peers[index].underWay.bytes >= most
            if isHeldBack, !peers[index].isVoter { break }
            guard var record = window[next] ?? drop(next) ?? loaded[next] else {
                if !isHeldBack, !peers[index].isLearner { loadAhead(next, Limits.recordLoads) }
                break
            }
            peers[index].sent = next
            peers[index].underWay.append(record)
            // A learner that started over knows no earlier epoch.
            if peers[index].isLearner {
                record.epoch = promised
                peers[index].pace.send(record, now: now)
            }
            // The latency of a backfill says nothing about the health of the learner's disk.
            if peers[index].isVoter { peers[index].delay.began(next, now) }
            if bytes + record.payload.count > Limits.frameData
                || batch.count == ReplicationMessage.records
            {
                sendBatch()
            }
            batch.append(record)
            bytes += record.payload.count
            // A record that is lost in transit is loaded again.
            if !peers.contains(where: { $0.hasBegun && $0.sent < next }) { loaded[next] = nil }
        }
        sendBatch()
        // Writes that wait for a learner must not also wait for the host's scheduler.
        let blocksWrites = peers[index].isCounted && window.count > 0
        if peers[index].isLearner, !isBackfillScheduled || blocksWrites { loadBackfill() }
        plan(index)
    }

    mutating func loadAhead(_ first: RecordNumber, _ count: Int) {
        var number = first
        while number <= prepared, window[number] == nil,
            number.rawValue - first.rawValue < count
        {
            // A damaged record is retried by its repair.
            if loaded[number] == nil, !isDamaged(number) { load(number) }
            number = number.next
        }
    }

    /// Passes a loaded record to the peers that lack it.
    mutating func supply(_ record: Record) {
        guard phase == .reconciling || phase == .serving else { return }
        guard peers.contains(where: { $0.acknowledged < record.number }) else { return }
        // Only members that left can cause an overflow. Records that are needed are loaded again.
        if loaded.count >= Limits.members * Limits.recordLoads + LearnerPace.largestBatch * 2 {
            loaded = [:]
        }
        loaded[record.number] = record
        pumpLoaded()
        // Keep every record that `loadAhead` requests, or it would request the record forever.
        let isWanted = peers.contains { peer in
            let ahead = peer.isLearner ? LearnerPace.largestBatch : Limits.recordLoads
            return peer.hasBegun && peer.sent < record.number
                && record.number.rawValue - peer.sent.rawValue <= ahead
        }
        if !isWanted { loaded[record.number] = nil }
    }

    /// Sends loaded records once the whole batch has arrived.
    mutating func pumpLoaded() {
        guard loading.isEmpty else { return }
        for index in peers.indices { pump(index) }
    }

    /// Resends the records after a gap that a peer has reported.
    mutating func rewind(_ sender: DiskID, after: RecordNumber) {
        guard let index = position(of: sender), peers[index].hasBegun,
            after >= peers[index].acknowledged, after < peers[index].sent
        else { return }
        // A repeated report may predate the arrival of the resent records, so it waits for `retry`.
        // If the gap has moved, some have arrived, and the rest were reordered or lost.
        let retry = peers[index].delay.timeouts.retry
        if let last = peers[index].rewound,
            now - last.at < (after > last.after ? Limits.commitBeacon : retry)
        {
            return
        }
        peers[index].rewound = Complaint(after: after, at: now)
        peers[index].underWay.removeAbove(after)
        peers[index].sent = after
        pump(index)
    }

    mutating func losePeer(_ disk: DiskID) {
        guard let index = position(of: disk) else { return }
        peers[index].rewound = nil
        if peers[index].hasBegun, peers[index].beaconAt != nil {
            schedule(index, after: Limits.commitBeacon)
        }
    }

    func position(of disk: DiskID) -> Int? { peers.firstIndex { $0.disk == disk } }

    // MARK: time

    mutating func schedule(_ index: Int, after pause: Interval) {
        peers[index].beaconAt = now + pause
    }

    /// Schedules a beacon for a peer that lacks a record or the last commit.
    private mutating func plan(_ index: Int) {
        let peer = peers[index]
        guard peer.hasBegun else { return }
        let isOpen = peer.acknowledged < prepared || peer.told < committed
        if !isOpen {
            peers[index].beaconAt = nil
        } else if peer.acknowledged == prepared, !peer.isLearner, peer.fill == .roomy {
            // No write waits for this beacon, and the next write would make it unnecessary. A full
            // backup gets it sooner, because commits free space.
            if let due = peer.beaconAt, due <= now { return }
            peers[index].beaconAt = now.next(multipleOf: Limits.leaseBeacon)
        } else if peer.beaconAt == nil {
            schedule(index, after: peer.pause)
        }
    }

    mutating func tickPrimary() {
        switch phase {
        case .asking where retryAt <= now: askAgain()
        case .catchingUp where retryAt <= now:
            requested = prepared
            catchUp()
        case .reconciling, .serving:
            turnDelays()
            for index in peers.indices {
                guard let due = peers[index].beaconAt, due <= now else { continue }
                if peers[index].isLearner, isLost(peers[index]) {
                    askLearner(index)
                    continue
                }
                if !peers[index].hasBegun {
                    sendBegin(index)
                    continue
                }
                send(
                    .beacon(committed: committed, sent: peers[index].sent),
                    to: peers[index].disk)
                schedule(index, after: peers[index].pause)
                peers[index].pause = min(peers[index].pause * 2, Limits.silentBeacon)
            }
            if phase == .reconciling, servesFrom <= now { advance() }
            keepLease()
        default: break
        }
    }

    /// The unacknowledged bytes of each peer. A deposed primary expects no acknowledgements.
    package var inFlight: [InFlight] {
        guard phase == .reconciling || phase == .serving else { return [] }
        return peers.map {
            InFlight(disk: $0.disk, bytes: $0.underWay.bytes, isBackfill: $0.isLearner)
        }
    }

    /// Asks the full members for their current fill, after one has delayed or failed a write.
    package mutating func askWhoIsFull(now: Instant) {
        for index in peers.indices
        where peers[index].fill != .roomy && peers[index].beaconAt == nil {
            peers[index].beaconAt = now + Limits.commitBeacon
        }
    }
}
