// Learners (C9) and read leases (C11) of `SetReplica`.
//
// A learner is backfilled in the primary's current epoch:
//
//   fill        On the masters' order, the primary queries the learner's state.
//   continued   If the learner's last epoch start is in the primary's history, it receives only
//               the records that it lacks.
//   over        Otherwise it starts over, and receives all records under the current epoch.
//   counted     The learner is near the end of the log, and every write also waits for it.
//   ready       The learner has all records from before it was counted. The masters may make it a
//               member in the next epoch. It stays counted, as that decision may be in transit.

package import Base
import DequeModule

extension SetReplica {
    // MARK: the primary of a learner

    mutating func fill(_ epoch: Epoch, _ learner: DiskID) {
        guard epoch == promised, phase == .serving, position(of: learner) == nil,
            configuration?.members.contains(learner) == false,
            !peers.contains(where: { $0.isLearner && $0.isCounted })
        else { return }
        peers.removeAll { $0.isLearner }
        drops = []
        peers.append(
            ReplicaProgress(
                disk: learner, isLearner: true, pace: LearnerPace(since: now), heard: now))
        askLearner(peers.count - 1)
    }

    mutating func askLearner(_ index: Int) {
        guard let configuration else { return }
        peers[index].state = nil
        peers[index].hasBegun = false
        peers[index].underWay = SentRecords()
        send(
            .query(configuration, incarnation: incarnation, after: .none), to: peers[index].disk)
        peers[index].beaconAt = nextRetry(to: peers[index])
    }

    /// Whether a learner has not answered the query or is silent. Its process may have restarted.
    func isLost(_ peer: ReplicaProgress) -> Bool { peer.state == nil || isSilent(peer) }

    /// Whether the peer owes an answer and has ignored several beacons (C7).
    private func isSilent(_ peer: ReplicaProgress) -> Bool {
        let owes: Bool
        switch phase {
        case .asking: owes = peer.state == nil
        case .reconciling, .serving:
            owes =
                !peer.hasBegun
                || peer.acknowledged < prepared && peer.pause >= Limits.silentBeacon
        default: owes = false
        }
        let timeouts = peer.delay.timeouts
        return owes && now - peer.heard >= (peer.hasBegun ? timeouts.silence : timeouts.join)
    }

    mutating func takeLearnerState(_ state: ReplicaState, _ index: Int) {
        guard phase == .serving, peers[index].state == nil else { return }
        peers[index].state = state
        sendBegin(index)
    }

    /// Whether a learner's log is a prefix of this log, apart from records that later epochs
    /// truncate. If this replica has started over, it can verify only the history since then. A
    /// learner that is far behind must start over, because this replica may have only the effects
    /// of the trims and drops that the learner lacks.
    func isContinuous(_ state: ReplicaState) -> Bool {
        guard let last = starts.last else { return false }
        // The learner has adopted this epoch, so the choice was already made.
        if state.adopted == last.configuration.epoch { return true }
        if committed.rawValue > state.durable.rawValue + UInt64(Limits.preparedRecords) {
            return false
        }
        let trusted = starts.lastIndex(where: \.startsOver).map { starts[$0...] } ?? starts[...]
        return trusted.contains {
            $0.configuration.epoch == state.adopted && $0.keepThrough == state.kept
        }
    }

    /// Lets writes wait for a learner that is near the end.
    mutating func countLearner(_ index: Int) {
        guard phase == .serving, peers[index].isLearner, peers[index].hasBegun,
            !peers[index].isCounted,
            prepared.rawValue - peers[index].acknowledged.rawValue <= Self.nearEnd
        else { return }
        peers[index].isCounted = true
        peers[index].countedFrom = prepared
    }
    private static var nearEnd: UInt64 { UInt64(Limits.preparedRecords / 8) }

    package var learner: LearnerProgress? {
        guard isServing, let peer = peers.first(where: \.isLearner) else { return nil }
        return LearnerProgress(
            disk: peer.disk, durable: peer.acknowledged, isCounted: peer.isCounted,
            isReady: peer.isCounted && peer.hasBegun && peer.acknowledged >= peer.countedFrom,
            copied: UInt64(peer.pace.stored),
            milliseconds: UInt64((now - peer.pace.since).nanoseconds / 1_000_000))
    }

    /// The members whose answer to this primary is overdue (C7).
    package var silent: [DiskID] {
        var disks: [DiskID] = []
        for index in peers.indices where isPrimary && peers[index].isVoter && isSilent(peers[index])
        {
            disks.append(peers[index].disk)
        }
        return disks
    }

    // MARK: a learner

    /// Lets a learner rejoin its epoch. A learner reports only durable state, so it may continue in
    /// an epoch from before its restart.
    mutating func resumeLearning() {
        guard phase == .waiting || phase == .following, isLearner else { return }
        phase = .joining
    }

    mutating func follow() {
        phase = .following
        commitAnnounced()
        acknowledge()
    }

    /// Empties a stray replica by logging a start of the epoch that excludes it (C14). If the disk
    /// becomes a learner later, it starts over or continues from the empty log of that epoch.
    mutating func discard(_ next: SetConfiguration) {
        guard next.set == set, !next.members.contains(disk), !isAppending,
            next.epoch > promised || next.epoch == promised && phase == .waiting,
            next.epoch > startedIn, next.epoch > starts.last?.configuration.epoch ?? .none
        else { return }
        resign()
        promised = next.epoch
        configuration = next
        phase = .waiting
        question = nil
        appendStart(EpochStart(configuration: next, keepThrough: .none, startsOver: true))
    }

    /// Resets the log to empty (C9).
    mutating func startOver() {
        starts.removeFirst(starts.count - 1)
        prepared = .none
        durable = .none
        committed = .none
        announced = .none
        repairs = []
        for index in 0..<appended.count {
            if case .record = appended[index].what { appended[index].what = .record(.none) }
        }
    }

    /// Adapts a record of another replica for this log; nil if an epoch has truncated it. A replica
    /// that started over stores all older records under the epoch in which it did so.
    func adapted(_ record: Record) -> Record? {
        var record = record
        if let over = starts.last(where: \.startsOver)?.configuration.epoch, record.epoch < over {
            record.epoch = over
        }
        return isAlive(record) ? record : nil
    }

    // MARK: leases

    /// Whether every backup has granted this primary a valid read lease (C11). Check it again after
    /// reading the data. A counted learner must grant the lease too: it may already be a member of
    /// an epoch unknown to this primary, and the only member of the epoch after that.
    package func hasLease(now: Instant) -> Bool {
        guard isServing else { return false }
        return peers.allSatisfy { !$0.isVoter || now < $0.leaseUntil }
    }

    mutating func wantLease() {
        guard isServing else { return }
        _ = keepLeaseWanted(now: now)
    }
    /// Notes a read without a step. Returns true if a step must follow, to start the requests.
    package mutating func keepLeaseWanted(now: Instant) -> Bool {
        let wasRenewing = renewsLease(now: now)
        leaseWanted = now + Limits.leaseIdle
        return !wasRenewing && renewsLease(now: now)
    }

    /// Whether the lease is still being requested. That ends when all voters have granted a request
    /// that is no older than the last read, so a lone read costs one round of messages.
    package func renewsLease(now: Instant) -> Bool {
        let wanted = leaseWanted
        guard phase == .serving, wanted > now else { return false }
        return peers.contains { $0.isVoter && $0.leaseUntil < wanted }
    }
    var keepsLease: Bool { renewsLease(now: now) }

    /// Requests the lease, at most once in each `Limits.leaseBeacon`.
    mutating func keepLease() {
        guard keepsLease, leaseDue <= now else { return }
        leaseDue = now.next(multipleOf: Limits.leaseBeacon)
        for peer in peers where peer.hasBegun { send(.lease(now), to: peer.disk) }
    }

    mutating func takeLease(_ sent: Instant, from sender: DiskID) {
        guard phase == .serving, sent <= now, let index = position(of: sender) else { return }
        peers[index].leaseUntil = max(peers[index].leaseUntil, sent + Limits.lease)
    }

    mutating func giveLease(_ sent: Instant, to sender: DiskID) {
        guard phase == .following, sender == configuration?.primary else { return }
        grantReadLease(sender, from: now)
        send(.granted(sent), to: sender)
    }

    mutating func grantReadLease(_ primary: DiskID, from now: Instant) {
        readLeases.removeAll { $0.primary == primary || $0.until <= now }
        guard primary != disk else { return }
        readLeases.append(OpenReadLease(primary: primary, until: now + Limits.leaseWait))
    }

    /// The unexpired leases that this replica granted, limited to those of the latest primaries. A
    /// primary that was replaced before them cannot answer reads.
    var remainingLeases: [ReadLease] {
        readLeases.filter { $0.until > now }.suffix(Limits.members).map {
            ReadLease(primary: $0.primary, remaining: $0.until - now)
        }
    }

    /// Delays serving until the leases of older primaries have expired. A member of the new epoch
    /// has already released its lease by answering the query.
    mutating func waitOut(_ readLeases: [ReadLease]) {
        guard let configuration else { return }
        for readLease in readLeases where !configuration.members.contains(readLease.primary) {
            servesFrom = max(servesFrom, now + readLease.remaining)
        }
    }
}
