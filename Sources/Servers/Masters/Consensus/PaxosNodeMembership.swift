// Membership changes, as one master handles them (M17, M18).
//
//   event on the leader                      action
//   an operator's order                      proposes a membership, transfers, or refuses
//   a master has a new address               proposes the same members with that address
//   a learner has caught up                  proposes a stop entry that makes it a voter
//   the disks of voters were unknown         proposes a stop entry that names them
//   a voter stays on another disk            proposes a stop entry that names the new disk
//
//   event on any master                      action
//   a membership with the same number        updates learners and addresses
//   a stop entry that keeps this master      acts in the new configuration; the previous leader
//                                            starts an election at once
//   a stop entry without this master         stops leading, and informs its peers
//   `removed`, with a later configuration    stops leading and voting
//
// Invariant: only a stop entry changes the voters. It is chosen when majorities of both
// configurations have it.

package import Base

extension PaxosNode {
    /// Whether this master is a voter, and knows of no later configuration than its own.
    var mayLead: Bool {
        acceptor.isTrusted && !isDismissed && acting.hasVote(id, on: acceptor.disk)
            && acceptor.promised.configuration <= acting.number
            && acting.number == membership.number
    }
    package var isRemoved: Bool {
        isDismissed || (acting[id] != nil && membership[id] == nil)
    }
    /// Whether the membership names another disk for this master, which then has no vote (M18).
    package var isStranger: Bool {
        guard let own = membership[id], own.isVoter else { return false }
        return own.disk != .none && own.disk != acceptor.disk
    }
    package var disk: DiskID { acceptor.disk }

    /// The membership, with the address that each master reports for itself. A master's knowledge
    /// of other addresses may be stale, so it is not used.
    package var located: Membership {
        var located = membership
        if let address { located.move(id, to: address) }
        for neighbour in election.neighbours {
            if let address = neighbour.last?.address { located.move(neighbour.id, to: address) }
        }
        return located
    }
    package func contact(with id: MasterID, now: Instant) -> PeerContact {
        if election.isReached(id, now: now) { return .twoWay }
        return peers(now: now).contains { $0.id == id && $0.isUp } ? .inbound : .silent
    }
    /// Whether another master was heard since the start.
    package func hasHeard(_ id: MasterID) -> Bool {
        election.neighbours.contains { $0.id == id && $0.heard != nil }
    }

    mutating func act(in next: Membership) {
        acting = next
        election.follow(next)
    }

    /// Applies a delivered membership entry.
    mutating func adopt(
        _ next: Membership, at entry: PaxosEntry, now: Instant, _ effects: inout [PaxosEffect]
    ) {
        let isStop = next.number > membership.number
        membership = next
        if isStop {
            let start = ConfigurationStart(
                number: next.number, slot: entry.slot, hash: entry.hash)
            acceptor.note(start, &effects)
            acceptor.learnStart(&effects)
        }
        if next[id] != nil { act(in: next) }
        guard isStop else {
            leader?.follow(next, now: now)
            return
        }
        guard let old = leader else { return }
        stop(now: now, &effects)
        if mayLead { takeOver(now: now, &effects) }
        // The heartbeat announces the new configuration.
        beat(now: now, &effects)
        guard leader == nil else { return }
        let heirs = old.followers.filter { next.hasVote($0.id, on: $0.disk) }
        guard let heir = heirs.max(by: { $0.durable < $1.durable }) else { return }
        effects.append(.send(heir.id, .lead(acceptor.promised)))
    }

    /// Applies the membership of a peer's checkpoint.
    mutating func adopt(
        _ next: Membership, _ started: ConfigurationStart, _ effects: inout [PaxosEffect]
    ) {
        guard next.number >= membership.number else { return }
        acceptor.note(started, &effects)
        membership = next
        if next[id] != nil { act(in: next) }
    }

    // MARK: Orders

    /// Starts an order. Returns the reason if it is refused.
    mutating func carryOut(
        _ order: MasterOrder, now: Instant, _ effects: inout [PaxosEffect]
    ) -> Refusal? {
        guard isServing, let leader else { return Refusal(.noMajority, 0) }
        do throws(Refusal) {
            if case .transfer(let wanted) = order {
                try handOver(to: wanted, now: now, &effects)
                return nil
            }
            guard leader.isOpen, leader.membersSlot <= acceptor.delivered else {
                throw Refusal(.changeOpen, UInt64(membership.learner?.id.rawValue ?? 0))
            }
            switch order {
            case .add(let id, let address, let old):
                propose(try membership.adding(id, at: address, replacing: old), &effects)
            case .remove(let id):
                let next = withDisks(try membership.removing(id))
                if next.number > membership.number { try checkMajority(next, now: now) }
                propose(next, &effects)
            case .transfer: break
            }
            return nil
        } catch {
            return error
        }
    }

    private mutating func propose(_ next: Membership, _ effects: inout [PaxosEffect]) {
        leader?.propose(next, &acceptor, &effects)
    }

    private mutating func handOver(
        to wanted: MasterID?, now: Instant, _ effects: inout [PaxosEffect]
    ) throws(Refusal) {
        guard let leader else { return }
        if wanted == id { throw Refusal(.leadsAlready, UInt64(id.rawValue)) }
        if let wanted, membership[wanted] == nil {
            throw Refusal(.unknownMaster, UInt64(wanted.rawValue))
        }
        let able = leader.followers.filter { follower in
            membership.hasVote(follower.id, on: follower.disk)
                && leader.isInStep(follower.id, acceptor)
                && election.isReached(follower.id, now: now)
        }
        let best = able.max { $0.durable < $1.durable }
        guard let heir = able.first(where: { $0.id == wanted }) ?? (wanted == nil ? best : nil)
        else { throw Refusal(.masterBehind, UInt64(wanted?.rawValue ?? 0)) }
        guard leader.isOpen else { throw Refusal(.changeOpen, UInt64(heir.id.rawValue)) }
        self.leader?.handover = Handover(to: heir.id, since: now)
        // This heartbeat releases the lease, so that the successor need not wait for its end.
        beat(now: now, &effects)
        self.leader?.handOver(acceptor, &effects)
    }

    /// Checks that a quorum of the next configuration is up and has caught up. Otherwise that
    /// configuration could not begin, and no further entry would be chosen.
    private func checkMajority(_ next: Membership, now: Instant) throws(Refusal) {
        let able = next.voters.filter { voter in
            voter.id == id
                || leader?.isInStep(voter.id, acceptor) == true
                    && election.isReached(voter.id, now: now)
                    && next.hasVote(voter.id, on: disk(of: voter.id))
        }
        guard able.count >= next.quorum, next.voters.allSatisfy({ $0.disk != .none }) else {
            throw Refusal(.noMajority, UInt64(able.count))
        }
    }

    /// The disk from which a master's votes came.
    private func disk(of id: MasterID) -> DiskID {
        if id == self.id { return acceptor.disk }
        return leader?.followers.first { $0.id == id }?.disk ?? .none
    }
    private func withDisks(_ next: Membership) -> Membership {
        var next = next
        for member in next.members { next.learn(disk(of: member.id), of: member.id) }
        return next
    }

    // MARK: Automatic changes

    /// Promotes a learner, or replaces a configuration in which a voter's disk is unknown or lost
    /// (M18). The leader does so only when the next configuration can begin.
    mutating func changeInTime(now: Instant, _ effects: inout [PaxosEffect]) {
        guard isServing, let leader, leader.isOpen, leader.membersSlot <= acceptor.delivered
        else { return }
        if isSick {
            var stall = leader.stall ?? DiskStall(end: acceptor.log.end)
            let voters = leader.followers.filter { membership.hasVote($0.id, on: $0.disk) }
            let best = voters.map(\.durable).max() ?? .none
            let isLocal = stall.observe(own: acceptor.durable, best: best)
            self.leader?.stall = stall
            // If no other master can take over, this one keeps leading.
            if isLocal { try? handOver(to: nil, now: now, &effects) }
            return
        }
        self.leader?.stall = nil
        let located = located
        guard located == membership else { return propose(located, &effects) }
        var next: Membership
        if let learner = membership.learner {
            next = withDisks(membership.promoting(learner.id))
            guard next[learner.id]?.disk != DiskID.none else { return }
            guard leader.isInStep(learner.id, acceptor) else { return }
        } else if membership.voters.contains(where: { $0.disk == .none }) {
            next = withDisks(membership.renewed())
        } else if let (id, disk) = stranger(leader, now: now) {
            next = membership.moving(id, to: disk)
        } else {
            return
        }
        guard (try? checkMajority(next, now: now)) != nil
        else { return }
        propose(next, &effects)
    }

    /// A voter whose disk was replaced or has a new identity. It must have caught up, and its old
    /// disk must have been silent for some time (M18).
    private func stranger(_ leader: Leader, now: Instant) -> (MasterID, DiskID)? {
        let found = leader.followers.first { follower in
            guard let member = membership[follower.id], member.isVoter,
                follower.disk != .none, follower.disk != member.disk,
                now - follower.diskSince >= Limits.strangerDelay
            else { return false }
            return leader.isInStep(follower.id, acceptor)
                && election.isReached(follower.id, now: now)
                && election.neighbours.contains {
                    $0.id == follower.id && $0.last?.disk == follower.disk
                        && $0.last?.isTrusted == true
                }
        }
        return found.map { ($0.id, $0.disk) }
    }

    // MARK: Messages from non-members

    /// Whether to handle a message: its sender must be a peer or belong to a later configuration.
    mutating func isHeard(
        _ message: PaxosMessage, from: MasterID, _ effects: inout [PaxosEffect]
    ) -> Bool {
        if isDismissed {
            guard case .heartbeat = message else { return false }
        }
        if election.neighbours.contains(where: { $0.id == from }) { return true }
        switch message {
        case .heartbeat(let heartbeat):
            if heartbeat.started.number > acting.number {
                election.admit(from)
                return true
            }
            if membership[from] == nil, heartbeat.started.number < membership.number {
                effects.append(.send(from, .removed(acceptor.started)))
            }
            return false
        case .prepare(let ballot, _), .promise(let ballot, _), .refuse(let ballot),
            .fetch(let ballot, _), .fetched(let ballot, _), .syncProgress(let ballot, _, _),
            .probe(let ballot, _), .probeAnswer(let ballot, _, _):
            return ballot.configuration > acting.number
        // A leader that has removed itself names its successor in the new configuration.
        case .lead(let ballot): return ballot.configuration >= acting.number
        case .sync(let page): return page.ballot.configuration > acting.number
        case .accept(let page): return page.ballot.configuration > acting.number
        case .accepted(let state): return state.ballot.configuration > acting.number
        case .removed(let started): return started.number > acting.number
        // The hash authenticates the entry, whoever sends it.
        case .mend, .mended: return true
        }
    }

    /// Handles a peer's report of a later configuration without this master.
    mutating func dismissed(
        _ started: ConfigurationStart, now: Instant, _ effects: inout [PaxosEffect]
    ) {
        guard acting[id] != nil, started.number > acting.number else { return }
        isDismissed = true
        acceptor.note(started, &effects)
        stop(now: now, &effects)
    }
}
