// Ballot leader election, as in OmniPaxos (M8). It combines Raft's pre-vote and check-quorum.
//
// A master is *happy* if it leads, or is a candidate, with two-way contact to a quorum. It is also
// happy if it hears a happy leader whose ballot is not below its own promise.
//
// A master starts an election when it has been unhappy for a random delay, has two-way contact to a
// quorum, and hears no happy voter.
//
// Invariants:
//  1. Time decides only when an election starts. Safety depends on ballots alone (S1).
//  2. A master that cannot hear a quorum, or is not heard by one, raises no ballot.
//  3. Only voters of the configuration count, each on its registered disk (M17, M18).

import Base

/// A master's view of the health of its peers.
struct Election: Hashable {
    /// Another master.
    struct Neighbour: Hashable {
        let id: MasterID
        /// The arrival time of the last heartbeat.
        var heard: Instant?
        /// The send time of the last local heartbeat that this peer has echoed.
        var twoWay: Instant?
        var last: Heartbeat?
        /// A voter counts only on `disk`, or on any disk if that is `.none`.
        var isVoter: Bool
        var disk: DiskID
        /// The highest ballot that the peer reported as promised, and the disk that it had then.
        var told = Ballot.none
        var toldDisk = DiskID.none

        func isReached(now: Instant) -> Bool {
            twoWay.map { now - $0 < Limits.quorumLoss } ?? false
        }
        /// Whether the peer follows a working leader and hears this master.
        func isContent(now: Instant) -> Bool {
            last?.isHappy == true && last?.isLeading == false && isReached(now: now)
        }

        /// Whether the peer's vote counts, according to its last heartbeat.
        var counts: Bool {
            guard isVoter, let last, last.isTrusted else { return false }
            return disk == .none || last.disk == disk
        }
    }

    let id: MasterID
    private(set) var neighbours: [Neighbour]
    /// The highest round in any ballot that was seen.
    private(set) var highestRound: UInt64
    private(set) var isHappy = false
    private var unhappySince: Instant
    private var jitter: Interval
    private var random: SeededRandom
    var heartbeats: HeartbeatSchedule
    private var lastTick: Instant
    /// After a stall of this process, silence is ignored until this time, because heartbeats may
    /// still be queued.
    private var forgiveUntil: Instant

    init(id: MasterID, round: UInt64, seed: UInt64, now: Instant) {
        self.id = id
        neighbours = []
        highestRound = round
        random = SeededRandom(seed: seed &+ UInt64(id.rawValue))
        jitter = .zero
        unhappySince = now
        heartbeats = HeartbeatSchedule(now: now)
        lastTick = now
        forgiveUntil = now
    }

    /// Switches to a membership, and keeps the state of the peers that remain.
    mutating func follow(_ membership: Membership) {
        neighbours = membership.members.filter { $0.id != id }.map { member in
            var neighbour =
                neighbours.first { $0.id == member.id }
                ?? Neighbour(id: member.id, isVoter: false, disk: .none)
            neighbour.isVoter = member.isVoter
            neighbour.disk = member.disk
            return neighbour
        }
        othersForQuorum = membership.quorum - 1
        drawJitter()
    }
    /// Adds a non-voting peer from a configuration that this master does not know.
    mutating func admit(_ guide: MasterID) {
        guard neighbours.count < Limits.masters * 2 else { return }
        neighbours.append(Neighbour(id: guide, isVoter: false, disk: .none))
    }

    private mutating func drawJitter() {
        jitter = neighbours.isEmpty ? .zero : .milliseconds(Int64(20 + random.below(180)))
    }
    /// How many neighbours make a quorum with this master, if it has a vote.
    private(set) var othersForQuorum = 0

    /// Notes a ballot that was seen anywhere.
    mutating func note(_ ballot: Ballot) { highestRound = max(highestRound, ballot.round) }

    mutating func heard(_ heartbeat: Heartbeat, from: MasterID, now: Instant) {
        guard let index = neighbours.firstIndex(where: { $0.id == from }) else { return }
        note(heartbeat.promised)
        neighbours[index].heard = now
        neighbours[index].last = heartbeat
        if let echo = heartbeat.echo, echo <= now {
            neighbours[index].twoWay = max(neighbours[index].twoWay ?? echo, echo)
        }
    }

    /// Whether a quorum of voters was heard in both directions within `silence`.
    func hasQuorum(within silence: Interval, now: Instant) -> Bool {
        let others = neighbours.count { neighbour in
            neighbour.counts && neighbour.twoWay.map { now - $0 < silence } ?? false
        }
        return others >= othersForQuorum
    }

    /// Records that a peer promised a ballot, or accepted entries in it.
    mutating func told(_ ballot: Ballot, on disk: DiskID, by id: MasterID) {
        guard let index = neighbours.firstIndex(where: { $0.id == id }) else { return }
        let isSame = neighbours[index].toldDisk == disk
        neighbours[index].told = isSame ? max(neighbours[index].told, ballot) : ballot
        neighbours[index].toldDisk = disk
    }

    /// Whether there was recent two-way contact with a master.
    func isReached(_ id: MasterID, now: Instant) -> Bool {
        neighbours.contains { $0.id == id && $0.isReached(now: now) }
    }

    /// The happy leader with the highest ballot, if that ballot is at least `promised`.
    func leader(above promised: Ballot, now: Instant) -> MasterID? {
        var best: Ballot?
        for neighbour in neighbours {
            guard let heard = neighbour.heard, now - heard < Limits.takeOver,
                let last = neighbour.last, last.isLeading, last.isHappy,
                last.promised >= best ?? promised, last.promised.node == neighbour.id
            else { continue }
            best = last.promised
        }
        return best?.node
    }

    struct Verdict {
        var audience: HeartbeatSchedule.Audience?
        var takesOver = false
    }

    /// Updates `isHappy` and decides what to do. `isLeading` includes being a candidate. `mayLead`
    /// means that this master has a vote and a healthy disk, and that no lease binds it.
    mutating func tick(
        _ state: PromiseState, promised: Ballot, isLeading: Bool, mayLead: Bool, now: Instant
    ) -> Verdict {
        if now - lastTick > Limits.masterHeartbeat * 2 { forgiveUntil = now + Limits.takeOver }
        lastTick = now
        let was = isHappy
        let isHealthy =
            isLeading
            ? hasQuorum(within: Limits.takeOver, now: now)
            : leader(above: promised, now: now) != nil
        isHappy = isHealthy || (was && now < forgiveUntil)
        if was && !isHappy {
            unhappySince = now
            drawJitter()
        }
        var verdict = Verdict()
        verdict.takesOver = !isLeading && mayLead && mayTakeOver(state, now: now)
        if was != isHappy || verdict.takesOver { heartbeats.broadcast(now: now) }
        verdict.audience = heartbeats.takeDue(now: now)
        return verdict
    }

    private func mayTakeOver(_ state: PromiseState, now: Instant) -> Bool {
        guard state.isTrusted, !isHappy, hasQuorum(within: Limits.takeOver, now: now) else {
            return false
        }
        var wait = jitter
        for neighbour in neighbours where neighbour.isVoter {
            guard let heard = neighbour.heard, now - heard < Limits.takeOver,
                let last = neighbour.last
            else { continue }
            if last.isHappy { return false }
            // A peer with a longer log goes first, because it has nothing to fetch. The wait is
            // longer if the entries that this master lacks exist only in a checkpoint (M16).
            if last.isTrusted, (state.accepted, state.end) < (last.accepted, last.end) {
                wait = max(wait, jitter + Limits.masterHeartbeat)
            }
            let known = state.accepted == last.accepted ? state.end : state.chosen
            if last.isTrusted, last.start > max(known, state.chosen) {
                wait = max(wait, jitter + Limits.masterHeartbeat * 3)
            }
        }
        return now - unhappySince >= wait
    }

    /// Draws a new election delay, after a candidacy has failed or a leadership has ended.
    mutating func restart(now: Instant) {
        isHappy = false
        unhappySince = now
        drawJitter()
        heartbeats.broadcast(now: now)
    }

    /// A candidate counts as happy from the start, so that no other master competes.
    mutating func startedLeading(now: Instant) {
        isHappy = true
        heartbeats.broadcast(now: now)
    }

    /// See `PaxosNode.forgetTimes`.
    mutating func forgetTimes() {
        random = SeededRandom(seed: 0)
        (jitter, isHappy) = (.zero, false)
        (unhappySince, lastTick, forgiveUntil) = (.zero, .zero, .zero)
        heartbeats = HeartbeatSchedule(now: .zero)
        for index in neighbours.indices {
            (neighbours[index].told, neighbours[index].toldDisk) = (.none, .none)
        }
    }

    /// The time of the next tick that has work to do. A master without peers needs none.
    var wakeTime: Instant {
        if neighbours.isEmpty { return Instant(nanoseconds: .max) }
        let attempt = unhappySince + jitter
        return isHappy || attempt <= lastTick ? heartbeats.next : min(heartbeats.next, attempt)
    }
}
