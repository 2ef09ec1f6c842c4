// The closed sets that are at least half empty, by member. The leader reopens one of these before
// it creates a set, so that the number of sets follows the live data (decision 0045).
//
// Invariant: an entry may be obsolete, so the caller checks a set before it reopens it.

import Base
import FileTree

struct ReusableSets: Sendable {
    private struct Entry: Keyed, Sendable {
        let key: SetID
    }
    private var byDisk: [DiskID: OrderedTable<Entry>] = [:]
    /// Where the next search on each disk begins, so that unsuitable sets do not hide the others.
    private var cursors: [DiskID: SetID] = [:]

    mutating func note(_ set: SetID, on disks: [DiskID], isReusable: Bool) {
        guard isReusable || !byDisk.isEmpty else { return }
        for disk in disks {
            if isReusable {
                byDisk[disk, default: OrderedTable()].insert(Entry(key: set))
            } else if byDisk[disk]?.remove(set) != nil, byDisk[disk]?.isEmpty == true {
                (byDisk[disk], cursors[disk]) = (nil, nil)
            }
        }
    }

    /// At most `limit` sets of a disk. Successive calls rotate through all of them.
    mutating func next(on disk: DiskID, limit: Int) -> [SetID] {
        guard let sets = byDisk[disk] else { return [] }
        let start = cursors[disk] ?? SetID.none
        var found = sets.elements(from: start).prefix(limit).map(\.key)
        found += sets.prefix(limit - found.count).map(\.key).filter { $0 < start }
        cursors[disk] = found.last
        return found
    }
}
