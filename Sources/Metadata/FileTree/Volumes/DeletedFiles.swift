// Keeping and restoring deleted files (V11).

import Base

extension ChangeContext {
    var hasDeletedDetails: Bool { rules.has(.deletedOrigins) }
}

extension FileTree {

    /// Records a name that is about to be removed or replaced.
    mutating func noteDeletion(of entry: Dentry, in parent: Int, isReplaced: Bool = false) {
        guard hasVolumes, !isDiscarded(known(entry)),
            let volume = volumes.chain(inodes[parent].volume).first(where: {
                $0.volume.state == .active
            })?.key, volumes.keepDeletedSeconds(in: volume) > 0
        else { return }
        let slot = known(entry)
        volumes.counters.deleted += 1
        var row = DeletedRow(
            key: DeletedKey(volume: volume, number: volumes.counters.deleted), time: context.time,
            place: NamePlace(parent: inodes.id(parent), name: entry.name), inode: entry.inode)
        if inodes[slot].kind == .directory { row.copy = [version(slot)] }
        if inodes[slot].links == 1 { row.bytes = inodes[slot].usage.bytes }
        if context.hasDeletedDetails {
            var details = details(
                of: row, inodes[slot], below: directories(around: row), by: context.remover)
            (details.origin.session, details.origin.client) = (context.spender, context.client)
            details.origin.parentModified = inodes[parent].modified
            details.origin.isReplaced = isReplaced
            if !row.isDirectory, inodes[slot].links > 1 || deleted.row(of: row.inode) != nil {
                details.sharedModified = inodes[slot].modified
            }
            // A restore or a receive leaves this row only for the paths of earlier deletions.
            if row.isDirectory, volumes.rewriter(of: volume) == context.spender {
                (row.isRestored, details.origin.isTemporary) = (true, true)
            }
            row.details = details
        }
        deleted.insert(row)
    }

    /// Frees or hides an inode that has lost its last link and its last holder.
    mutating func dispose(of inode: InodeID) {
        guard hasVolumes, let slot = inodes.find(inode) else { return removeInode(inode) }
        thaw(slot)
        guard inodes[slot].kind != .directory, deleted.row(of: inode) != nil else {
            return removeInode(inode)
        }
        self[slot].isHidden = true
        locks.removeAll(of: inode)
        recount(inode)
        weigh(slot)
    }

    /// Charges the first row of a file with the space that only its rows hold.
    mutating func weigh(_ slot: Int) {
        guard var row = deleted.row(of: inodes.id(slot)), let old = row.details?.stored else {
            return
        }
        row.details?.stored = inodes[slot].isHidden ? allocatedBytes(slot) : 0
        if row.details?.stored != old { deleted.insert(row) }
    }

    /// The masters know chunks, but not the blocks in them. The first chunk is allocated before any
    /// write, so that of a sparse file counts only enough to be purged from full disks.
    private func allocatedBytes(_ slot: Int) -> UInt64 {
        let record = inodes[slot]
        guard record.flags.contains(.sparse) else { return record.usage.bytes }
        let indexes =
            layout(slot, first: 0, count: .max).chunks.map { $0.chunk.index }
            + layers.references(of: inodes.id(slot)).map { $0.key.index }
        return Set(indexes).sorted().reduce(0) { sum, index in
            let length = UInt64(chunkLength(index, size: record.size))
            return sum + (index == 0 ? min(length, PurgeOrder.largeSize) : length)
        }
    }

    // MARK: Restoring

    /// What the change would add to a volume.
    func usage(of undeletion: Undeletion) -> VolumeUsage {
        guard case .deleted(let key) = undeletion.source else { return VolumeUsage(files: 1) }
        guard let row = deleted.rows[key], !row.isRestoredFile else { return .zero }
        guard let slot = inodes.find(row.inode) else {
            return row.details == nil ? row.usage : VolumeUsage(files: 1)
        }
        return inodes[slot].isHidden ? inodes[slot].usage : .zero
    }

    /// A held orphan is left out, so that the caller gets EBUSY and retries.
    func touched(by undeletion: Undeletion) -> [InodeID] {
        guard case .deleted(let key) = undeletion.source, let row = deleted.rows[key],
            !row.isRestored, let slot = inodes.find(row.inode), inodes[slot].links > 0
        else { return [undeletion.place.parent] }
        return [undeletion.place.parent, row.inode]
    }

    mutating func undelete(_ undeletion: Undeletion, by session: SessionID) throws(FileError)
        -> Outcome
    {
        let place = undeletion.place
        let parent = try directorySlot(place.parent)
        switch undeletion.source {
        case .directory(let model):
            var version = version(try directorySlot(model))
            version.extended.removeAll { !isAccessList($0.name) }
            version.record.modified = context.time
            if undeletion.scope.user != 0 {
                version.record.user = undeletion.scope.user
                if !undeletion.scope.groups.contains(version.record.group) {
                    version.record.group = undeletion.scope.groups.first ?? ClientKey.nobody
                }
            }
            let slot = try create(like: version, place, by: session)
            return .entry(attributes(slot))
        case .deleted(let key):
            guard var row = deleted.rows[key],
                !row.isRestored || row.isDirectory && context.hasDeletedDetails
            else { throw .notFound }
            guard find(place.name, in: parent) == nil else { throw .exists }
            if context.hasDeletedDetails { row.details = details(of: row) }
            guard let slot = try revive(row, at: place, parent, by: session) else { return .retry }
            if let time = undeletion.parentModified,
                deleted.row(of: row.place.parent)?.details?.successor == place.parent
            {
                self[parent].modified = time
            }
            return .entry(attributes(slot))
        }
    }

    /// Returns the slot of the restored object; nil if the change must be repeated later.
    private mutating func revive(
        _ row: DeletedRow, at place: NamePlace, _ parent: Int, by session: SessionID
    )
        throws(FileError) -> Int?
    {
        var mark = row
        mark.isRestored = true
        mark.details?.stored = 0
        if let version = row.copy.first {
            let slot = try create(like: version, place, by: session)
            mark.details?.successor = inodes.id(slot)
            deleted.insert(mark)
            return slot
        }
        guard let slot = inodes.find(row.inode) else { throw .notFound }
        if inodes[slot].isHidden {
            guard reveal(slot, in: inodes[parent].volume) else { return nil }
        } else {
            // The holder of an orphan may be changing it in its journal.
            guard inodes[slot].links > 0 else { throw .inUse }
            guard inodes[slot].volume == inodes[parent].volume else { throw .crossDevice }
            guard inodes[slot].links < Limits.links else { throw .tooManyLinks }
        }
        mark.copy = [InodeVersion(row.inode, inodes[slot])]
        if context.hasDeletedDetails { deleted.insert(mark) } else { deleted.remove(row.key) }
        addLink(slot, parent, place.name)
        weigh(slot)
        return slot
    }

    /// Takes a hidden inode into a volume. Returns false while a truncation or a fence is pending.
    private mutating func reveal(_ slot: Int, in volume: VolumeID) -> Bool {
        let (file, old) = (inodes.id(slot), inodes[slot].volume)
        guard !awaitsFence(toMoveFrom: old, to: volume) else { return false }
        if old == volume {
            thaw(slot)
        } else if context.hasDeletedDetails, inodes[slot].kind == .file,
            volumes.setClass(of: old) != volumes.setClass(of: volume) || isThawDue(file)
        {
            // The layer workers move frozen chunks to the goal of their file (V12).
            guard chunks.cuts[file] == nil else { return false }
            freeze(slot)
        }
        layers.noteChains(of: file)
        // No snapshot sees the file, but one of its new volume must not claim its chunks.
        setVolume(slot, to: volume)
        history[slot] = Stamps(inode: volumes.counters.barrier, content: volumes.counters.barrier)
        self[slot].isHidden = false
        return true
    }
}
