// What a client may still add to the files of each user and group (Q3).
//
// The masters report an owner's room without the growth that this client has yet to commit. A
// report can therefore only lower a room, unless the client has committed all that growth first.
//
// Invariant: no room exceeds what the quota would leave if no other client were writing.

package import Base

/// What a call adds to the usage of owners.
package struct OwnerCharge: Hashable, Sendable {
    package var owners: FileOwners
    package var usage: VolumeUsage

    package init(_ usage: VolumeUsage, to owners: FileOwners) {
        (self.usage, self.owners) = (usage, owners)
    }
    package static let nothing = OwnerCharge(.zero, to: FileOwners())
    package var isEmpty: Bool { usage == .zero || owners.isEmpty }
}

package struct OwnerRooms: Sendable {
    /// One uninterrupted write lease. A quota is lowered only between two of them.
    package struct Tenure: Hashable, Sendable {
        package let volume: VolumeID
        let number: UInt64

        package init(of volume: VolumeID, number: UInt64) {
            (self.volume, self.number) = (volume, number)
        }
    }
    package enum Verdict: Comparable, Sendable {
        case fits
        /// The masters must report the room.
        case unknown
        /// The same, after this client has committed the owner's growth.
        case exceeds
    }
    /// An owner's count of growth when a request for its room began.
    package struct Mark: Sendable {
        package let owner: FileOwner
        fileprivate let grown: VolumeUsage
    }

    private struct Room: Sendable {
        let tenure: Tenure
        /// What was free when the count of growth was `mark`.
        var free: VolumeUsage
        var mark: VolumeUsage
        var until: Instant
    }
    private struct Account: Sendable {
        /// The growth of finished calls. The count wraps.
        var grown = VolumeUsage.zero
        /// The masters have all growth up to this count.
        var committed = VolumeUsage.zero
        var running = VolumeUsage.zero
        var rooms: [Room] = []
        var usedAt = Instant.zero

        func left(of free: VolumeUsage, since mark: VolumeUsage) -> VolumeUsage {
            free - grown.combined(with: mark, &-)
        }
    }
    /// An account that was unused for this long has no uncommitted growth.
    private static let idleTime = Interval.seconds(60)

    private var accounts: [FileOwner: Account] = [:]
    /// Idle accounts are dropped when there are this many.
    private var bound = 0

    package init() {}

    package func verdict(on charge: OwnerCharge, in tenure: Tenure, now: Instant) -> Verdict {
        charge.owners.reduce(.fits) { verdict, owner in
            guard let account = accounts[owner],
                let room = account.rooms.first(where: { $0.tenure == tenure }), now < room.until
            else { return max(verdict, .unknown) }
            let left = account.left(of: room.free, since: room.mark) - account.running
            return left.covers(charge.usage) ? verdict : .exceeds
        }
    }

    /// Reserves the room for a call. `end` must follow.
    package mutating func begin(_ charge: OwnerCharge) {
        update(charge.owners) { $0.running = $0.running + charge.usage }
    }
    package mutating func end(_ charge: OwnerCharge, used: VolumeUsage, now: Instant) {
        update(charge.owners) {
            ($0.running, $0.usedAt) = ($0.running - charge.usage, now)
            $0.grown = $0.grown.combined(with: used, &+)
        }
    }
    /// Counts a change that has needed no reservation.
    package mutating func add(_ charge: OwnerCharge, now: Instant) {
        end(OwnerCharge(.zero, to: charge.owners), used: charge.usage, now: now)
    }
    private mutating func update(_ owners: FileOwners, _ change: (inout Account) -> Void) {
        guard !accounts.isEmpty else { return }
        for owner in owners {
            if let index = accounts.index(forKey: owner) { change(&accounts.values[index]) }
        }
    }

    /// Makes the next calls of all owners ask, after a change whose charge only the masters know.
    package mutating func expire() {
        for index in accounts.indices {
            for room in accounts.values[index].rooms.indices
            where accounts.values[index].rooms[room].free != .unlimited {
                accounts.values[index].rooms[room].until = .zero
            }
        }
    }

    // MARK: Reports

    /// Must precede the request, and the commit that comes before it.
    package mutating func marks(of owners: FileOwners, now: Instant) -> [Mark] {
        if accounts.count >= bound {
            accounts = accounts.filter { $1.running != .zero || now - $1.usedAt < Self.idleTime }
            bound = 2 * accounts.count + 256
        }
        return owners.map { owner in
            accounts[owner, default: Account()].usedAt = now
            return Mark(owner: owner, grown: accounts[owner]?.grown ?? .zero)
        }
    }

    /// `isCommitted`: the report includes all growth before the mark.
    package mutating func learn(
        _ free: VolumeUsage, at mark: Mark, in tenure: Tenure, isCommitted: Bool, now: Instant
    ) {
        guard var account = accounts[mark.owner] else { return }
        if isCommitted { account.committed = mark.grown }
        var left = account.left(of: free, since: account.committed)
        if !isCommitted, let old = account.rooms.first(where: { $0.tenure == tenure }) {
            left = account.left(of: free, since: mark.grown)
                .combined(with: account.left(of: old.free, since: old.mark), min)
        }
        let until = left == .unlimited ? Instant(nanoseconds: .max) : now + Limits.ownerRoomTerm
        account.rooms.removeAll { $0.tenure.volume == tenure.volume }
        account.rooms.append(Room(tenure: tenure, free: left, mark: account.grown, until: until))
        accounts[mark.owner] = account
    }
}
