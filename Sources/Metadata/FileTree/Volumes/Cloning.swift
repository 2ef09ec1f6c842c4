// Clones: live inodes that refer to the frozen chunks of files in snapshots, or of live files.
//
// A permit opens a whole layer. The *hidden data* of a chunk is what its layers store but its file
// does not show: overwritten blocks and truncated tails. A clone must not share it (V39).

package import Base

extension FileTree {
    struct Source {
        var snapshot: BarrierNumber
        var version: InodeVersion
    }

    func source(_ inode: InodeID) throws(FileError) -> Source {
        guard inode.isHistorical,
            case .object(let view, let version) = try HistoricalInode(inode, in: self)
        else { throw .invalid }
        return Source(snapshot: view.id, version: version)
    }

    // MARK: Hidden data (V39)

    private func hidesData(_ reference: FileReference, size: UInt64) -> Bool {
        guard let layer = layers.frozen[reference.target.chunk] else { return false }
        let visible = min(reference.target.length, chunkLength(reference.key.index, size: size))
        return layer.parent != nil || visible < layer.length
    }

    /// The chunks with hidden data of a live file or of a file in a snapshot, from an index on.
    func hiddenChunks(of file: InodeID, from first: UInt32 = 0) throws(FileError) -> [UInt32] {
        var (inode, through) = (file, FileReference.live)
        if file.isHistorical {
            let old = try source(file)
            inode = old.version.inode
            through = history.content(of: inode, in: old.snapshot)?.key.through ?? through
        }
        let size = anyRecord(of: file)?.size ?? 0
        return layers.references(of: inode, through: through, from: first).filter {
            hidesData($0, size: size)
                || through == FileReference.live && top(of: inode, $0.key.index) != nil
        }.map(\.key.index)
    }

    /// Throws notSupported, for which the caller copies the file.
    private func requireNoHiddenData(in file: InodeID) throws(FileError) {
        guard context.rules.has(.safeDefaults) else { return }
        guard try hiddenChunks(of: file).isEmpty else { throw .notSupported }
    }

    /// At most `limit` chunks with hidden data. A merge can only shorten the list of a file in a
    /// snapshot, so the list has every chunk that a later clone leaves out.
    package func hiddenChunks(of files: [InodeID], from first: UInt32, limit: Int)
        throws(FileError) -> [ChunkID]
    {
        var found: [ChunkID] = []
        for (position, file) in files.enumerated() where found.count < limit {
            found += try hiddenChunks(of: file, from: position == 0 ? first : 0).map {
                ChunkID(inode: file, index: $0, version: 0)
            }
        }
        return Array(found.prefix(limit))
    }

    // MARK: Clones of inodes

    /// What the items add to their volume.
    func usage(cloning items: [CloneItem]) -> VolumeUsage {
        items.reduce(.zero) { sum, item in
            guard item.action != .copyAttributes,
                let new = try? source(item.source).version.record.usage
            else { return sum }
            let old = item.action == .create ? nil : inodes.find(item.target)
            return sum + (new - (old.map { inodes[$0].usage } ?? .zero))
        }
    }

    /// The metadata of the extended attributes and link targets of the new inodes.
    func extraBytes(cloning items: [CloneItem]) -> UInt64 {
        items.reduce(0) { sum, item in
            guard item.action == .create, let old = try? source(item.source).version else {
                return sum
            }
            return sum + VolumeMetadata.Cost.of(old.extended) + UInt64(old.target.count)
        }
    }

    private func sources(of items: [CloneItem]) throws(FileError) -> [Source] {
        var names: Set<NamePlace> = []
        return try items.map { (item) throws(FileError) in
            let (source, slot) = (try source(item.source), try slot(item.target))
            let target = inodes[slot]
            guard target.volume == volume(of: items[0].target) else { throw .crossDevice }
            if item.action == .create {
                guard target.kind == .directory else { throw .notDirectory }
                guard !target.flags.contains(.immutable) else { throw .notPermitted }
                guard find(item.name, in: slot) == nil,
                    names.insert(NamePlace(parent: item.target, name: item.name)).inserted
                else { throw .exists }
            } else {
                guard target.kind == source.version.record.kind else { throw .invalid }
                guard target.flags.isDisjoint(with: .settable) || !context.rules.has(.cloneFlags)
                else { throw .notPermitted }
                guard target.truncation < .max - UInt32(2 * items.count) else { throw .tooLarge }
            }
            return source
        }
    }

    mutating func clone(_ items: [CloneItem], by session: SessionID) throws(FileError) -> Outcome {
        var made: [InodeID] = []
        for (item, source) in zip(items, try sources(of: items)) {
            let slot: Int
            if item.action == .create {
                let place = NamePlace(parent: item.target, name: item.name)
                slot = try create(like: source.version, place, by: session)
            } else {
                slot = try self.slot(item.target)
                if item.action != .shareWithoutHidden {
                    copyAttributes(of: source.version, to: slot)
                }
                noteChange(slot)
            }
            if item.action != .copyAttributes, inodes[slot].kind == .file {
                try copyContent(of: source, to: slot, item.action)
            }
            made.append(inodes.id(slot))
        }
        return .cloned(made)
    }

    /// Creates an empty inode with the metadata of an old one, except for its settable flags.
    mutating func create(like version: InodeVersion, _ place: NamePlace, by session: SessionID)
        throws(FileError) -> Int
    {
        let old = version.record.attributes(of: version.inode)
        let creation = Creation(
            parent: place.parent, name: place.name, kind: old.kind, mode: old.mode,
            device: old.device, target: version.target)
        guard case .created(let new, _) = try create(creation, by: session) else { throw .invalid }
        let slot = try slot(new.inode)
        var version = version
        version.record.flags.subtract(.settable)
        newestSlot = slot
        defer { newestSlot = 0 }
        copyAttributes(of: version, to: slot)
        return slot
    }

    private mutating func copyAttributes(of version: InodeVersion, to slot: Int) {
        let old = version.record
        var new = inodes[slot]
        (new.user, new.group, new.mode) = (old.user, old.group, old.mode)
        (new.accessed, new.modified) = (old.modified, old.modified)
        let kept: InodeFlags = context.rules.has(.safeDefaults) ? [.sparse, .linkable] : .sparse
        new.flags = old.flags.subtracting(kept).union(new.flags.intersection(kept))
        func lists(_ all: [ExtendedAttribute]) -> [ExtendedAttribute] {
            all.filter { ExtendedAttribute.holdsPermissions($0.name) }
        }
        let hasNewLists = lists(xattrs[inodes.id(slot)]) != lists(version.extended)
        xattrs.replace(version.extended, of: inodes.id(slot))
        if hasNewLists, new.hasPermissions(of: inodes[slot]) { record(.permissions, slot) }
        self[slot] = new
        recount(inodes.id(slot))
    }

    /// The key of the references of a live file, or of a file in a snapshot.
    mutating func frozenContent(of file: InodeID) throws(FileError)
        -> (file: InodeID, through: BarrierNumber)
    {
        guard file.isHistorical else { return (file, FileReference.live) }
        let old = try source(file)
        return (old.version.inode, try freezeContent(of: old))
    }

    /// The thaw freezes the chunks that the live file still shares with the snapshot.
    private mutating func freezeContent(of source: Source) throws(FileError) -> BarrierNumber {
        let file = source.version.inode
        if history.content(of: file, in: source.snapshot) == nil { thaw(try slot(file)) }
        guard let row = history.content(of: file, in: source.snapshot) else { throw .io }
        return row.key.through
    }

    private mutating func copyContent(of source: Source, to slot: Int, _ action: CloneItem.Action)
        throws(FileError)
    {
        let (old, through) = (source.version, try freezeContent(of: source))
        if action != .create {
            _ = try discardContent(slot, from: 0)
            raiseContentVersion(slot)
            record(.written, slot)
        }
        share(
            old.record, of: old.inode, through: through, with: slot,
            omitsHidden: action == .shareWithoutHidden)
    }

    /// Gives an empty file the size and the references of another file, or of its content row.
    private mutating func share(
        _ old: InodeRecord, of source: InodeID, through: BarrierNumber, with slot: Int,
        omitsHidden: Bool = false
    ) {
        let file = inodes.id(slot)
        for reference in Array(layers.references(of: source, through: through)) {
            if omitsHidden, hidesData(reference, size: old.size) { continue }
            layers.add(FileReference(file, reference.key.index, to: reference.target))
        }
        layers.truncate(file, to: old.size, &chunks)
        setSize(slot, old.size)
        self[slot].flags.remove(.sparse)
        if old.mayHaveHoles { self[slot].flags.insert(.sparse) }
    }

    // MARK: Clones of content (V34)

    func usage(cloningContentOf source: InodeID) -> VolumeUsage {
        VolumeUsage(bytes: anyRecord(of: source)?.usage.bytes ?? 0)
    }

    /// The record of a live or a historical inode.
    func anyRecord(of inode: InodeID) -> InodeRecord? {
        inode.isHistorical
            ? try? source(inode).version.record : inodes.find(inode).map { inodes[$0] }
    }

    mutating func cloneContent(of source: FileEnd, into target: InodeID, by session: SessionID)
        throws(FileError) -> Outcome
    {
        let slot = try fileSlot(target)
        guard isNameless(slot, of: session), inodes[slot].size == 0, source.inode != target else {
            throw .invalid
        }
        if source.inode.isHistorical {
            let old = try self.source(source.inode)
            guard old.version.record.kind == .file else { throw .invalid }
            try requireNoHiddenData(in: source.inode)
            try copyContent(of: old, to: slot, .copyContent)
        } else {
            let old = inodes[try fileSlot(source.inode)]
            guard (old.size, old.modified) == (source.end, source.modified),
                old.truncation == source.truncation
            else { return .unmet }
            let writable = chunks.layout(of: source.inode, old, first: 0, count: .max).chunks
            guard hasVolumes, writable.isEmpty else { throw .notSupported }
            guard context.rules.has(.safeDefaults) || hasOutlivedPermits(old, for: slot) else {
                throw .notSupported
            }
            try requireNoHiddenData(in: source.inode)
            _ = try discardContent(slot, from: 0)
            share(old, of: source.inode, through: FileReference.live, with: slot)
        }
        touch(slot)
        return .opened(attributes(slot), headLayout(slot))
    }
}
