// The background step of log format 3. It frees the history of one snapshot at a time, purges
// deleted files by age alone, and forgets one removed volume.

import Base

enum SerialMaintenance {
    static func step(isShortOfSpace: Bool, limit: Int, _ tree: inout FileTree) {
        if let oldest = tree.snapshots.removed.first { tree.passRows(of: oldest, limit: limit) }
        purgeOldest(isShortOfSpace: isShortOfSpace, limit: limit, &tree)
        let unused = tree.unleasedRemovedVolumes.first { !mayHaveRows($0, tree) }
        if let unused { tree.volumes.forget(unused) }
    }

    /// A shortage purges the volume that has the oldest row of the cell.
    private static func purgeOldest(isShortOfSpace: Bool, limit: Int, _ tree: inout FileTree) {
        var (oldest, next) = ([DeletedRow](), DeletedKey.first)
        while let row = tree.deleted.rows.elements(from: next).first(where: { _ in true }) {
            oldest.append(row)
            next = DeletedKey(volume: row.key.volume, number: .max)
        }
        let isPressed = isShortOfSpace || tree.deleted.count > Limits.deletedNames
        let forced = isPressed ? oldest.min { $0.key.number < $1.key.number }?.key.volume : nil
        var left = limit
        for volume in oldest.map(\.key.volume) {
            var isEarly = false
            for row in tree.deleted.oldestRows(in: volume, limit: left) {
                if !row.isExpired(at: tree.context.time, tree.volumes) {
                    guard volume == forced || exceedsQuota(volume, tree) else { break }
                    isEarly = true
                }
                DeletedFiles.purge(row.key, &tree)
                left -= 1
            }
            if isEarly { tree.note(.deletedPurgedEarly, of: volume) }
        }
    }

    private static func exceedsQuota(_ volume: VolumeID, _ tree: FileTree) -> Bool {
        !tree.volumes.tightestQuota(of: volume).size.covers(tree.deleted.usage(in: volume))
    }

    /// Any older snapshot of an enclosing volume may have history rows with the label.
    private static func mayHaveRows(_ id: VolumeID, _ tree: FileTree) -> Bool {
        let end = BarrierNumber(rawValue: (tree.volumes[id]?.barrier.rawValue ?? 0) + 1)
        return !tree.snapshots.removed.isEmpty
            || tree.snapshots.newest(covering: id, before: end, tree.volumes) != .none
    }
}
