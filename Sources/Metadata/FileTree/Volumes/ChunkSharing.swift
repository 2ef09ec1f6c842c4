// `copy_file_range` without a copy: the source's chunks are frozen, and the target then refers to
// them (V34). Each step throws notSupported if the caller must copy the next chunk instead.

package import Base

extension FileTree {
    /// Freezing changes no content, so the source keeps its stamp and its times. A chunk that lies
    /// on a frozen one stays writable, because it could not be shared (V39).
    mutating func freezeSource(_ request: ChunkShare) throws(FileError) -> Outcome {
        let (file, slot) = (request.source, try fileSlot(request.source))
        let range = try indexes(of: request)
        // The recovery of an open end and a pending truncation both need a writable chunk.
        guard chunks.cuts[file] == nil, obstacle(to: .end(of: file), of: .none) == nil,
            inodes[slot].truncation < .max - 1
        else { throw .notSupported }
        // Only a cell with volumes stores layers and runs their workers.
        if !hasVolumes { volumes.counters.volume = VolumeID(rawValue: 1) }
        let writable = layout(slot, first: range.lowerBound, count: UInt32(range.count)).chunks
        freeze(slot, only: writable.filter { layers.reference(of: file, $0.chunk.index) == nil })
        return .opened(attributes(slot), headLayout(slot))
    }

    mutating func share(_ request: ChunkShare) throws(FileError) -> Outcome {
        let (file, slot) = (request.source, try fileSlot(request.target))
        let wanted = try indexes(of: request)
        guard let old = anyRecord(of: file), hasVolumes,
            file.isHistorical || old.truncation == request.truncation
        else { throw .notSupported }
        let hidden = try hiddenChunks(of: file, from: request.first).first
        let range = wanted.prefix {
            $0 != hidden && (file.isHistorical || top(of: file, $0) == nil)
        }
        guard !range.isEmpty else { throw .notSupported }
        let content = try frozenContent(of: file)
        // This discards the chunks that were allocated ahead, and any lost writes in them (K21).
        guard try discardContent(slot, from: request.start) else { return .retry }
        noteContentChange(slot, isGrowth: true)
        for index in range {
            guard let layer = layers.reference(of: content.file, index, through: content.through)
            else { continue }
            layers.add(FileReference(request.target, index, to: layer))
        }
        if old.mayHaveHoles || inodes[slot].size < request.start {
            self[slot].flags.insert(.sparse)
        }
        setSize(slot, min(old.size, UInt64(range.upperBound) * UInt64(Limits.chunk)))
        touch(slot)
        return .opened(attributes(slot), headLayout(slot))
    }

    /// The chunks of the request, if its target can take any. Shared data stays where it is, so the
    /// volume of the target must ask for the form that it has.
    private func indexes(of request: ChunkShare) throws(FileError) -> Range<UInt32> {
        let target = inodes[try fileSlot(request.target)]
        guard !target.flags.contains(.immutable) else { throw .notPermitted }
        guard let source = anyRecord(of: request.source), source.kind == .file else { throw .stale }
        let (range, code) = (request.indexes(inSize: source.size), volumes.code(of: source.volume))
        guard !range.isEmpty, target.size <= request.start,
            volumes.setClass(of: source.volume) == volumes.setClass(of: target.volume),
            code == nil || code == volumes.code(of: target.volume)
        else { throw .notSupported }
        return range
    }

    /// The topmost frozen layers of a live file, as far as they are stored in replicas.
    package func frozenReplicas(of file: InodeID) -> [LayoutChunk] {
        layers.references(of: file).compactMap { layers.frozen[$0.target.chunk] }
            .filter { $0.stripe == .none }.map { LayoutChunk(chunk: $0.key, set: $0.set) }
    }
}
