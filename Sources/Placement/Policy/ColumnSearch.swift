// Chooses the disks of a group's columns (E8).
//
// Invariants:
//  1. No disk gets two columns of a group, and no host more than the code can lose.
//  2. A column goes to the host, and then to the rack, that has the fewest of the group's columns.

package import Base

package struct ColumnSearch {
    private let code: ErasureCode
    private let view: ClusterView
    private let hosts: HostMap

    package init(_ code: ErasureCode, in view: ClusterView, hosts: HostMap) {
        (self.code, self.view, self.hosts) = (code, view, hosts)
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
    /// and then the emptier of two random ones. Returns nil if no disk qualifies.
    package func pick(
        beside others: [DiskID], random: inout SeededRandom, isAllowed: (ClusterView.Disk) -> Bool,
        isPreferred: (DiskID) -> Bool = { _ in true }
    ) -> DiskID? {
        let homes = others.compactMap(host(of:))
        let racks = view.positions(of: others).map { view.sites[$0].rack }.filter { $0 > 0 }
        var best: (rank: (Int, Int, Int, Int), disks: [ClusterView.Disk]) = ((.max, 0, 0, 0), [])
        for (disk, site) in zip(view.disks, view.sites) where site.obstacle == nil {
            guard let home = hosts.host(of: disk.server), !others.contains(disk.id) else {
                continue
            }
            let rank = (
                homes.count { $0 == home }, racks.count { $0 == site.rack },
                view.isSlow(disk) ? 1 : 0, isPreferred(disk.id) ? 0 : 1
            )
            guard rank.0 < code.parity, rank <= best.rank, isAllowed(disk) else { continue }
            if rank < best.rank { best = (rank, []) }
            best.disks.append(disk)
        }
        guard !best.disks.isEmpty else { return nil }
        let drawn = (0..<2).map { _ in best.disks[random.below(best.disks.count)] }
        return drawn.min { $0.usedPercent < $1.usedPercent }?.id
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
