// A copyset is a list of disks that are the members of at least one replica set. Data is lost only
// if all disks of one copyset fail, so fewer copysets make a loss less likely. More copysets spread
// the repair of a disk over more partners (decision 0045).

package import Base

package enum Copysets {
    /// Returns the copysets of a disk, each in ascending order.
    package typealias Lookup = (DiskID) -> [[DiskID]]

    /// New sets give a disk new copysets until it has this many.
    package static let usual = 48
    /// A disk with this many gets another only if no other disk is an equally good place.
    package static let limit = 96

    /// How undesirable a new copyset with `members` is for a disk that has `copysets`; 0 is best.
    /// Copysets that share no pair of disks give the most partners for their number.
    static func penalty(for copysets: [[DiskID]], beside members: [DiskID]) -> Int {
        guard !members.isEmpty else { return 0 }
        guard copysets.count < limit else { return 3 }
        if copysets.contains(where: { $0.contains(where: members.contains) }) { return 2 }
        return copysets.count < usual ? 0 : 1
    }

    /// The disks that share one of the copysets with all of `members`, in ascending order.
    static func completions(of members: [DiskID], in copysets: [[DiskID]]) -> [DiskID] {
        let supersets = copysets.filter { members.allSatisfy($0.contains) }
        return Set(supersets.joined()).subtracting(members).sorted()
    }
}

/// The copysets that the leader has chosen recently. The cluster map has a copyset only once a set
/// has these members, which for a repair is after the backfill.
package struct RecentCopysets: Sendable {
    /// Long enough for one backfill. An entry lasts between one and two such periods.
    private static let period = Interval.seconds(300)

    private var current: [DiskID: [[DiskID]]] = [:]
    private var previous: [DiskID: [[DiskID]]] = [:]
    private var since = Instant.zero

    package init() {}

    package mutating func note(_ members: [DiskID], now: Instant) {
        expire(now: now)
        let copyset = members.sorted()
        for disk in copyset {
            let known = current[disk] ?? []
            if known.count < Copysets.limit, !known.contains(copyset) {
                current[disk] = known + [copyset]
            }
        }
    }

    package mutating func expire(now: Instant) {
        guard now - since >= Self.period else { return }
        (previous, current, since) = (current, [:], now)
    }

    /// The copysets of a disk: `logged`, and the recent ones that it lacks.
    package func adding(to logged: [[DiskID]], of disk: DiskID) -> [[DiskID]] {
        var all = logged
        for copyset in (previous[disk] ?? []) + (current[disk] ?? []) where !all.contains(copyset) {
            all.append(copyset)
        }
        return all
    }
}
