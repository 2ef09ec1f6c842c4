// One master's part in gap-free Multi-Paxos (rules S1-S10, M1-M8, M10, M11, M19, M20). A node has
// an acceptor and an election. While it leads, it also has a leader and a read index.
//
// The node is a pure state machine. Its *host*, the master's core, passes events to `step` and
// executes the effects. A *slot* is a log position, and an entry is *chosen* once it is committed.
// A *sync* replaces the suffix of a follower's log with the new leader's. A *checkpoint* is a
// checkpoint of the host's state.
//
//   event      acceptor              leader                    election
//   tick                             repeats lost requests     heartbeats, elections (M9)
//   message    promises, accepts     counts promises, votes    records heartbeats
//   persisted  sends held replies    counts its own
//   propose                          appends and sends
//   readIndex                        uses its lease, or probes
//   order                            changes members (M17)
//
// Invariants:
//  1. Every node delivers each chosen entry once, in slot order.
//  2. A leader steps down as soon as its own acceptor promises a higher ballot.
//  3. Proposals and reads are accepted only between `becameLeader` and `stoppedLeading`.
//  4. A node acts in the last chosen configuration of which it is a member. If a later one has
//     begun without it, it no longer leads (M17).

package import Base

package enum PaxosEvent: Hashable, Sendable {
    /// Time has passed. The wall clock time is for the next Begin entry.
    case tick(Timestamp)
    case message(from: MasterID, PaxosMessage)
    /// Every record up to this ticket is durable.
    case persisted(through: PaxosTicket)
    /// A batch of the host's commands: 1 to `EntryBody.bound` bytes.
    case propose(PaxosTag, [UInt8])
    /// One read, or all reads of one loop iteration.
    case readIndex(PaxosTag)
    /// An operator's request to change the membership or the leader.
    case order(PaxosTag, MasterOrder)
}

/// A committed entry, which can never change.
package struct ChosenEntry: Hashable, Sendable {
    package var slot: Slot
    /// The ballot in which the entry was first proposed.
    package var ballot: Ballot
    package var hash: ShortHash
    package var body: EntryBody
    /// Set if this node proposed the entry in its current leadership.
    package var tag: PaxosTag?
}

/// An action that the host must perform.
package enum PaxosEffect: Hashable, Sendable {
    /// Append the record to the disk's log, and report `persisted` when it is durable.
    case persist(PaxosRecord, PaxosTicket)
    case send(MasterID, PaxosMessage)
    /// Apply the entry. Entries arrive in slot order.
    case chosen(ChosenEntry)
    /// The Begin of this ballot is chosen and was delivered (M6).
    case becameLeader(Ballot)
    case stoppedLeading
    /// The read may be answered from a state that includes this slot, which was already delivered.
    case readReady(PaxosTag, Slot)
    /// This node does not lead, or too many reads wait.
    case readFailed(PaxosTag)
    /// The batch was not proposed, or the leadership ended first and the outcome is unknown (S7).
    case proposalFailed(PaxosTag)
    /// The order is in progress (nil), or was refused and changed nothing.
    case ordered(PaxosTag, Refusal?)
    /// Two logs that must be equal differ at this slot: this node must stop.
    case diverged(Slot)
}

/// The directions in which heartbeats have recently passed between this master and another.
package enum PeerContact: Sendable { case silent, inbound, twoWay }

/// This master's view of another master.
package struct PaxosPeer: Hashable, Sendable {
    package var id: MasterID
    /// A heartbeat arrived within `Limits.quorumLoss`.
    package var isUp: Bool
    /// The peer's log is damaged.
    package var hasRot: Bool
    /// The peer runs on another disk than the one that holds its vote (M18).
    package var isStranger: Bool
    /// The peer's last durable slot.
    package var durable: Slot
    package var chosen: Slot
    package var promised: Ballot
    /// The peer's log begins after this slot.
    package var start: Slot
    /// The peer's durable checkpoints, newest first.
    package var checkpoints: [CheckpointMark]
}

package struct PaxosNode: Hashable, Sendable {
    package let id: MasterID
    var acceptor: Acceptor
    var election: Election
    var leader: Leader?
    var reads = ReadIndex(peers: [], others: 0)
    /// The lease that this master has granted to another (M11).
    var grant: LeaseGrant
    /// A message since the last tick may have changed the election.
    var hasNews = false
    private var wall = Timestamp.zero
    /// The membership as of the last delivered entry.
    package internal(set) var membership: Membership
    /// The last membership that includes this master. It equals `membership` until a removal.
    var acting: Membership
    /// A peer has reported that this master was removed.
    var isDismissed = false
    /// Peers remember promises that the disk lacks, so the disk is an old copy (M18).
    package internal(set) var isOldCopy = false
    /// The disk is slow, so this master avoids leading (S11).
    package var isSick = false
    /// The host's durable checkpoints, newest first and at most two. Heartbeats announce them.
    package var checkpoints: [CheckpointMark] = []
    /// The address that the operator gave this master; nil to use the one in the log.
    package var address: PeerAddress?

    /// Replays the disk's records after `base`, in order. `members` is the membership at `base`. If
    /// `hasRot` is set or the records are inconsistent, the node neither votes nor leads.
    package init(
        id: MasterID, disk: DiskID, members: Membership, base: PaxosBase = .none,
        records: [PaxosRecord], hasRot: Bool, seed: UInt64, now: Instant
    ) {
        self.id = id
        acceptor = Acceptor(
            id: id, disk: disk, configuration: members.number, base: base, records: records,
            hasRot: hasRot)
        election = Election(id: id, round: acceptor.promised.round, seed: seed, now: now)
        grant = LeaseGrant(of: id, accepted: acceptor.accepted, now: now)
        membership = members
        acting = .none
        if members[id] != nil { act(in: members) }
        for member in acceptor.named
        where !election.neighbours.contains(where: { $0.id == member.id }) {
            election.admit(member.id)
        }
    }

    // MARK: State for the host

    /// Whether this node is the leader and its Begin entry is chosen.
    package var isServing: Bool { leader?.isServing ?? false }
    /// Whether proposals are accepted now: no stop entry or leadership transfer is pending.
    package var isOpen: Bool { isServing && leader?.isOpen ?? false }
    /// The leader, as far as this node knows.
    package func leaderHint(now: Instant) -> MasterID? {
        isServing ? id : election.leader(above: acceptor.promised, now: now)
    }
    /// The log is damaged, so this node does not vote.
    package var hasRot: Bool { !acceptor.isTrusted }
    /// The log is damaged, and the node is fetching the lost entries from its peers.
    package var isMending: Bool { acceptor.isMending }
    /// The masters to ask for the lost entries, in addition to the known members.
    package var namedMasters: [MasterMember] { acceptor.named }
    /// The number of lost entries.
    package var missing: Int { acceptor.missing.count }
    package var promised: Ballot { acceptor.promised }
    /// The ballot of the last sync.
    package var accepted: Ballot { acceptor.accepted }
    /// The log in memory begins after this slot.
    package var start: Slot { acceptor.log.start }
    package var isLeadingOrTrying: Bool { if case .some = leader { true } else { false } }
    /// The last slot of the log.
    package var end: Slot { acceptor.log.end }
    /// The last slot that is durable in the ballot `accepted`. This is the node's vote.
    package var durable: Slot { acceptor.durable }
    /// Every slot up to here is chosen.
    package var chosen: Slot { acceptor.chosen }
    /// Every slot up to here was delivered.
    package var delivered: Slot { acceptor.delivered }
    /// The number of proposals that are not chosen yet.
    package var undecided: Int { leader?.proposals.count ?? 0 }
    /// The time at which the node needs a tick, even without other events.
    package var wakeTime: Instant { min(election.wakeTime, grant.wakeTime) }
    /// Whether a tick has work to do. Between the heartbeats of a stable leader, it has none.
    package func needsTick(now: Instant) -> Bool {
        hasNews || !election.isHappy || leader?.isServing == false
            || now >= min(election.heartbeats.next, grant.wakeTime)
    }

    /// The other masters, in ascending order.
    package func peers(now: Instant) -> [PaxosPeer] {
        election.neighbours.map { neighbour in
            PaxosPeer(
                id: neighbour.id,
                isUp: neighbour.heard.map { now - $0 < Limits.quorumLoss } ?? false,
                hasRot: neighbour.last.map { !$0.isTrusted } ?? false,
                isStranger: neighbour.last.map { last in
                    neighbour.disk != .none && last.disk != neighbour.disk
                } ?? false,
                durable: neighbour.last?.durable ?? .none,
                chosen: neighbour.last?.chosen ?? .none,
                promised: neighbour.last?.promised ?? .none, start: neighbour.last?.start ?? .none,
                checkpoints: neighbour.last?.checkpoints ?? [])
        }
    }
    /// The hash of a slot from `start` to `end`. For a chosen slot, it is equal on all nodes.
    package func hash(at slot: Slot) -> ShortHash { acceptor.log.hash(at: slot) }
    /// The entry of a slot above `start`, up to `end`.
    package func entry(at slot: Slot) -> PaxosEntry { acceptor.log[slot] }

    // MARK: Checkpoints

    /// The restart state for a local checkpoint. The slot must be delivered and above `start`.
    package func base(at slot: Slot) -> PaxosBase { acceptor.base(at: slot) }
    /// The restart state for a peer's checkpoint. See `install` for `ballot`.
    package func base(
        after slot: Slot, _ hash: ShortHash, _ ballot: Ballot, _ started: ConfigurationStart
    ) -> PaxosBase {
        PaxosBase(
            slot: slot, hash: hash, promised: max(ballot, acceptor.promised),
            accepted: acceptor.accepted,
            started: started.number > acceptor.started.number ? started : acceptor.started)
    }
    /// Rewrites the entries above the slot. A restart from `base(at: slot)` needs only these
    /// records and later ones.
    package mutating func carry(above slot: Slot) -> [PaxosEffect] {
        var effects: [PaxosEffect] = []
        acceptor.carry(above: slot, &effects)
        return effects
    }
    /// Like `carry(above:)`, for a peer's checkpoint. Does nothing unless the log contains its
    /// hash.
    package mutating func carry(above slot: Slot, following hash: ShortHash) -> [PaxosEffect] {
        acceptor.log.has(slot, hash) ? carry(above: slot) : []
    }
    /// Replaces the log up to `slot` with a peer's checkpoint, which is durable here and is ahead
    /// of all delivered entries. `ballot` is the promise of a master that had the checkpoint. All
    /// records must be durable, and this node must not lead.
    package mutating func install(
        _ slot: Slot, _ hash: ShortHash, _ ballot: Ballot, _ members: Membership,
        _ started: ConfigurationStart
    ) -> [PaxosEffect] {
        precondition(leader == nil, "a leader has everything")
        var effects: [PaxosEffect] = []
        acceptor.install(slot, hash, ballot, &effects)
        adopt(members, started, &effects)
        election.note(ballot)
        return effects
    }
    /// Drops entries up to the slot from memory, a few per call. Durable checkpoints must cover
    /// them.
    package mutating func forget(through slot: Slot) { acceptor.forget(through: slot) }

    // MARK: Steps

    /// Handles one event. The host must execute the effects in order.
    package mutating func step(_ event: PaxosEvent, now: Instant) -> [PaxosEffect] {
        var effects: [PaxosEffect] = []
        expireGrant(now: now, &effects)
        switch event {
        case .tick(let wall):
            (self.wall, hasNews) = (wall, false)
            tick(now: now, &effects)
        case .message(let from, let message):
            if !message.isRoutine { hasNews = true }
            receive(message, from: from, now: now, &effects)
        case .persisted(let ticket): acceptor.persisted(through: ticket, &effects)
        case .propose(let tag, let body): propose(tag, body, &effects)
        case .readIndex(let tag):
            read(tag, now: now, &effects)
            return effects
        case .order(let tag, let order):
            effects.append(.ordered(tag, carryOut(order, now: now, &effects)))
        }
        acceptor.learnStart(&effects)
        if let ballot = leader?.ballot, ballot != acceptor.promised { stop(now: now, &effects) }
        leader?.advance(&acceptor, wall: wall, now: now, &effects)
        if leader?.isTooFarBehind == true { stop(now: now, &effects) }
        deliver(now: now, &effects)
        return effects
    }

    private mutating func deliver(now: Instant, _ effects: inout [PaxosEffect]) {
        while let entry = acceptor.deliver() {
            let content = entry.content
            effects.append(
                .chosen(
                    ChosenEntry(
                        slot: entry.slot, ballot: entry.ballot, hash: entry.hash, body: content,
                        tag: leader?.takeTag(of: entry.slot))))
            if case .members(let next) = content {
                adopt(next, at: entry, now: now, &effects)
            }
        }
        if let begin = leader?.begin, let ballot = leader?.ballot, !isServing,
            acceptor.delivered >= begin
        {
            leader?.isServing = true
            effects.append(.becameLeader(ballot))
        }
    }

    private mutating func propose(
        _ tag: PaxosTag, _ body: [UInt8], _ effects: inout [PaxosEffect]
    ) {
        precondition(!body.isEmpty && body.count <= EntryBody.bound, "batch out of bounds")
        if isServing, leader?.hasRoom(for: body.count) == true {
            leader?.propose(tag, body[...], &acceptor, &effects)
        } else {
            effects.append(.proposalFailed(tag))
        }
    }

    // MARK: Reads

    /// Whether a read needs no probe, because this master has a lease or is the only voter.
    package func isConfirmedLeader(now: Instant) -> Bool {
        leader?.lease.isValid(now: now) == true || isServing && election.othersForQuorum == 0
    }

    private mutating func read(
        _ tag: PaxosTag, now: Instant, _ effects: inout [PaxosEffect]
    ) {
        if leader?.lease.isValid(now: now) == true {
            reads.confirmAll(&effects)
            return effects.append(.readReady(tag, acceptor.chosen))
        }
        guard isServing,
            let probe = reads.attach(tag, index: acceptor.chosen, now: now)
        else {
            effects.append(.readFailed(tag))
            return
        }
        send(probe, &effects)
        effects += reads.takeReady()
    }
    private func send(_ probe: Probe, _ effects: inout [PaxosEffect]) {
        guard let leader else { return }
        for peer in probe.peers {
            effects.append(.send(peer, .probe(leader.ballot, nonce: probe.nonce)))
        }
    }

    // MARK: The lease (M11)

    /// Confirms reads with probes until the next grants arrive. Safety does not need this. It lets
    /// a health check notice at once that the leader has lost its quorum.
    package mutating func suspendLease(now: Instant) { leader?.lease.release(now: now) }

    private mutating func expireGrant(now: Instant, _ effects: inout [PaxosEffect]) {
        guard let ballot = grant.expire(now: now, configuration: acceptor.started.number),
            !isDismissed
        else { return }
        acceptor.prepare(ballot, from: ballot.node, &effects)
    }

    private mutating func updateLease(
        _ heartbeat: Heartbeat, from: MasterID, now: Instant, _ effects: inout [PaxosEffect]
    ) {
        if grant.isBinding {
            grant.release(by: heartbeat, from: from)
            // An election may follow, and its candidate needs recent contact with the others.
            if !grant.isBinding { election.heartbeats.broadcast(now: now) }
            expireGrant(now: now, &effects)
        }
        guard heartbeat.promised == acceptor.promised else { return }
        switch heartbeat.lease {
        case .request:
            guard acceptor.isTrusted, acceptor.accepted == acceptor.promised,
                acceptor.durable > .none
            else { return }
            grant.renew(heartbeat, now: now)
            election.heartbeats.answerLeader(now: now)
        case .grant(let requested):
            guard heartbeat.isTrusted, acting.hasVote(from, on: heartbeat.disk) else { return }
            leader?.lease.granted(requested, by: from, others: election.othersForQuorum)
        case nil: break
        }
    }

    // MARK: Time

    private mutating func tick(now: Instant, _ effects: inout [PaxosEffect]) {
        if let leader {
            let isStuck = leader.phase != .leading && now - leader.since >= Leader.patience
            let isAlone =
                leader.phase == .leading && now - leader.since >= Limits.quorumLoss
                && !election.hasQuorum(within: Limits.quorumLoss, now: now)
            if isStuck || isAlone { stop(now: now, &effects) }
        }
        if let handover = leader?.handover, now - handover.since >= Limits.quorumLoss {
            leader?.handover = nil
        }
        let verdict = election.tick(
            acceptor.state, promised: acceptor.promised, isLeading: isLeadingOrTrying,
            mayLead: !grant.isBinding && !isSick && mayLead, now: now)
        if verdict.takesOver { takeOver(now: now, &effects) }
        guard let audience = verdict.audience else { return }
        beat(to: audience, now: now, &effects)
        leader?.tick(acceptor, now: now, &effects)
        changeInTime(now: now, &effects)
        if isServing, let probe = reads.retry(now: now) { send(probe, &effects) }
    }

    mutating func beat(
        to audience: HeartbeatSchedule.Audience = .all, now: Instant, _ effects: inout [PaxosEffect]
    ) {
        let wantsLease = isServing && election.isHappy && leader?.handover == nil
        if !wantsLease { leader?.lease.release(now: now) }
        for neighbour in election.neighbours
        where audience == .all || !neighbour.isContent(now: now) {
            let lease =
                wantsLease && neighbour.isVoter
                ? .request : grant.signal(to: neighbour.id, promised: acceptor.promised)
            let heartbeat = Heartbeat(
                sent: now, echo: neighbour.last?.sent, promised: acceptor.promised,
                accepted: acceptor.accepted, start: acceptor.log.start, end: acceptor.log.end,
                durable: acceptor.durable, chosen: acceptor.chosen, isLeading: isLeadingOrTrying,
                isHappy: election.isHappy, isTrusted: acceptor.isTrusted && !isDismissed,
                started: acceptor.started, disk: acceptor.disk,
                told: neighbour.told, toldDisk: neighbour.toldDisk, checkpoints: checkpoints,
                address: address, lease: lease)
            effects.append(.send(neighbour.id, .heartbeat(heartbeat)))
            ask(neighbour.id, &effects)
        }
    }

    /// Requests the next lost entry.
    func ask(_ master: MasterID, _ effects: inout [PaxosEffect]) {
        guard let (slot, hash) = acceptor.wanted else { return }
        effects.append(.send(master, .mend(slot, hash)))
    }

    mutating func takeOver(now: Instant, _ effects: inout [PaxosEffect]) {
        let round = max(election.highestRound, acceptor.promised.round) + 1
        let ballot = Ballot(configuration: acting.number, round: round, node: id)
        acceptor.promise(ballot, to: nil, &effects)
        election.note(ballot)
        election.startedLeading(now: now)
        leader = Leader(ballot: ballot, membership: acting, now: now)
        reads = newReads
    }
    private var newReads: ReadIndex {
        ReadIndex(
            peers: acting.voters.map(\.id).filter { $0 != id }, others: acting.quorum - 1)
    }

    mutating func stop(now: Instant, _ effects: inout [PaxosEffect]) {
        guard let old = leader else { return }
        leader = nil
        election.restart(now: now)
        effects += old.proposals.map { .proposalFailed($0.tag) }
        effects += reads.failAll()
        reads = newReads
        if old.isServing { effects.append(.stoppedLeading) }
    }

    // MARK: Messages

    private mutating func receive(
        _ message: PaxosMessage, from: MasterID, now: Instant, _ effects: inout [PaxosEffect]
    ) {
        guard isHeard(message, from: from, &effects) else { return }
        switch message {
        case .heartbeat(let heartbeat): heard(heartbeat, from: from, now: now, &effects)
        case .prepare(let ballot, let started):
            election.note(ballot)
            acceptor.note(started, &effects)
            acceptor.learnStart(&effects)
            if !grant.defers(ballot) { acceptor.prepare(ballot, from: from, &effects) }
        case .lead(let ballot):
            guard mayLead, leader == nil, ballot.configuration == acting.number,
                acceptor.promised <= ballot, !grant.isBinding
            else { return }
            takeOver(now: now, &effects)
            beat(now: now, &effects)
        case .removed(let started): dismissed(started, now: now, &effects)
        case .refuse(let ballot):
            election.note(ballot)
            if let own = leader?.ballot, ballot > own { stop(now: now, &effects) }
            leader?.refused(by: from, acceptor, &effects)
        case .sync(let page): acceptor.sync(page, from: from, &effects)
        case .accept(let page): acceptor.accept(page, from: from, &effects)
        case .fetch(let ballot, let slot):
            guard acceptor.obeys(ballot, from: from, &effects), slot > .none else { return }
            effects.append(.send(from, .fetched(ballot, acceptor.log.page(from: slot))))
        case .probe(let ballot, let nonce):
            if acceptor.obeys(ballot, from: from, &effects) {
                effects.append(
                    .send(from, .probeAnswer(ballot, nonce: nonce, disk: acceptor.disk)))
            }
        case .mend(let slot, let hash):
            let page = acceptor.page(from: slot, hash)
            if !page.isEmpty { effects.append(.send(from, .mended(page))) }
        case .mended(let page):
            let before = acceptor.missing.count
            acceptor.mend(with: page, &effects)
            if acceptor.missing.count < before { ask(from, &effects) }
        case .promise, .fetched, .syncProgress, .accepted, .probeAnswer:
            receiveAnswer(message, from: from, now: now, &effects)
        }
    }

    /// Handles replies to this node's ballot. Late replies to older ballots are dropped.
    private mutating func receiveAnswer(
        _ message: PaxosMessage, from: MasterID, now: Instant, _ effects: inout [PaxosEffect]
    ) {
        switch message {
        case .promise(leader?.ballot, let state):
            if state.isTrusted, let ballot = leader?.ballot {
                election.told(ballot, on: state.disk, by: from)
            }
            leader?.promised(state, by: from, acceptor, now: now, &effects)
        case .fetched(leader?.ballot, let entries):
            leader?.fetched(
                entries, from: from, &acceptor, wall: wall, now: now, &effects)
        case .syncProgress(leader?.ballot, let sequence, let slot):
            leader?.syncProgressed(
                sequence: sequence, received: slot, by: from, acceptor, now: now, &effects)
        case .accepted(let state) where state.ballot == leader?.ballot:
            if state.durable > .none { election.told(state.ballot, on: state.disk, by: from) }
            leader?.accepted(state, by: from, acceptor, now: now, &effects)
        case .probeAnswer(leader?.ballot, let nonce, let disk):
            guard leader?.membership.hasVote(from, on: disk) == true else { return }
            reads.answered(by: from, nonce: nonce)
            effects += reads.takeReady()
        default: break
        }
    }

    private mutating func heard(
        _ heartbeat: Heartbeat, from: MasterID, now: Instant, _ effects: inout [PaxosEffect]
    ) {
        election.heard(heartbeat, from: from, now: now)
        let isMine = heartbeat.toldDisk == acceptor.disk
        if isMine, acceptor.isTrusted, heartbeat.told > acceptor.promised {
            // The disk has forgotten a promise, so this master could break it.
            isOldCopy = true
            acceptor.distrust()
            stop(now: now, &effects)
        }
        acceptor.note(heartbeat.started, &effects)
        if let own = leader?.ballot, heartbeat.promised > own {
            stop(now: now, &effects)
        } else if heartbeat.isLeading, heartbeat.promised.node == from,
            heartbeat.promised == acceptor.promised, heartbeat.promised == acceptor.accepted
        {
            acceptor.learn(heartbeat.chosen)
        }
        leader?.heard(from, on: heartbeat.disk, acceptor, &effects)
        updateLease(heartbeat, from: from, now: now, &effects)
    }
}
