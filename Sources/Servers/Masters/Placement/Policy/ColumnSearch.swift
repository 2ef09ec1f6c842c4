// Chooses the disks of a group's columns (E8).
//
// Invariants:
//  1. No disk gets two columns of a group, and no host more than the code can lose.
//  2. A column goes to its medium if it can (E18). It then goes to the host, and to the rack, that
//     has the fewest of the group's columns.

package import Base

package struct ColumnSearch {
    private let code: ErasureCode
    private let view: ClusterView
    private let hosts: HostMap

    package init(_ groupClass: GroupClass, in view: ClusterView, hosts: HostMap) {
        var view = view
        view.medium = groupClass.medium
        (code, self.view, self.hosts) = (groupClass.code, view, hosts)
    }

    private func host(of disk: DiskID) -> Int? {
        view.disk(disk).flatMap { hosts.host(of: $0.server) }
    }

    /// The number of `others` on the disk's host.
    package func neighbours(of disk: DiskID, among others: [DiskID]) -> Int {
        guard let home = host(of: disk) else { return 0 }
        return others.count { host(of: $0) == home }
    }

    package func admits(_ disk: DiskID, beside others: [DiskID]) -> Bool {
        host(of: disk) != nil && !others.contains(disk)
            && neighbours(of: disk, among: others) < code.parity
    }

    /// Whether a column can move to `target` without crowding a host.
    package func isSubstitute(_ target: DiskID, for source: DiskID, beside others: [DiskID]) -> Bool
    {
        admits(target, beside: others)
            && neighbours(of: target, among: others) <= neighbours(of: source, among: others)
    }

    /// The most of these disks that one host has.
    package func crowding(of disks: [DiskID]) -> Int {
        disks.map { neighbours(of: $0, among: disks) }.max() ?? 0
    }

    /// Whether a host with a further disk has fewer than `count` of these disks. It visits no disk
    /// but these, so it can precede a search.
    package func hasEmptierHost(than count: Int, beside others: [DiskID]) -> Bool {
        let homes = others.compactMap(host(of:))
        return hosts.diskCounts.indices.contains { host in
            homes.count { $0 == host } < min(count, hosts.diskCounts[host])
        }
    }

    /// One more disk, without an obstacle. Of equally separated disks, it takes a preferred one,
    /// and then the emptier of two random ones. Returns nil if no disk qualifies. `isAllowed` is
    /// usually called for a few disks only.
    package func pick(
        beside others: [DiskID], random: inout SeededRandom, isAllowed: (ClusterView.Disk) -> Bool,
        isPreferred: (DiskID) -> Bool = { _ in true }
    ) -> DiskID? {
        let homes = others.compactMap(host(of:))
        let racks = view.positions(of: others).map { view.sites[$0].rack }.filter { $0 > 0 }
        var left: [(rank: (Int, Int, Int, Int, Int), position: Int)] = []
        for (position, site) in view.sites.enumerated() where site.obstacle == nil {
            let disk = view.disks[position]
            guard let home = hosts.host(of: disk.server), !others.contains(disk.id) else {
                continue
            }
            let rank = (
                view.isForeign(disk) ? 1 : 0, homes.count { $0 == home },
                racks.count { $0 == site.rack }, view.isSlow(disk) ? 1 : 0,
                isPreferred(disk.id) ? 0 : 1
            )
            if rank.1 < code.parity { left.append((rank, position)) }
        }
        while let best = left.min(by: { $0.rank < $1.rank })?.rank {
            var (pool, drawn) = (left.filter { $0.rank == best }, [ClusterView.Disk]())
            while drawn.count < 2, !pool.isEmpty {
                pool.swapAt(random.below(pool.count), pool.count - 1)
                let disk = view.disks[pool.removeLast().position]
                if isAllowed(disk) { drawn.append(disk) }
            }
            if let emptier = drawn.min(by: { $0.usedPercent < $1.usedPercent }) {
                return emptier.id
            }
            left.removeAll { $0.rank == best }
        }
        return nil
    }

    /// The disks of a new group in random order, so that data shards lie on all of them in turn.
    package func group(
        including first: DiskID, random: inout SeededRandom, isAllowed: (ClusterView.Disk) -> Bool,
        isPreferred: (DiskID) -> Bool = { _ in true }
    ) -> [DiskID]? {
        var disks = [first]
        while disks.count < code.width {
            guard
                let next = pick(
                    beside: disks, random: &random, isAllowed: isAllowed, isPreferred: isPreferred)
            else { return nil }
            disks.append(next)
        }
        return disks.shuffled(using: &random)
    }
}
