// Keeping, listing, restoring and purging deleted files (V11).

package import Base

extension FileTree {
    /// Whether only rows of deleted files keep the inode.
    func isHidden(_ slot: Int) -> Bool {
        inodes[slot].links == 0 && hasVolumes && orphans.holderCount(of: inodes.id(slot)) == 0
    }

    /// Records a name that is being removed, before the link count changes.
    mutating func noteDeletion(of entry: Dentry, in parent: Int) {
        guard hasVolumes,
            let volume = volumes.chain(inodes[parent].volume).first(where: {
                $0.volume.state == .active
            })?.key, volumes.keepDeletedSeconds(in: volume) > 0
        else { return }
        let slot = known(entry)
        volumes.counters.deleted += 1
        var row = DeletedRow(
            key: DeletedKey(volume: volume, number: volumes.counters.deleted), time: context.time,
            place: NamePlace(parent: inodes.id(parent), name: entry.name), inode: entry.inode)
        if inodes[slot].kind == .directory { row.directory = [version(slot)] }
        if inodes[slot].links == 1 { row.bytes = inodes[slot].usage.bytes }
        deleted.insert(row)
    }

    /// Frees or hides an inode that has lost its last link and its last holder.
    mutating func dispose(of inode: InodeID) {
        guard hasVolumes, let slot = inodes.find(inode) else { return removeInode(inode) }
        thaw(slot)
        volumes.count(used: inodes[slot].usage, in: inodes[slot].volume, &-)
        guard inodes[slot].kind != .directory, deleted.row(of: inode) != nil else {
            return removeInode(inode)
        }
        locks.removeAll(of: inode)
    }

    mutating func purge(_ key: DeletedKey) {
        guard let row = deleted.remove(key), let slot = inodes.find(row.inode), isHidden(slot),
            deleted.row(of: row.inode) == nil
        else { return }
        removeInode(row.inode)
    }

    // MARK: Expiry

    private func isExpired(_ row: DeletedRow, at time: Timestamp) -> Bool {
        let keep = Interval.seconds(Int64(volumes.keepDeletedSeconds(in: row.key.volume)))
        return time - max(row.time, volumes.counters.clockJump) >= keep
    }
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
    /// Purges at most `limit` rows that are due.
    mutating func expireDeleted(at time: Timestamp, isShortOfSpace: Bool, limit: Int) {
        var left = limit
        for (volume, isForced) in expiringVolumes(at: time, isShortOfSpace: isShortOfSpace) {
            let oldest = Array(
                deleted.rows.elements(from: DeletedKey(volume: volume, number: 0)).prefix(left))
            var isEarly = false
            for row in oldest where row.key.volume == volume {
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

    // MARK: Restoring

    /// The inode that `undelete` would add to a volume, if it does not count there yet.
    func usage(restoring key: DeletedKey) -> VolumeUsage {
        guard let row = deleted.rows[key] else { return .zero }
        guard let slot = inodes.find(row.inode) else { return row.usage }
        return isHidden(slot) ? inodes[slot].usage : .zero
    }

    mutating func undelete(
        _ key: DeletedKey, _ directory: InodeID, _ name: [UInt8], by session: SessionID
    )
        throws(FileError) -> Outcome
    {
        let parent = try directorySlot(directory)
        guard var row = deleted.rows[key], !row.isRestored else { throw .notFound }
        guard find(name, in: parent) == nil else { throw .exists }
        if let version = row.directory.first {
            let slot = try create(
                like: version, NamePlace(parent: directory, name: name), by: session)
            row.isRestored = true
            deleted.insert(row)
            return .entry(attributes(slot))
        }
        guard let slot = inodes.find(row.inode) else { throw .notFound }
        if isHidden(slot) {
            // No snapshot sees the file, but one of its new volume must not claim its chunks.
            if inodes[slot].volume == inodes[parent].volume { thaw(slot) }
            inodes[slot].volume = inodes[parent].volume
            history[slot] = Stamps(
                inode: volumes.counters.barrier, content: volumes.counters.barrier)
            volumes.count(used: inodes[slot].usage, in: inodes[slot].volume, &+)
        } else {
            // The holder of an orphan may be changing it in its journal.
            guard inodes[slot].links > 0 else { throw .inUse }
            guard inodes[slot].volume == inodes[parent].volume else { throw .crossDevice }
            guard inodes[slot].links < Limits.links else { throw .tooManyLinks }
        }
        deleted.remove(key)
        addLink(slot, parent, name)
        return .entry(attributes(slot))
    }

    // MARK: Listing

    /// The rows of the deleted directories around a row, innermost first, and the live directory
    /// that contained the last of them.
    private func ancestry(of row: DeletedRow) -> (rows: [DeletedRow], live: InodeID) {
        var (rows, parent) = ([DeletedRow](), row.place.parent)
        while inodes.find(parent) == nil {
            guard rows.count < Limits.symlinkTarget, let outer = deleted.row(of: parent) else {
                return (rows, volumes[row.key.volume]?.root ?? .root)
            }
            rows.append(outer)
            parent = outer.place.parent
        }
        return (rows, parent)
    }

    /// Whether the key could have listed and removed the name where it was.
    package func reaches(_ deletion: DeletedKey, with key: ClientKey, by session: SessionID) -> Bool
    {
        guard let row = deleted.rows[deletion] else { return false }
        let (outer, live) = ancestry(of: row)
        let rights =
            outer.flatMap { $0.directory }.map {
                key.rights(on: $0.record.attributes(of: $0.inode))
            } + [self.rights(on: live, with: key, by: session) ?? []]
        return rights.allSatisfy { $0.contains([.read, .search]) }
    }

    /// One page of the rows at or below `path`. Paths are relative to `base`, and begin with "/".
    package func deletedFiles(
        at path: [UInt8], below base: InodeID, from first: DeletedKey,
        where isVisible: (DeletedKey) -> Bool
    ) -> (files: [DeletedFile], next: DeletedKey?) {
        let (slash, limit) = ([UInt8(ascii: "/")], Limits.symlinkTarget)
        let top = paths(of: [base], limit: limit)[0]
        let wanted = top + path.split(separator: slash[0]).flatMap { slash + $0 }
        func isWithin(_ inner: [UInt8], _ outer: [UInt8]) -> Bool {
            (inner + slash).starts(with: outer + slash)
        }
        let scanned = Array(deleted.rows.elements(from: first).prefix(Limits.purgedNames + 1))
        guard let volume = scanned.first?.key.volume else { return ([], nil) }
        let root = paths(of: [volumes[volume]?.root ?? .root], limit: limit)[0]
        guard isWithin(root, wanted) || isWithin(wanted, root) else {
            return ([], DeletedKey(volume: volume, number: .max))
        }
        let rows = scanned.prefix(Limits.purgedNames).prefix { $0.key.volume == volume }
        let ancestries = rows.map(ancestry)
        let starts = paths(of: ancestries.map { $0.live }, limit: limit)
        var (files, bytes) = ([DeletedFile](), 0)
        for (index, row) in rows.enumerated() where !row.isRestored {
            guard bytes < Limits.frameHead / 2 else { return (files, row.key) }
            let names = (ancestries[index].rows.reversed() + [row]).flatMap {
                slash + $0.place.name
            }
            let full = starts[index] + names
            guard isWithin(full, wanted), isVisible(row.key),
                let record = row.directory.first?.record
                    ?? inodes.find(row.inode).map({ inodes[$0] })
            else { continue }
            bytes += full.count + 128
            files.append(
                DeletedFile(
                    key: row.key, time: row.time, path: Array(full.dropFirst(top.count)),
                    attributes: record.attributes(of: row.inode)))
        }
        return (files, scanned.dropFirst(rows.count).first?.key)
    }
}
