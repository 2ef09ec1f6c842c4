// The file tree's items of a checkpoint, and its share of the state digest.

package import Base

/// Encodes a copy of a tree, one item per call.
package struct TreeEncoder: Sendable {
    private let tree: FileTree
    private var slot = 1
    private var volumes = VolumeItemEncoder()
    /// The directory whose entries are being written, and the position in it.
    private var directory: Directory?
    private var cursor = TableCursor()

    package init(_ tree: FileTree) { self.tree = tree }

    package func encodeHead(into writer: inout ByteWriter) {
        writer.write(tree.inodes.firstFree)
        writer.write(UInt64(tree.inodes.lastSlot))
    }

    /// Writes at most one item. `writer.stage` must be one of the tree's.
    package mutating func encodeNext(into writer: inout MetadataWriter) {
        switch writer.stage {
        case .inode: encodeInode(into: &writer)
        case .directory, .name: encodeNames(into: &writer)
        case .target:
            writer.walk(tree.targets) {
                $0.write($1.inode)
                $0.writeBytes($1.target)
            }
        case .attributes:
            writer.walk(tree.xattrs.lists) { writer, list in
                writer.write(list.inode)
                writer.writeList(list.items) {
                    $0.writeBytes($1.name)
                    $0.writeBytes($1.value)
                }
            }
        case .place: writer.walk(tree.chunks.places) { $1.encode(into: &$0) }
        case .cuts:
            writer.walk(tree.chunks.cuts) {
                $0.write($1.inode)
                $0.writeList($1.cuts) { $1.encode(into: &$0) }
            }
        case .holding: writer.walk(tree.orphans.holdings) { $1.encode(into: &$0) }
        case .released: writer.walk(tree.chunks.released) { $1.encode(into: &$0) }
        case .drop: writer.walk(tree.chunks.dropOrders) { $1.encode(into: &$0) }
        case .lock: writer.walk(tree.locks.locks) { $1.encode(into: &$0) }
        case .reservation: writer.walk(tree.delegations.reserved) { $1.encode(into: &$0) }
        case .settings: writer.writeOnce(tree.delegations.isEnabled) { $0.write($1) }
        default: volumes.encodeNext(of: tree, into: &writer)
        }
    }

    private mutating func encodeInode(into writer: inout MetadataWriter) {
        guard slot <= tree.inodes.lastSlot else {
            slot = 1
            return writer.leave(.inode)
        }
        writer.write(.inode, tree.inodes[slot].encode)
        slot += 1
    }

    private mutating func encodeNames(into writer: inout MetadataWriter) {
        if let open = directory {
            guard let entry = open.entries.next(&cursor) else {
                directory = nil
                cursor = TableCursor()
                return
            }
            return writer.write(.name) {
                $0.write(entry.cookie)
                $0.write(entry.inode)
                $0.write(UInt8(entry.name.count))
                $0.append(entry.name)
            }
        }
        let end = min(slot + 64, tree.inodes.lastSlot + 1)
        while slot < end, tree.inodes[slot].kind != .directory { slot += 1 }
        if slot > tree.inodes.lastSlot { return writer.leave(.name) }
        guard slot < end else { return }
        let next = tree.directory(slot)
        writer.write(.directory) { [slot] in
            $0.write(UInt64(slot))
            $0.write(next.nextCookie)
        }
        directory = next
        slot += 1
    }
}

// The digest interleaves these parts with those of the master state, in a fixed order.
extension TreeEncoder {
    package var firstFreeSlot: UInt64 { tree.inodes.firstFree }

    package func addFiles(to sum: inout DigestSum) {
        for slot in 1...tree.inodes.lastSlot { addInode(slot, to: &sum) }
        for target in tree.targets { sum.add { $0.writeBytes(target.target) } }
        for place in tree.chunks.places { sum.add(place.encode) }
    }

    package func addLocks(to sum: inout DigestSum) {
        for holding in tree.orphans.holdings { sum.add(holding.encode) }
        for held in tree.locks.locks { sum.add(held.encode) }
        for holding in tree.delegations.reserved { sum.add(holding.encode) }
        if let isEnabled = tree.delegations.isEnabled { sum.add { $0.write(isEnabled) } }
    }

    package func addPendingOrders(to sum: inout DigestSum) {
        for released in tree.chunks.released { sum.add(released.encode) }
        for drop in tree.chunks.dropOrders { sum.add(drop.encode) }
        for cut in tree.chunks.cutOrders { sum.add(cut.encode) }
    }

    package func addVolumes(to sum: inout DigestSum) {
        var (encoder, writer) = (VolumeItemEncoder(), MetadataWriter(from: .volumeCounters))
        var hasMore: Bool { writer.stage.map { $0 <= .linkConflict } ?? false }
        while tree.hasVolumes, hasMore {
            encoder.encodeNext(of: tree, into: &writer)
            if writer.stage == .archive { writer.leave(.discardedSet) }
            if writer.count >= 4 << 10 || !hasMore {
                let items = writer.takeBlock(writer.count)
                sum.add { $0.append(items) }
            }
        }
        for notes in tree.volumes.notes { sum.add(notes.encode) }
        let later: [ClosedRange<MetadataItem>] = [
            .volumeStorage ... .encoding, .scheduleLock ... .snapshotLock,
            .ownerQuota ... .changeBlock,
        ]
        for items in later {
            writer = MetadataWriter(from: items.lowerBound)
            while let stage = writer.stage, items.contains(stage) {
                encoder.encodeNext(of: tree, into: &writer)
                guard writer.count > 0 else { continue }
                let item = writer.takeBlock(writer.count)
                sum.add { $0.append(item) }
            }
        }
    }

    private func addInode(_ slot: Int, to sum: inout DigestSum) {
        let record = tree.inodes[slot]
        let isDirectory = record.kind == .directory
        sum.add { writer in
            writer.write(record.generation)
            writer.write(record.coded.kind)
            writer.write(record.coded.mode)
            for value in [record.links, record.user, record.group, record.truncation] {
                writer.write(value)
            }
            writer.write(isDirectory ? 0 : record.auxiliary)
            for value in [record.size, record.place] { writer.write(value) }
            for time in [record.accessed, record.modified, record.changed, record.born] {
                writer.write(time)
            }
        }
        guard record.kind != nil else { return }
        if isDirectory {
            let directory = tree.directory(slot)
            sum.add {
                $0.write(directory.nextCookie)
                $0.write(UInt64(directory.entries.count))
            }
            for entry in directory.entries {
                sum.add {
                    $0.write(entry.cookie)
                    $0.write(entry.inode)
                    $0.writeBytes(entry.name)
                }
            }
        }
        let inode = tree.inodes.id(slot)
        for item in tree.xattrs[inode] {
            sum.add {
                $0.writeBytes(item.name)
                $0.writeBytes(item.value)
            }
        }
        if let list = tree.chunks.cuts[inode] {
            sum.add { $0.writeList(list.cuts) { $1.encode(into: &$0) } }
        }
    }
}
