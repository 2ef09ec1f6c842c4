// Chooses the disks of a group's columns (E8).
//
// Invariants:
//  1. No disk gets two columns of a group, and no host more than the code can lose.
//  2. A column goes to its medium if it can (E18). It then avoids a rack that has as many columns
//     as the code can lose, if the cell's racks can hold a stripe in that way (E19). It then goes
//     to the host, and to the rack, that has the fewest of the group's columns.

package import Base

package struct ColumnSearch {
    private let code: ErasureCode
    private let view: ClusterView
    private let hosts: HostMap

    /// The rack of each host, if the class can survive the loss of any rack. 0 is an unknown rack.
    private let racks: [UInt32]

    package init(
        _ groupClass: GroupClass, in view: ClusterView, hosts: HostMap, racks: [UInt32] = []
    ) {
        self.racks = racks
        var view = view
        view.medium = groupClass.medium
        (code, self.view, self.hosts) = (groupClass.code, view, hosts)
    }

    /// The `racks` of a search for this class.
    package static func racks(for kind: GroupClass, in view: ClusterView, hosts: HostMap)
        -> [UInt32]
    {
        var disks = hosts.diskCounts.map { _ in 0 }
        var servers: [(id: ServerID, rack: String)] = []
        for disk in view.disks where disk.has(kind.medium) {
            guard let server = view.server(disk.server), !server.isDraining,
                let host = hosts.host(of: disk.server)
            else { continue }
            disks[host] += 1
            servers.append((disk.server, server.rack))
        }
        let racks = hosts.racks(of: servers)
        return kind.code.mostShards(onOneOf: disks, inRacks: racks) == nil ? [] : racks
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

    /// How much a host would lose with one more column. Less is better.
    package struct Crowding: Comparable {
        /// The group would not survive the loss of the host's rack.
        fileprivate var exceedsRack = false
        fileprivate var neighbours = 0

        package static let none = Crowding()

        package static func < (left: Self, right: Self) -> Bool {
            left.exceedsRack == right.exceedsRack
                ? left.neighbours < right.neighbours : right.exceedsRack
        }
    }

    private func crowding(onHost home: Int, beside homes: [Int]) -> Crowding {
        let rack = racks.isEmpty ? 0 : racks[home]
        return Crowding(
            exceedsRack: rack != 0 && homes.count { racks[$0] == rack } >= code.parity,
            neighbours: homes.count { $0 == home })
    }

    package func crowding(of disk: DiskID, beside others: [DiskID]) -> Crowding {
        host(of: disk).map { crowding(onHost: $0, beside: others.compactMap(host(of:))) } ?? .none
    }

    /// That of the worst of these disks.
    package func crowding(of disks: [DiskID]) -> Crowding {
        disks.map { disk in crowding(of: disk, beside: disks.filter { $0 != disk }) }.max() ?? .none
    }

    /// Whether a column can move to `target` without crowding a host or a rack.
    package func isSubstitute(_ target: DiskID, for source: DiskID, beside others: [DiskID]) -> Bool
    {
        admits(target, beside: others)
            && crowding(of: target, beside: others) <= crowding(of: source, beside: others)
    }

    /// Whether a host with a further disk would be less crowded. It visits no disk but these, so it
    /// can precede a search.
    package func hasBetterHost(than present: Crowding, beside others: [DiskID]) -> Bool {
        let homes = others.compactMap(host(of:))
        return hosts.diskCounts.indices.contains { host in
            let found = crowding(onHost: host, beside: homes)
            return found < present && found.neighbours < min(code.parity, hosts.diskCounts[host])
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
        let used = view.positions(of: others).map { view.sites[$0].rack }.filter { $0 > 0 }
        var left: [(rank: (Int, Crowding, Int, Int, Int), position: Int)] = []
        for (position, site) in view.sites.enumerated() where site.obstacle == nil {
            let disk = view.disks[position]
            guard let home = hosts.host(of: disk.server), !others.contains(disk.id) else {
                continue
            }
            let rank = (
                view.isForeign(disk) ? 1 : 0, crowding(onHost: home, beside: homes),
                used.count { $0 == site.rack }, view.isSlow(disk) ? 1 : 0,
                isPreferred(disk.id) ? 0 : 1
            )
            if rank.1.neighbours < code.parity { left.append((rank, position)) }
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
