// The closed sets that are at least half empty, by member. The leader reopens one of these before
// it creates a set, so that the number of sets follows the live data (decision 0045).
//
// Invariant: an entry may be obsolete, so the caller checks a set before it reopens it.

import Base

struct ReusableSets: Sendable {
    private var byDisk: [DiskID: SetIndex] = [:]
    /// The set at which each disk's last search ended. The next search continues after that set.
    private var cursors: [DiskID: SetID] = [:]

    mutating func note(_ set: SetID, on disks: [DiskID], isReusable: Bool) {
        guard isReusable || !byDisk.isEmpty else { return }
        for disk in disks where isReusable || byDisk[disk] != nil {
            byDisk[disk, default: SetIndex()].include(set, if: isReusable)
            if byDisk[disk]?.isEmpty == true { (byDisk[disk], cursors[disk]) = (nil, nil) }
        }
    }

    /// At most `limit` sets of a disk. Successive calls rotate through all of them.
    mutating func next(on disk: DiskID, limit: Int) -> [SetID] {
        let found = byDisk[disk]?.rotation(after: cursors[disk] ?? .none, limit: limit) ?? []
        cursors[disk] = found.last
        return found
    }
}
