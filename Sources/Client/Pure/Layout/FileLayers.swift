// What a client knows of the layers of one open file, under one truncation number (V5).
//
// Invariants:
//  1. A block that a layer has stays there, unless the layer is merged and deleted. Only the
//     absence of a block from the top layer can become outdated by a write.
//  2. A chain covers the writes that were acknowledged before its query. `written` covers this
//     client's later ones.
//  3. Without block maps, only the first layer is a guess for a block, and the server verifies it.
//     After one wrong guess, block maps are used.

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

    /// A chain without a version is too old to show readers that the top layer lacks a block.
    private var chains: [UInt32: (map: ChainMap, version: UInt64?)] = [:]
    /// The chains that came with a new top layer, until their block maps are read.
    package private(set) var unsurveyed: [UInt32: ChunkChain] = [:]
    /// No layer has lacked a block that it was expected to have.
    package private(set) var mayGuess = true
    /// The file has at most one block, so its top layer most likely has that block.
    var isSingleBlock = false
    private var written: [UInt32: BlockSet] = [:]
    /// Rises whenever top layers may have blocks that are not recorded here.
    package private(set) var version: UInt64 = 0

    /// Records a chain that was queried at `version`.
    mutating func learn(_ map: ChainMap, of chunk: UInt32, version: UInt64?) {
        if let known = chains[chunk]?.version, version.map({ $0 < known }) ?? true { return }
        if chains.count >= Self.mostChains { chains = [:] }
        chains[chunk] = (map, version)
        unsurveyed[chunk] = nil
    }
    mutating func learn(unsurveyed chain: ChunkChain, of chunk: UInt32) {
        guard chains[chunk] == nil else { return }
        if unsurveyed.count >= Self.mostChains { unsurveyed = [:] }
        unsurveyed[chunk] = chain
        unsurveyed[chunk]?.layout.sets = []
    }
    mutating func noteWritten(_ block: FileBlock) {
        written[block.chunk, default: BlockSet()].insert(block.blockInChunk)
    }
    mutating func noteChange() { version += 1 }
    mutating func forget(_ chunk: UInt32) {
        (chains[chunk], written[chunk], unsurveyed[chunk], mayGuess) = (nil, nil, nil, false)
        noteChange()
    }
    mutating func forgetAll() {
        (chains, written, unsurveyed, mayGuess) = ([:], [:], [:], true)
        noteChange()
    }

    func isCurrent(_ chunk: UInt32) -> Bool { chains[chunk]?.version == version }
    private func isOnTop(_ block: FileBlock) -> Bool {
        written[block.chunk]?.contains(block.blockInChunk) == true
            || chains[block.chunk]?.map.top.contains(block.blockInChunk) == true
    }

    /// Whether a request for a block should try the top layer before the chain is queried.
    package func guessesTop(for block: FileBlock) -> Bool {
        mayGuess && isSingleBlock && block.rawValue == 0 && chains[0] == nil && unsurveyed[0] == nil
    }

    /// With `isFresh`, the caller has just queried the chain, so it is recent enough for its read.
    func source(of block: FileBlock, top: LayoutChunk?, isFresh: Bool) -> FileMap.Source {
        let chain = chains[block.chunk]?.map
        if let top {
            if chain?.frozen.isEmpty == true { return .at(BlockPlace(top)) }
            if isOnTop(block) || guessesTop(for: block) {
                return .at(BlockPlace(top, isChained: true))
            }
        }
        guard let chain, isFresh || isCurrent(block.chunk) else { return .unknown }
        return chain.inherited(block.blockInChunk).map { .at(BlockPlace(frozen: $0)) } ?? .absent
    }

    /// An outdated chain suffices, because a fill of a block that the top has changes nothing.
    func inheritance(of block: FileBlock) -> Inheritance {
        if isOnTop(block) { return .nothing }
        guard let chain = chains[block.chunk]?.map else { return guessInheritance(of: block) }
        return chain.inherited(block.blockInChunk).map { .from($0) } ?? .nothing
    }

    /// The newest frozen layer most likely has a block if that is its only one, or if the file grew
    /// into the block while that layer was on top.
    private func guessInheritance(of block: FileBlock) -> Inheritance {
        guard let frozen = unsurveyed[block.chunk]?.frozen else { return .unknown }
        let visible = frozen.prefix(2).map { $0.visibleBytes(of: Int(block.blockInChunk)) }
        // No layer shows more than the one above it.
        guard let first = frozen.first, visible[0] > 0 else { return .nothing }
        let isLikely =
            frozen.count == 1 || visible[0] > visible[1] || first.bounds.length <= Limits.block
        return mayGuess && isLikely ? .from(first) : .unknown
    }
}
