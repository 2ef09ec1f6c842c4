// Chooses the deleted files to purge: after their time, or early if they exceed a limit (V16).

package import Base

extension DeletedRow {
    func isExpired(at time: Timestamp, _ volumes: VolumeTable) -> Bool {
        let keep = Interval.seconds(Int64(volumes.keepDeletedSeconds(in: key.volume)))
        return time - max(self.time, volumes.counters.clockJump) >= keep
            && (keep == .zero || !volumes.spares(self.time, in: key.volume, at: time))
    }
}

extension DeletedFiles {
    func oldestRows(in volume: VolumeID, limit: Int) -> [DeletedRow] {
        rows.elements(from: DeletedKey(volume: volume, number: 0)).prefix(limit)
            .prefix { $0.key.volume == volume }
    }
    /// What the deleted files of a volume may weigh: its quota, plus the unused part of that quota.
    /// A removal thus raises the limit by as much as it adds to the weight.
    private func limit(in volume: VolumeID, _ tree: FileTree) -> VolumeUsage {
        func least(_ amounts: [VolumeUsage]) -> VolumeUsage {
            amounts.reduce(.unlimited) { $0.combined(with: $1) { Swift.min($0, $1) } }
        }
        let quota = least(tree.volumes.chain(volume).map { $0.volume.settings.quota })
        let limit = quota + tree.volumes.tightestQuota(of: volume).free
        if limit.covers(weight(in: volume)) { return limit }
        // An orphan has a row already, and must not count twice.
        let free = least(tree.rooms(in: volume, withoutOrphansSince: .zero).map { $0.free })
        return limit.combined(with: quota + free) { Swift.max($0, $1) }
    }
    /// The row that must go because the deleted files of its volume exceed their limit.
    private func excessRow(in volume: VolumeID, over limit: VolumeUsage) -> DeletedKey? {
        let excess = weight(in: volume) - limit
        guard excess != .zero else { return nil }
        if excess.bytes > 0 { return order.next(for: .bytes, in: volume, excess: excess.bytes) }
        guard let key = order.next(for: .names, in: volume, excess: excess.files) else {
            return nil
        }
        // The rows of restored directories must not displace the rest of their tree.
        let keepsTooMany = usage(in: volume).files > limit.files
        return keepsTooMany || rows[key]?.isExpendable == true ? key : nil
    }

    /// Whether `expire` has work.
    func isDue(in volume: VolumeID, at time: Timestamp, _ tree: FileTree) -> Bool {
        guard let oldest = oldestRows(in: volume, limit: 1).first else { return false }
        return oldest.isExpired(at: time, tree.volumes)
            || excessRow(in: volume, over: limit(in: volume, tree)) != nil
    }

    /// Purges at most `limit` rows that are too old, or exceed the volume's limit.
    static func expire(in volume: VolumeID, limit: Int, _ tree: inout FileTree) {
        var left = limit
        while left > 0, let row = tree.deleted.oldestRows(in: volume, limit: 1).first,
            row.isExpired(at: tree.context.time, tree.volumes)
        {
            purge(row.key, &tree)
            left -= 1
        }
        let most = tree.deleted.limit(in: volume, tree)
        purgeEarly(in: volume, limit: left, &tree) { $0.excessRow(in: volume, over: most) }
    }

    // MARK: Shortages of the cell

    /// Whether deleted files will hold enough space for a purge once clients release the orphans
    /// that have changed since a time.
    package func hasOrphans(since time: Timestamp, _ tree: FileTree) -> Bool {
        let held = tree.volumes.ledger.orphans(limit: Limits.sessions) { _ in true }
        let bytes = held.reduce(0 as UInt64) { sum, inode in
            guard let slot = tree.inodes.find(inode), tree.inodes[slot].changed >= time,
                row(of: inode) != nil
            else { return sum }
            return sum + min(tree.inodes[slot].usage.bytes, PurgeOrder.largeSize)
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
        if isShortOfSpace, holdsSpace, let first = firstRow(for: .bytes, above: 0) {
            return Relief(shortage: .bytes, first: first, rows: .max)
        }
        let excess = scope.isShortOfMemory ? Int.max : count - Limits.deletedNames
        // Every volume keeps its share of the table, whatever the others do.
        let share = UInt64(Limits.deletedNames / Limits.volumes)
        guard excess > 0, let first = firstRow(for: .names, above: share) else { return nil }
        let rows = Int(weight(in: first.volume).files - share)
        return Relief(shortage: .names, first: first, rows: min(excess, rows))
    }

    /// Disks report freed space late, so one step frees only a part of what deleted files hold.
    static func relieve(_ relief: Relief, limit: Int, _ tree: inout FileTree) {
        let (shortage, first, before) = (relief.shortage, relief.first, tree.deleted.storedBytes)
        let isExpendable = tree.deleted.rows[first]?.isExpendable
        let enough = max(UInt64(Limits.chunk), before / 16)
        if shortage == .bytes { tree.deleted.lastReclaim = tree.context.time }
        purgeEarly(in: first.volume, limit: min(limit, relief.rows), &tree) { files in
            let needsBytes = files.holdsSpace && before &- files.storedBytes < enough
            guard shortage == .names || needsBytes,
                let next = files.order.next(for: shortage, in: first.volume)
            else { return nil }
            return files.rows[next]?.isExpendable == isExpendable ? next : nil
        }
    }

    private static func purgeEarly(
        in volume: VolumeID, limit: Int, _ tree: inout FileTree, _ next: (Self) -> DeletedKey?
    ) {
        var (count, isLoss) = (0, false)
        while count < limit, let key = next(tree.deleted) {
            if tree.deleted.rows[key]?.isExpendable == false { isLoss = true }
            purge(key, &tree)
            count += 1
        }
        if isLoss { tree.note(.deletedPurgedEarly, of: volume) }
    }
}
