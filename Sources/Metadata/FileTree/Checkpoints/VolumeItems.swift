// The items of a checkpoint that describe volumes. A cell that has never had a volume has none.
//
// Usage, reservations, reference counts and indexes are recomputed and never read.

import Base

/// Encodes the items of volumes, one per call.
struct VolumeItemEncoder: Sendable {
    private var slot = 1

    mutating func encodeNext(of tree: FileTree, into writer: inout MetadataWriter) {
        switch writer.stage {
        case .volumeCounters:
            writer.writeOnce(tree.hasVolumes ? tree.volumes.counters : nil) { $0.put($1) }
        case .volume: writer.walk(tree.volumes.entries) { $0.put($1.volume) }
        case .label:
            guard tree.hasVolumes, slot <= tree.inodes.lastSlot else { return writer.leave(.label) }
            let (volume, stamps) = (tree.inodes[slot].volume, tree.history[slot])
            if volume != .none || stamps != Stamps() {
                writer.write(.label) { [slot] in
                    $0.write(UInt64(slot))
                    for value in [volume.rawValue, stamps.inode.rawValue, stamps.content.rawValue] {
                        $0.write(value)
                    }
                }
            }
            slot += 1
        case .lease: writer.walk(tree.leases.held) { $0.put($1) }
        case .conversion, .pendingDirectory, .concurrentConversion, .conversionVisit, .linkConflict:
            tree.conversions.encodeNext(into: &writer)
        case .volumeSnapshot: writer.walk(tree.snapshots.entries) { $0.put($1) }
        case .inodeRow: writer.walk(tree.history.inodes) { $0.put($1) }
        case .nameRow: writer.walk(tree.history.names) { $0.put($1) }
        case .contentRow: writer.walk(tree.history.contents) { $0.put($1) }
        case .frozenChunk: writer.walk(tree.layers.frozen) { $0.put($1) }
        case .reference: writer.walk(tree.layers.references) { $0.put($1) }
        case .deletedName: writer.walk(tree.deleted.rows) { $0.put($1) }
        case .volumeSupplement:
            writer.walk(
                tree.volumes.entries, where: { $0.volume.supplement != .init() },
                { $0.put($1.key, $1.volume.supplement) })
        case .snapshotOrigin:
            writer.walk(
                tree.snapshots.entries,
                where: { $0.snapshot.supplement != $0.snapshot.supplement.withoutSupplement },
                { $0.put($1.key, $1.snapshot.supplement) })
        case .volumeNotes: writer.walk(tree.volumes.notes) { $0.put($1) }
        case .claim: writer.walk(tree.volumes.claims.entries) { $0.put($1) }
        case .volumeStorage:
            writer.walk(
                tree.volumes.entries,
                where: { $0.volume.storage != .init() || $0.volume.cold != .init() },
                { $0.put($1.key, $1.volume.storage, $1.volume.cold) })
        case .codingSettings: writer.writeOnce(tree.stripes.settings) { $0.put($1) }
        case .layerStamp:
            guard tree.hasCodes else { return writer.leave(.encoding) }
            writer.walk(
                tree.layers.frozen, where: { $0.stamp != .none }, { $0.put($1.key, $1.stamp) })
        case .stripeGroup: writer.walk(tree.stripes.groups) { $0.put($1) }
        case .stripe: writer.walk(tree.stripes.entries) { $0.put($1) }
        case .encoding: writer.walk(tree.stripes.encodings) { $0.put($1) }
        case .scheduleLock:
            writer.walk(
                tree.volumes.entries, where: { $0.volume.scheduleOptions != .none },
                { $0.put($1.key, $1.volume.scheduleOptions) })
        case .lockClock: writer.writeOnce(tree.snapshots.locks.clock) { $0.put($1) }
        case .snapshotLock: writer.walk(tree.snapshots.locks.all) { $0.put($1) }
        case .ownerQuota: writer.walk(tree.volumes.limits) { $0.put($1) }
        case .changeCounters, .changeLog, .changeBlock: tree.changes.encodeNext(into: &writer)
        case .head, .inode, .directory, .name, .target, .attributes, .place, .cuts, .session,
            .reply, .holding, .server, .disk, .set, .operations, .released, .drop, .load,
            .loadedSet, .lock, .reservation, .settings, .facts, .event, .key, .restrictedSession,
            .policy, .expiredKey, .planThreshold, .archive, .pinnedLayer, .predecessor,
            .discardedSet, .calendar, .absentDisk, .elections, .archiveChunk, .diskMedium, .inquiry,
            .failedChunk, .clearedChunk, .keyActivity, .copiedKey, .notifications, .diskLabel, nil:
            preconditionFailure("not an item of volumes")
        }
    }
}

/// Adds the items of volumes to the tree that a `TreeDecoder` builds.
enum VolumeItemDecoder {
    /// Reads one item. Returns false if it is invalid.
    static func read(_ item: MetadataItem, _ reader: inout ByteReader, _ tree: inout FileTree)
        throws(DecodeError) -> Bool
    {
        guard tree.hasVolumes == (item != .volumeCounters) else { return false }
        let counters = tree.volumes.counters
        switch item {
        case .volumeCounters:
            tree.volumes.counters = try reader.get()
            return tree.hasVolumes && tree.volumes.counters.deleted < 1 << 62
        case .volume:
            let volume: Volume = try reader.get()
            guard volume.id > tree.volumes.entries.last?.key ?? .none, volume.id <= counters.volume,
                volume.barrier.rawValue < .max,
                VolumeChange.configure(volume.id, volume.settings).fault == nil
            else { return false }
            tree.volumes.insert(volume)
            // A chain of parents must end. A later volume may be the parent.
            let longest = tree.volumes.entries.count
            return tree.volumes.chain(volume.id).prefix(longest + 1).count { _ in true } <= longest
        case .label:
            let slot = try reader.read(UInt64.self)
            guard slot > 0, slot <= tree.inodes.lastSlot else { return false }
            tree[Int(slot)].volume = try reader.get()
            tree.history[Int(slot)] = Stamps(inode: try reader.get(), content: try reader.get())
        case .lease: tree.leases.put(try reader.get(), &tree.volumes)
        case .conversion, .pendingDirectory, .concurrentConversion, .conversionVisit, .linkConflict:
            return try tree.conversions.read(item, &reader, tree.volumes)
        case .volumeSnapshot:
            let entry: SnapshotTable.Entry = try reader.get()
            return entry.key <= counters.barrier && tree.snapshots.append(entry)
        case .inodeRow, .nameRow, .contentRow: return try readRow(item, &reader, &tree)
        case .frozenChunk: return tree.layers.restore(try FrozenChunk(from: &reader))
        case .reference: return tree.layers.add(try reader.get())
        case .deletedName:
            let row: DeletedRow = try reader.get()
            let kind = tree.inodes.find(row.inode).flatMap { tree.inodes[$0].kind }
            return tree.deleted.restore(row, kind: kind) && row.key.number <= counters.deleted
        case .volumeSupplement:
            let (id, supplement): (VolumeID, Volume.Supplement) = try (reader.get(), reader.get())
            tree.volumes.update(id) { $0.supplement = supplement }
            return tree.volumes[id]?.schedule.isWithinLimit == true
        case .snapshotOrigin:
            let id: BarrierNumber = try reader.get()
            let origin: VolumeSnapshot.Origin = try reader.get()
            tree.snapshots.update(id) { $0.supplement = origin }
            return tree.snapshots.entries.contains(id) && origin.isValid
        case .volumeNotes:
            let notes: VolumeNotes = try reader.get()
            return tree.volumes[notes.key] != nil && tree.volumes.notes.append(notes)
        case .claim: tree.volumes.claims.insert(try reader.get())
        case .volumeStorage, .codingSettings, .layerStamp, .stripeGroup, .stripe, .encoding:
            return try readStorage(item, &reader, &tree)
        case .scheduleLock, .lockClock, .snapshotLock: return try readLock(item, &reader, &tree)
        case .ownerQuota:
            let limit: OwnerLimit = try reader.get()
            return tree.volumes[limit.key.volume] != nil && tree.volumes.limits.append(limit)
        case .changeCounters, .changeLog, .changeBlock: return try tree.changes.read(item, &reader)
        case .head, .inode, .directory, .name, .target, .attributes, .place, .cuts, .session,
            .reply, .holding, .server, .disk, .set, .operations, .released, .drop, .load,
            .loadedSet, .lock, .reservation, .settings, .facts, .event, .key, .restrictedSession,
            .policy, .expiredKey, .planThreshold, .archive, .pinnedLayer, .predecessor,
            .discardedSet, .calendar, .absentDisk, .elections, .archiveChunk, .diskMedium, .inquiry,
            .failedChunk, .clearedChunk, .keyActivity, .copiedKey, .notifications, .diskLabel:
            return false
        }
        return true
    }

    private static func readStorage(
        _ item: MetadataItem, _ reader: inout ByteReader, _ tree: inout FileTree
    ) throws(DecodeError) -> Bool {
        guard item == .volumeStorage || tree.hasCodes == (item != .codingSettings) else {
            return false
        }
        switch item {
        case .volumeStorage:
            let (id, options): (VolumeID, StorageOptions) = try (reader.get(), reader.get())
            let cold: ColdBarriers = try reader.get()
            tree.volumes.update(id) { ($0.storage, $0.cold) = (options, cold) }
            return tree.volumes[id] != nil && options.isValid
        case .codingSettings: tree.layers.stripes.settings = try StripeTable.Settings(from: &reader)
        case .layerStamp:
            let id: ChunkID = try reader.get()
            return tree.layers.restore(try reader.get(), of: id)
        case .stripeGroup:
            let group: StripeGroup = try reader.get()
            guard group.key > tree.stripes.groups.last?.key ?? .none else { return false }
            tree.layers.stripes.add(group)
        case .stripe: return tree.layers.restore(try StripeEntry(from: &reader))
        default:
            let encoding: OpenEncoding = try reader.get()
            guard tree.layers.frozen.contains(encoding.key),
                !tree.stripes.encodings.contains(encoding.key)
            else { return false }
            tree.layers.stripes.add(encoding)
        }
        return true
    }

    private static func readLock(
        _ item: MetadataItem, _ reader: inout ByteReader, _ tree: inout FileTree
    ) throws(DecodeError) -> Bool {
        switch item {
        case .scheduleLock:
            let (id, options): (VolumeID, Volume.ScheduleOptions) = try (reader.get(), reader.get())
            tree.volumes.update(id) { $0.scheduleOptions = options }
            return tree.volumes[id]?.isScheduleWithinLimit == true
        case .lockClock:
            tree.snapshots.locks.restore(try RetentionLocks.Clock(from: &reader))
            return true
        default:
            let lock: RetentionLocks.Lock = try reader.get()
            return tree.snapshots[lock.key]?.kind ?? .temporary != .temporary
                && tree.snapshots.locks.restore(lock)
        }
    }

    private static func readRow(
        _ item: MetadataItem, _ reader: inout ByteReader, _ tree: inout FileTree
    ) throws(DecodeError) -> Bool {
        var peek = reader
        let head: RowHead = try peek.get()
        guard tree.history.head(head.key) == nil, tree.snapshots.entries.contains(head.owner),
            head.key.through != FileReference.live
        else { return false }
        switch item {
        case .inodeRow: tree.history.insert(try reader.get() as InodeRow)
        case .nameRow: tree.history.insert(try reader.get() as NameRow)
        default: tree.history.insert(content: try reader.get())
        }
        return tree.history.head(head.key) != nil
    }

    /// Recomputes the hidden inodes, the surcharges and the reference counts of frozen chunks.
    static func finish(_ tree: inout FileTree) -> Bool {
        guard tree.hasVolumes else { return true }
        for slot in 1...tree.inodes.lastSlot where tree.inodes[slot].kind != nil {
            let inode = tree.inodes.id(slot)
            if tree.inodes[slot].links == 0 {
                tree[slot].isHidden = tree.orphans.holderCount(of: inode) == 0
            }
            tree.recount(inode)
        }
        return tree.layers.finishRestore()
    }
}
