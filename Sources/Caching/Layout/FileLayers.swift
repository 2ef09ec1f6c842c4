// What a client knows of the layers of one open file, under one truncation number (V5).
//
// Invariants:
//  1. A block that a layer has stays there, unless the layer is merged and deleted. Only the
//     absence of a block from the top layer can become outdated by a write.
//  2. A chain covers the writes that were acknowledged before its query. `written` covers this
//     client's later ones.

package import Base

package struct FileLayers: Sendable {
    /// What a write to a part of a block would hide.
    package enum Inheritance: Hashable, Sendable {
        case unknown
        /// The top layer has the block, or no layer has it.
        case nothing
        case from(ChunkLayer)
    }
    /// All chains are dropped beyond this number. Each takes about 2 KiB.
    private static let mostChains = 8_192

    private var chains: [UInt32: (map: ChainMap, version: UInt64)] = [:]
    private var written: [UInt32: BlockSet] = [:]
    /// Rises whenever top layers may have blocks that are not recorded here.
    package private(set) var version: UInt64 = 0

    /// Records a chain that was queried at `version`.
    mutating func learn(_ map: ChainMap, of chunk: UInt32, version: UInt64) {
        guard version >= chains[chunk]?.version ?? 0 else { return }
        if chains.count >= Self.mostChains { chains = [:] }
        chains[chunk] = (map, version)
    }
    mutating func noteWritten(_ block: FileBlock) {
        written[block.chunk, default: BlockSet()].insert(block.blockInChunk)
    }
    mutating func noteChange() { version += 1 }
    mutating func forget(_ chunk: UInt32) {
        (chains[chunk], written[chunk]) = (nil, nil)
        noteChange()
    }
    mutating func forgetAll() {
        (chains, written) = ([:], [:])
        noteChange()
    }

    func isCurrent(_ chunk: UInt32) -> Bool { chains[chunk]?.version == version }
    private func isOnTop(_ block: FileBlock) -> Bool {
        written[block.chunk]?.contains(block.blockInChunk) == true
            || chains[block.chunk]?.map.top.contains(block.blockInChunk) == true
    }

    /// With `isFresh`, the caller has just queried the chain, so it is recent enough for its read.
    func source(of block: FileBlock, top: LayoutChunk?, isFresh: Bool) -> FileMap.Source {
        let chain = chains[block.chunk]?.map
        if let top {
            if chain?.frozen.isEmpty == true { return .at(BlockPlace(top)) }
            if isOnTop(block) { return .at(BlockPlace(top, isChained: true)) }
        }
        guard let chain, isFresh || isCurrent(block.chunk) else { return .unknown }
        return chain.inherited(block.blockInChunk).map { .at(BlockPlace(frozen: $0)) } ?? .absent
    }

    /// An outdated chain suffices, because a fill of a block that the top has changes nothing.
    func inheritance(of block: FileBlock) -> Inheritance {
        if isOnTop(block) { return .nothing }
        guard let chain = chains[block.chunk]?.map else { return .unknown }
        return chain.inherited(block.blockInChunk).map { .from($0) } ?? .nothing
    }
}
