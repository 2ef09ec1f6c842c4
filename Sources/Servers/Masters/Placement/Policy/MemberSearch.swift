// The search for one more member of a set. It reads each disk's `Site` a few times, and evaluates
// the caller's costly predicates only for the disks that it draws.

package import Base

struct MemberSearch {
    /// Orders disks by their separation into hosts, then by medium, rack, links, being free and
    /// speed. Higher is better.
    struct Rank: Comparable {
        private let value: Int

        init(
            _ separation: Separation, isForeign: Bool = false, connects: Bool, isFree: Bool,
            isFast: Bool
        ) {
            let place = min(separation, .otherHost).rawValue << 2 | (isForeign ? 0 : 2)
            value =
                (place | (separation == .otherRack ? 1 : 0)) << 3 | (connects ? 4 : 0)
                | (isFree ? 2 : 0) | (isFast ? 1 : 0)
        }
        static func < (left: Rank, right: Rank) -> Bool { left.value < right.value }
    }

    /// The most random draws for one choice.
    static let draws = 16

    private let view: ClusterView
    private let members: [DiskID]
    private let positions: [Int]
    private let goal: Redundancy

    init(beside members: [DiskID], goal: Redundancy, in view: ClusterView) {
        self.view = view
        self.members = members
        self.goal = goal
        positions = view.positions(of: members)
    }

    /// The better of two draws among the allowed disks of the highest rank. Of the disks that are
    /// drawn, only those with the lowest `penalty` count.
    func pick(
        among candidates: [Int], _ random: inout SeededRandom, isAllowed: (DiskID) -> Bool,
        isFree: (DiskID) -> Bool = { _ in true }, penalty: (DiskID) -> Int = { _ in 0 }
    ) -> MemberReason.Pick? {
        var left = candidates.filter(isUsable).map {
            (position: $0, rank: rank(at: $0, isFree: isFree(view.disks[$0].id)))
        }
        while let best = left.max(by: { $0.rank < $1.rank }) {
            if goal.acceptsWrites(with: positions.count),
                view.wastesServer(view.disks[best.position].id, beside: members)
            {
                return nil
            }
            var pool = left.filter { $0.rank == best.rank }.map(\.position)
            var drawn = draw(pool, &random, isAllowed, penalty)
            if drawn.isEmpty {
                pool = pool.filter { isAllowed(view.disks[$0].id) }
                drawn = draw(pool, &random, isAllowed, penalty)
            }
            if let first = drawn.first, let second = drawn.last {
                let (chosen, other) = cost(second) < cost(first) ? (second, first) : (first, second)
                var pick = describe(chosen, candidates: pool.count)
                pick.preferredTo = other == chosen ? nil : view.disks[other].id
                return pick
            }
            left.removeAll { $0.rank == best.rank }
        }
        return nil
    }

    func describe(_ position: Int, candidates: Int) -> MemberReason.Pick {
        let disk = view.disks[position]
        return MemberReason.Pick(
            disk: disk.id, separation: view.separation(of: position, from: positions),
            candidates: candidates, usedPercent: disk.usedPercent, loadClass: disk.loadClass,
            preferredTo: nil)
    }

    /// The rank of a disk that `pick` returned.
    func rank(of disk: DiskID, isFree: Bool) -> Rank {
        guard let position = view.position(of: disk) else {
            preconditionFailure("a picked disk is in the view")
        }
        return rank(at: position, isFree: isFree)
    }

    /// Whether some disk would have a higher rank if it were connected, free and fast.
    func mayExceed(_ rank: Rank) -> Bool {
        guard rank < Rank(.otherRack, connects: true, isFree: true, isFast: true) else {
            return false
        }
        return view.sites.indices.contains { position in
            let separation = view.separation(of: position, from: positions)
            return rank < Rank(separation, connects: true, isFree: true, isFast: true)
                && isUsable(position)
        }
    }

    private func isUsable(_ position: Int) -> Bool {
        view.sites[position].obstacle == nil && !positions.contains(position)
    }

    private func rank(at position: Int, isFree: Bool) -> Rank {
        let disk = view.disks[position]
        return Rank(
            view.separation(of: position, from: positions), isForeign: view.isForeign(disk),
            connects: view.connects(disk.id, to: members), isFree: isFree,
            isFast: !view.isSlow(disk))
    }

    private func cost(_ position: Int) -> Int {
        PlacementPolicy.cost(view.disks[position].usedPercent, view.disks[position].loadClass)
    }

    /// At most two allowed disks, each drawn in proportion to its free space, so that unequal
    /// disks become full at the same time.
    private func draw(
        _ pool: [Int], _ random: inout SeededRandom, _ isAllowed: (DiskID) -> Bool,
        _ penalty: (DiskID) -> Int
    ) -> [Int] {
        // In pages: capacities of all disks together stay far below 2^63.
        var total: UInt64 = 0
        let ends = pool.map { position in
            total += view.disks[position].free / UInt64(Limits.page) + 1
            return total
        }
        var drawn: [Int] = []
        var lowest = Int.max
        for _ in 0..<Self.draws where total > 0 && (drawn.count < 2 || lowest > 0) {
            let lot = UInt64.random(in: 0..<total, using: &random)
            let position = pool[ends.sortedIndex(notBelow: { $0 <= lot })]
            guard isAllowed(view.disks[position].id) else { continue }
            let own = penalty(view.disks[position].id)
            if own < lowest { (drawn, lowest) = ([], own) }
            if own == lowest, drawn.count < 2 { drawn.append(position) }
        }
        return drawn
    }
}

extension ClusterView {
    /// Whether a disk shares its server with a member, although the cell has a server without one.
    /// That server may be down or full just now.
    package func wastesServer(_ disk: DiskID, beside members: [DiskID]) -> Bool {
        let units = positions(of: members).map { sites[$0].unit }
        return positions(of: [disk]).contains { units.contains(sites[$0].unit) }
            && servers.contains { !units.contains($0.id.unit) }
    }

    /// The number of server processes that have one of these disks.
    package func serverCount(of members: [DiskID]) -> Int {
        Set(positions(of: members).lazy.map { sites[$0].unit }).count
    }

    /// How far the disk at `position` is from the nearest of `others`.
    func separation(of position: Int, from others: [Int]) -> Separation {
        let site = sites[position]
        // The first member is as far from all others as the cell can tell.
        var separation = site.rack == 0 ? Separation.otherHost : .otherRack
        for other in others {
            if site.unit == sites[other].unit { return .otherDisk }
            if site.host == sites[other].host {
                separation = .otherServer
            } else if site.rack == sites[other].rack {
                separation = min(separation, .otherHost)
            }
        }
        return separation
    }

    /// Whether no more pairs of `members` than of `model` share a server, a host or a rack.
    func isSeparated(_ members: [Int], asWellAs model: [Int]) -> Bool {
        let (own, other) = (sharingPairs(members), sharingPairs(model))
        return own.servers <= other.servers && own.hosts <= other.hosts && own.racks <= other.racks
    }

    private func sharingPairs(_ members: [Int]) -> (servers: Int, hosts: Int, racks: Int) {
        var counts = (servers: 0, hosts: 0, racks: 0)
        for (index, one) in members.enumerated() {
            for other in members[(index + 1)...] {
                counts.servers += sites[one].unit == sites[other].unit ? 1 : 0
                counts.hosts += sites[one].host == sites[other].host ? 1 : 0
                counts.racks += sites[one].rack == sites[other].rack ? 1 : 0
            }
        }
        return counts
    }
}
