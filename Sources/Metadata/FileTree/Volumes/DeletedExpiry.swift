// Purging deleted files: on request, after their time, or early if they exceed a limit (V16).

package import Base

extension FileTree {
    mutating func purge(_ key: DeletedKey) {
        guard let row = deleted.remove(key), let slot = inodes.find(row.inode),
            inodes[slot].isHidden
        else { return }
        if deleted.row(of: row.inode) == nil { removeInode(row.inode) } else { weigh(slot) }
    }

    /// An operator's purge. The rows that remain keep their paths.
    mutating func purge(selected keys: [DeletedKey]) {
        for key in keys {
            if var row = deleted.rows[key], context.hasDeletedDetails,
                deleted.hasEntries(in: row.inode)
            {
                row.isRestored = true
                deleted.insert(row)
            } else {
                purge(key)
            }
        }
    }

    private func isExpired(_ row: DeletedRow, at time: Timestamp) -> Bool {
        let keep = Interval.seconds(Int64(volumes.keepDeletedSeconds(in: row.key.volume)))
        return time - max(row.time, volumes.counters.clockJump) >= keep
            && (keep == .zero || !volumes.spares(row.time, in: row.key.volume, at: time))
    }
    private func oldestRows(in volume: VolumeID, limit: Int) -> [DeletedRow] {
        deleted.rows.elements(from: DeletedKey(volume: volume, number: 0)).prefix(limit)
            .prefix { $0.key.volume == volume }
    }
    /// What the deleted files of a volume may weigh: its quota, plus the unused part of that quota.
    /// A removal thus raises the limit by as much as it adds to the weight.
    private func deletedLimit(in volume: VolumeID) -> VolumeUsage {
        func least(_ amounts: [VolumeUsage]) -> VolumeUsage {
            amounts.reduce(.unlimited) { $0.combined(with: $1) { Swift.min($0, $1) } }
        }
        let quota = least(volumes.chain(volume).map { $0.volume.settings.quota })
        let limit = quota + volumes.tightestQuota(of: volume).free
        if limit.covers(deleted.weight(in: volume)) { return limit }
        // An orphan has a row already, and must not count twice.
        let free = least(rooms(in: volume, withoutOrphansSince: .zero).map { $0.free })
        return limit.combined(with: quota + free) { Swift.max($0, $1) }
    }
    /// The row that must go because the deleted files of its volume exceed their limit.
    private func excessRow(in volume: VolumeID, over limit: VolumeUsage) -> DeletedKey? {
        let excess = deleted.weight(in: volume) - limit
        guard excess != .zero else { return nil }
        if excess.bytes > 0 {
            return deleted.order.next(for: .bytes, in: volume, excess: excess.bytes)
        }
        guard let key = deleted.order.next(for: .names, in: volume, excess: excess.files) else {
            return nil
        }
        // The rows of restored directories must not displace the rest of their tree.
        let keepsTooMany = deleted.usage(in: volume).files > limit.files
        return keepsTooMany || deleted.rows[key]?.isExpendable == true ? key : nil
    }

    /// Whether `expireDeleted` has work.
    func hasDueDeleted(in volume: VolumeID, at time: Timestamp) -> Bool {
        guard let oldest = oldestRows(in: volume, limit: 1).first else { return false }
        return isExpired(oldest, at: time)
            || excessRow(in: volume, over: deletedLimit(in: volume)) != nil
    }

    /// Purges at most `limit` rows that are too old, or exceed the volume's limit.
    mutating func expireDeleted(in volume: VolumeID, limit: Int) {
        var left = limit
        while left > 0, let row = oldestRows(in: volume, limit: 1).first,
            isExpired(row, at: context.time)
        {
            purge(row.key)
            left -= 1
        }
        let most = deletedLimit(in: volume)
        purgeEarly(in: volume, limit: left) { $0.excessRow(in: volume, over: most) }
    }

    // MARK: Shortages of the cell

    /// Whether deleted files will hold enough space for a purge once clients release the orphans
    /// that have changed since a time.
    package func hasDeletedOrphans(since time: Timestamp) -> Bool {
        let held = volumes.ledger.orphans(limit: Limits.sessions) { _ in true }
        let bytes = held.reduce(0 as UInt64) { sum, inode in
            guard let slot = inodes.find(inode), inodes[slot].changed >= time,
                deleted.row(of: inode) != nil
            else { return sum }
            return sum + min(inodes[slot].usage.bytes, PurgeOrder.largeSize)
        }
        return bytes >= PurgeOrder.largeSize
    }

    /// An early purge in the volume that keeps the most of what the cell lacks.
    struct Relief {
        let shortage: PurgeOrder.Shortage
        let first: DeletedKey
        /// The most rows that are needed.
        let rows: Int
    }

    func relief(_ scope: ExpiryScope, isShortOfSpace: Bool) -> Relief? {
        if isShortOfSpace, deleted.holdsSpace, let first = deleted.firstRow(for: .bytes, above: 0) {
            return Relief(shortage: .bytes, first: first, rows: .max)
        }
        let excess = scope.isShortOfMemory ? Int.max : deleted.count - Limits.deletedNames
        // Every volume keeps its share of the table, whatever the others do.
        let share = UInt64(Limits.deletedNames / Limits.volumes)
        guard excess > 0, let first = deleted.firstRow(for: .names, above: share) else {
            return nil
        }
        let rows = Int(deleted.weight(in: first.volume).files - share)
        return Relief(shortage: .names, first: first, rows: min(excess, rows))
    }

    /// Disks report freed space late, so one step frees only a part of what deleted files hold.
    mutating func relieve(_ relief: Relief, limit: Int) {
        let (shortage, first) = (relief.shortage, relief.first)
        let (before, isExpendable) = (deleted.storedBytes, deleted.rows[first]?.isExpendable)
        let enough = max(UInt64(Limits.chunk), before / 16)
        if shortage == .bytes { deleted.lastReclaim = context.time }
        purgeEarly(in: first.volume, limit: min(limit, relief.rows)) { tree in
            let needsBytes = tree.deleted.holdsSpace && before &- tree.deleted.storedBytes < enough
            guard shortage == .names || needsBytes,
                let next = tree.deleted.order.next(for: shortage, in: first.volume)
            else { return nil }
            return tree.deleted.rows[next]?.isExpendable == isExpendable ? next : nil
        }
    }

    private mutating func purgeEarly(
        in volume: VolumeID, limit: Int, _ next: (FileTree) -> DeletedKey?
    ) {
        var (count, isLoss) = (0, false)
        while count < limit, let key = next(self) {
            if deleted.rows[key]?.isExpendable == false { isLoss = true }
            purge(key)
            count += 1
        }
        if isLoss { note(.deletedPurgedEarly, of: volume) }
    }

    // MARK: Log format 3

    private func exceedsQuota(_ volume: VolumeID) -> Bool {
        !volumes.tightestQuota(of: volume).size.covers(deleted.usage(in: volume))
    }
    /// The volumes whose oldest rows must go.
    func expiringVolumes(at time: Timestamp, isShortOfSpace: Bool) -> [(
        id: VolumeID, isForced: Bool
    )] {
        let oldest = deleted.oldestRows
        let isPressed = isShortOfSpace || deleted.rows.count > Limits.deletedNames
        let first = isPressed ? oldest.min { $0.key.number < $1.key.number }?.key : nil
        return oldest.filter {
            $0.key == first || isExpired($0, at: time) || exceedsQuota($0.key.volume)
        }
        .map { ($0.key.volume, $0.key == first) }
    }
    mutating func expireOldest(at time: Timestamp, isShortOfSpace: Bool, limit: Int) {
        var left = limit
        for (volume, isForced) in expiringVolumes(at: time, isShortOfSpace: isShortOfSpace) {
            var isEarly = false
            for row in oldestRows(in: volume, limit: left) {
                if !isExpired(row, at: time) {
                    guard isForced || exceedsQuota(volume) else { break }
                    isEarly = true
                }
                purge(row.key)
                left -= 1
            }
            if isEarly { note(.deletedPurgedEarly, of: volume) }
        }
    }
}
