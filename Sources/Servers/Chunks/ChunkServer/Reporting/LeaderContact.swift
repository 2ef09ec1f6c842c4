// Finds the leading master by trying the masters in turn. A follower refuses a report, and names
// the leader if it knows one.

import Base

/// The master that a chunk server reports to.
struct LeaderContact: Sendable {
    private var masters: [MasterID]
    /// The last membership that a master sent; number 0 until then.
    private var membership = Membership.none
    private(set) var target: MasterID
    /// The master that answered last, or that was last tried in place of a silent one.
    private var fallback: MasterID

    init(masters: [MasterID]) {
        self.masters = masters
        target = masters[0]
        fallback = masters[0]
    }

    var voters: [MasterID] { membership.voters.map(\.id) }

    /// Leaves a silent master. Followers refer this server back to a leader that it cannot reach.
    /// It tries a different one each time, because only some may be able to tell the leader (C22).
    mutating func tryAnother() {
        let last = masters.firstIndex(of: fallback) ?? 0
        let order = masters.indices.map { masters[(last + 1 + $0) % masters.count] }
        fallback = order.first { $0 != target } ?? target
        turn(to: fallback)
    }

    /// The target has answered as the leader.
    mutating func confirm() { fallback = target }

    /// Turns to a master that has sent orders. Returns false if the target stays the same.
    mutating func follow(_ master: MasterID) -> Bool {
        guard master != target, masters.contains(master) else { return false }
        target = master
        return true
    }

    /// Turns to the hinted master, or else to the next one.
    mutating func turn(to hint: MasterID?) {
        if let hint, follow(hint) { return }
        let index = masters.firstIndex(of: target) ?? 0
        target = masters[(index + 1) % masters.count]
    }

    /// Adopts a membership, and returns false if it is not new. The masters that were known before
    /// remain candidates, because the sender may be behind.
    mutating func learn(_ masters: Membership) -> Bool {
        guard masters.number >= membership.number, masters != membership else { return false }
        membership = masters
        let known = masters.voters.map(\.id)
        self.masters = known + self.masters.filter { !known.contains($0) }.prefix(Limits.masters)
        return true
    }
}
