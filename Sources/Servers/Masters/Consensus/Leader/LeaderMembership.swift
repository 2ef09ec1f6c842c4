// The leader's handling of configurations: quorums, stop entries and leadership transfers (M17,
// M18, S11).

import Base

/// A stop entry of the log.
struct StopEntry: Hashable {
    var slot: Slot
    var membership: Membership
}

/// A leadership transfer in progress.
struct Handover: Hashable {
    var to: MasterID
    var since: Instant
}

/// Decides whether a leader with a hanging disk hands over (S11). Masters may share a device or a
/// storage system. If all their disks stall together, an election would only prolong the outage.
struct DiskStall: Hashable {
    /// The end of the log when the stall was noticed.
    let end: Slot
    private var wasOvertaken = false

    init(end: Slot) { self.end = end }

    /// Returns true if a follower's disk has been ahead at two heartbeats in a row. One heartbeat
    /// proves nothing, because the disks recover from a common stall at slightly different times.
    mutating func observe(own: Slot, best: Slot) -> Bool {
        let isOvertaken = best > own && best >= end
        return exchange(&wasOvertaken, with: isOvertaken) && isOvertaken
    }
}

/// Logs are compared by ballot, then length (M2).
struct LogRank: Comparable {
    var accepted: Ballot
    var end: Slot
    static func < (left: LogRank, right: LogRank) -> Bool {
        (left.accepted, left.end) < (right.accepted, right.end)
    }
}

extension Leader {
    /// The rank of a promised log. A log from an earlier configuration ranks lowest, because it has
    /// nothing that this leader does not already know to be chosen.
    func rank(_ state: PromiseState) -> LogRank {
        guard state.accepted.configuration == ballot.configuration else {
            return LogRank(accepted: .none, end: .none)
        }
        return LogRank(accepted: state.accepted, end: state.end)
    }

    /// Asks a master for its promise.
    func ask(_ id: MasterID, _ acceptor: Acceptor, _ effects: inout [PaxosEffect]) {
        effects.append(.send(id, .prepare(ballot, acceptor.started)))
    }

    /// Up to where a quorum of these masters has the log on its disks, in this ballot.
    func durable(in membership: Membership, _ acceptor: Acceptor) -> Slot {
        let votes = membership.voters.map { voter -> Slot in
            if voter.id == ballot.node { return acceptor.durable }
            guard let follower = followers.first(where: { $0.id == voter.id }),
                membership.hasVote(voter.id, on: follower.disk)
            else { return .none }
            return follower.durable
        }.sorted(by: >)
        return votes[membership.quorum - 1]
    }

    /// Updates the followers after learners were added or removed.
    mutating func follow(_ next: Membership, now: Instant) {
        membership = next
        followers = next.members.filter { $0.id != ballot.node }.map { member in
            followers.first { $0.id == member.id } ?? Follower(id: member.id, lastProgress: .zero)
        }
    }

    /// Whether a master has caught up with the log.
    func isInStep(_ id: MasterID, _ acceptor: Acceptor) -> Bool {
        if id == ballot.node { return true }
        guard let follower = followers.first(where: { $0.id == id }) else { return false }
        return follower.state == .streaming
            && follower.durable.rawValue + Limits.learnerLag >= acceptor.log.end.rawValue
    }

    /// Continues a leadership transfer. The successor takes over once it has the whole log.
    func handOver(_ acceptor: Acceptor, _ effects: inout [PaxosEffect]) {
        guard let handover, let follower = followers.first(where: { $0.id == handover.to }),
            follower.durable == acceptor.log.end
        else { return }
        effects.append(.send(handover.to, .lead(ballot)))
    }
}
