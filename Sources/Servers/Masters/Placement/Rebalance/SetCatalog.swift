// The planner's access to replica sets. It asks by copyset, so it reads only the sets of the disks
// that give data away.

package import Base

/// A set that may be moved.
package struct MovableSet: Hashable, Sendable {
    package var set: SetID
    package var epoch: Epoch
    package var members: [DiskID]
    /// Stored bytes of one copy.
    package var bytes: UInt64
    /// The newest group of a column. A plan moves only one column of a group.
    package var group: SetID?

    package init(set: SetID, epoch: Epoch, members: [DiskID], bytes: UInt64) {
        self.set = set
        self.epoch = epoch
        self.members = members
        self.bytes = bytes
    }
}

package protocol SetCatalog {
    /// The distinct member lists of the sets on a disk, each in ascending order.
    func copysets(of disk: DiskID) -> [[DiskID]]
    /// The sets with exactly these members that may be moved now.
    func movableSets(in copyset: [DiskID]) -> [MovableSet]
    /// Whether a column may move to the disk (E8).
    func admits(_ disk: DiskID, to column: MovableSet) -> Bool
}

extension SetCatalog {
    package func admits(_ disk: DiskID, to column: MovableSet) -> Bool { false }
}

/// The catalog of a list of sets.
package struct SetListing: SetCatalog {
    private var byDisk: [DiskID: [[DiskID]]] = [:]
    private var byCopyset: [[DiskID]: [MovableSet]] = [:]
    private let admission: (DiskID, MovableSet) -> Bool

    package init(
        _ sets: [MovableSet], admits: @escaping (DiskID, MovableSet) -> Bool = { _, _ in false }
    ) {
        admission = admits
        for set in sets {
            let copyset = set.members.sorted()
            if byCopyset[copyset] == nil {
                for disk in copyset { byDisk[disk, default: []].append(copyset) }
            }
            byCopyset[copyset, default: []].append(set)
        }
    }

    package func copysets(of disk: DiskID) -> [[DiskID]] { byDisk[disk] ?? [] }
    package func movableSets(in copyset: [DiskID]) -> [MovableSet] { byCopyset[copyset] ?? [] }
    package func admits(_ disk: DiskID, to column: MovableSet) -> Bool { admission(disk, column) }
}

/// The sets that a plan has read and not yet moved.
struct MoveCandidates: Sendable {
    /// For each copyset, in ascending order of size.
    private var sets: [[DiskID]: [MovableSet]] = [:]
    /// The moved sets, and the groups of the moved columns.
    private var moved: Set<SetID> = []
    /// The most columns on either side of the ideal size that one choice examines.
    private static let examinedColumns = 32

    /// The set of a copyset that is closest to `ideal` bytes and has at most `most`. Adds the
    /// number of sets that it reads to `work`.
    mutating func closest(
        to ideal: UInt64, atMost most: UInt64, in copyset: [DiskID], for taker: DiskID,
        _ catalog: some SetCatalog, work: inout Int
    ) -> MovableSet? {
        if sets[copyset] == nil {
            let all = catalog.movableSets(in: copyset)
            work += all.count
            // A set can change its copyset while the plan is being made.
            sets[copyset] = all.filter { $0.bytes > 0 && !moved.contains($0.set) }
                .sorted { ($0.bytes, $1.set) < ($1.bytes, $0.set) }
        }
        let all = sets[copyset] ?? []
        let above = all.sortedIndex(notBelow: { $0.bytes <= min(ideal, most) })
        func isAllowed(_ set: MovableSet) -> Bool {
            guard let group = set.group else { return true }
            work += 1
            return !moved.contains(group) && catalog.admits(taker, to: set)
        }
        let nearest = [
            all[..<above].suffix(Self.examinedColumns).last(where: isAllowed),
            all[above...].prefix(Self.examinedColumns).first(where: isAllowed),
        ]
        return nearest.compactMap(\.self).filter { $0.bytes <= most }
            .min { $0.distance(to: ideal) < $1.distance(to: ideal) }
    }

    mutating func remove(_ set: MovableSet) {
        moved.insert(set.set)
        if let group = set.group { moved.insert(group) }
        let copyset = set.members.sorted()
        guard let index = sets[copyset]?.lastIndex(of: set) else { return }
        sets[copyset]?.remove(at: index)
    }
}

extension MovableSet {
    func distance(to size: UInt64) -> UInt64 { max(bytes, size) - min(bytes, size) }
}
