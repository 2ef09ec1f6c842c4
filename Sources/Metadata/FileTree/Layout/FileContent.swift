// File sizes and layouts: truncation, extension and chunk allocation.

package import Base

extension FileTree {
    /// The slot of a regular file. Throws stale, isDirectory or invalid.
    func fileSlot(_ inode: InodeID) throws(FileError) -> Int {
        let slot = try slot(inode)
        switch inodes[slot].kind {
        case .file: return slot
        case .directory: throw .isDirectory
        default: throw .invalid
        }
    }

    mutating func truncate(_ inode: InodeID, _ size: UInt64) throws(FileError) -> Outcome {
        if size == Change.currentSize { return try trimTail(inode) }
        let slot = try fileSlot(inode)
        let old = inodes[slot].size
        // A client that empties a delegated file may have written more than it has reported.
        if size < old || size == 0 && (context.isReplay || inodes.isPartial) {
            guard try discardContent(slot, from: size) else { return .retry }
        }
        if size > old { self[slot].flags.insert(.sparse) }
        if size == 0 { self[slot].flags.remove(.sparse) }
        setSize(slot, size)
        touch(slot)
        return .opened(attributes(slot), headLayout(slot))
    }

    /// Discards the data that lost writes may have left beyond the end of the file (K21).
    private mutating func trimTail(_ inode: InodeID) throws(FileError) -> Outcome {
        guard context.rules.has(.sharedWriters), !context.isReplay else { throw .tooLarge }
        let slot = try fileSlot(inode)
        guard try discardContent(slot, from: inodes[slot].size) else { return .retry }
        return .opened(attributes(slot), headLayout(slot))
    }

    /// Returns false, and changes nothing, while the file has too many pending truncations.
    mutating func discardContent(_ slot: Int, from size: UInt64) throws(FileError) -> Bool {
        guard inodes[slot].truncation < .max else { throw .tooLarge }
        thaw(slot)
        let file = inodes.id(slot)
        var record = inodes[slot]
        guard chunks.truncate(file, &record, to: size) else { return false }
        self[slot] = record
        layers.truncate(file, to: size, &chunks)
        return true
    }

    /// Applies size updates. An error affects only the outcome of its own file.
    mutating func extend(_ files: [FileEnd]) -> Outcome {
        var outcomes: [FileEndOutcome] = []
        outcomes.reserveCapacity(files.count)
        for file in files {
            do throws(FileError) {
                outcomes.append(try extend(file))
            } catch {
                outcomes.append(.failed(error))
            }
        }
        return .extended(outcomes)
    }

    private mutating func extend(_ file: FileEnd) throws(FileError) -> FileEndOutcome {
        guard file.end <= Limits.fileSize else { throw .tooLarge }
        let slot = try fileSlot(file.inode)
        guard inodes[slot].truncation == file.truncation else {
            return .outdated(attributes(slot), layout(slot, first: 0, count: 0))
        }
        closeEnd(of: file.inode)
        let author = changeSource.author
        if let writer = file.writer { changeSource.author = writer }
        defer { if file.writer != nil { changeSource.author = author } }
        noteContentChange(slot, isGrowth: file.end > inodes[slot].size)
        if file.isSparse { self[slot].flags.insert(.sparse) }
        // Writers' clocks may lag behind each other, so the latest write counts; but a write
        // replaces a time that someone set in the future.
        let old = inodes[slot].modified
        let drift = correctsDates ? Limits.clockTolerance : Limits.journalDrift
        let isFuture = old > context.time + drift
        // A write also changes an mtime that the date has almost caught up with.
        let isNear = correctsDates && old > context.time && !isFuture && !isDatedAhead(slot)
        let new = min(file.modified, isNear ? old + Interval(nanoseconds: 1) : context.time)
        // The time of these writes is known, for instance because somebody set it after them.
        if new == old, file.end <= inodes[slot].size {
            // One write can take several commits, and each must change the file's tag (K11).
            if context.rules.has(.keptPages), !context.isReplay {
                noteChange(slot)
            }
            return .done(attributes(slot))
        }
        setSize(slot, max(inodes[slot].size, file.end))
        // A writer that has set the time after its writes reports that same time.
        let isReplaced = isDatedAhead(slot) ? file.modified != old : new > old || isFuture
        if isReplaced { self[slot].modified = new }
        noteWrite(slot, at: new)
        return .done(attributes(slot))
    }

    /// Voids what describes the content of a file (K43). A program that copies a file sets its
    /// extended attributes last, so only the growth of a file that was not published spares them.
    mutating func noteContentChange(_ slot: Int, isGrowth: Bool) {
        record(.written, slot)
        var isDescribed = inodes[slot].flags.contains(.published)
        if !isGrowth, raiseContentVersion(slot), !inodes[slot].flags.contains(.rewritten) {
            isDescribed =
                isDescribed
                || xattrs[inodes.id(slot)].contains { $0.name.starts(with: "user.".utf8) }
        }
        guard isDescribed else { return }
        self[slot].flags = inodes[slot].flags.subtracting(.published).union(.rewritten)
    }

    /// Returns false if this tree keeps no versions.
    @discardableResult mutating func raiseContentVersion(_ slot: Int) -> Bool {
        guard context.rules.has(.contentVersions) else { return false }
        self[slot].contentVersion &+= 1
        return true
    }

    package func contentVersion(of inode: InodeID) -> UInt32 {
        anyRecord(of: inode)?.contentVersion ?? 0
    }

    mutating func setSize(_ slot: Int, _ size: UInt64) {
        let growth = VolumeUsage(bytes: size - min(size, inodes[slot].size))
        self[slot].size = size
        spendAllowance(growth, in: inodes[slot].volume)
        noteWarm(slot)
    }

    /// The offsets from `first` of the chunks in a range that are not allocated.
    package func missingChunks(of inode: InodeID, first: UInt32, count: Int) throws(FileError)
        -> [Int]
    {
        let record = inodes[try fileSlot(inode)]
        return (0..<count).filter { chunks.chunk(first + UInt32($0), of: inode, record) == nil }
    }

    /// Allocates chunk `first + offset` in `sets[offset]`, for offsets from `missingChunks`.
    package mutating func allocate(
        _ inode: InodeID, _ first: UInt32, _ sets: [SetID], at offsets: [Int]
    ) throws(FileError) -> Outcome {
        let slot = try fileSlot(inode)
        for offset in offsets {
            allocateChunk(first + UInt32(offset), of: slot, in: sets[offset])
            layers.noteTop(of: inode, first + UInt32(offset))
        }
        return .layout(layout(slot, first: first, count: UInt32(sets.count)))
    }

    mutating func allocateChunk(_ index: UInt32, of slot: Int, in set: SetID) {
        var record = inodes[slot]
        chunks.allocate(index, of: inodes.id(slot), &record, in: set)
        self[slot] = record
    }

    func layout(_ slot: Int, first: UInt32, count: UInt32) -> Layout {
        var layout = chunks.layout(of: inodes.id(slot), inodes[slot], first: first, count: count)
        if inodes[slot].volume != .none { layout.stamp = history[slot].content }
        layout.isLayered = layers.isLayered(layout.inode)
        return layout
    }

    func headLayout(_ slot: Int) -> Layout {
        layout(slot, first: 0, count: UInt32(Limits.chunksPerAllocation))
    }

    /// Groups the released chunks into deletion orders. Pinned ones wait for a later call (A4).
    package mutating func sealDrops(except isPinned: (ChunkID) -> Bool) {
        chunks.sealDrops(except: isPinned)
    }
    /// Queues a chunk that belongs to no file for deletion.
    package mutating func release(_ chunk: LayoutChunk) { chunks.release(chunk) }
    /// The sets whose pending deletions or truncations have changed since the last call.
    package mutating func takeChangedSets() -> [SetID] {
        chunks.changedSets.isEmpty ? [] : chunks.takeChangedSets()
    }
    /// Removes a deletion order and returns it, or nil if it was already confirmed.
    package mutating func confirmDrop(_ order: UInt64) -> DropOrder? { chunks.confirmDrop(order) }

    package mutating func confirmCut(_ cut: CutOrder) {
        if let slot = inodes.find(cut.chunk.inode) { chunks.confirm(cut, inodes[slot]) }
    }
}
