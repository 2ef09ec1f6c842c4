// What a client knows of the places of one open file's chunks (K12).
// Invariants:
//  1. All of it belongs to one truncation number; a newer one starts it afresh, an older answer
//     changes nothing.
//  2. Absent is only what the masters said to be absent since the file was last seen to change.
//  3. In a layered file, places are those of the top layers. Blocks are found through `source`.

package import Base

/// The places of a file's chunks, as far as they are known.
package struct FileMap: Sendable {
    /// What is known of one chunk.
    package enum Place: Hashable, Sendable {
        case unknown
        /// It was never written: zeros.
        case absent
        case at(LayoutChunk)
    }

    /// Where a block is read from.
    package enum Source: Hashable, Sendable {
        case unknown
        /// No layer has it: zeros.
        case absent
        case at(BlockPlace)
    }

    /// The file's truncation number; rides on every chunk request.
    package private(set) var truncation: UInt32
    /// Whether some chunks may have frozen layers.
    package private(set) var isLayered = false
    package private(set) var layers = FileLayers()
    private var cuts: [Cut]
    private var places: [UInt32: LayoutChunk] = [:]
    private var absent: [UInt32: Bool] = [:]
    /// Where the next allocation begins if writing goes on as before, and how many it asked for.
    private var nextAllocated: UInt32 = 1
    private var allocated: UInt32 = 1

    /// What a layout says of `count` chunks from `first` on.
    package init(_ layout: Layout, first: UInt32, count: UInt32) {
        truncation = layout.truncation
        cuts = layout.cuts
        learn(layout, first: first, count: count)
    }

    /// Takes an answer about `count` chunks from `first` on.
    package mutating func learn(_ layout: Layout, first: UInt32, count: UInt32) {
        guard layout.truncation >= truncation else { return }
        if layout.truncation > truncation {
            truncation = layout.truncation
            places = [:]
            absent = [:]
            layers.forgetAll()
        }
        if layout.isLayered != isLayered {
            // A chunk without a top layer may have got one before the file became flat.
            (isLayered, absent) = (layout.isLayered, [:])
            layers.forgetAll()
        }
        cuts = layout.cuts
        for chunk in layout.chunks {
            places[chunk.chunk.index] = chunk
            absent[chunk.chunk.index] = nil
        }
        for index in first..<first + count where places[index] == nil { absent[index] = true }
    }
    /// The file changed: what was absent may be there now.
    package mutating func forgetAbsent() {
        absent = [:]
        layers.noteChange()
    }

    /// Takes the chain of a chunk, whose layout it has just learned. `version` is that of `layers`
    /// before the query, or nil if the chain is only for writers.
    package mutating func learn(
        _ chain: ChainMap, of chunk: UInt32, truncation: UInt32, version: UInt64?
    ) {
        guard isLayered, truncation == self.truncation else { return }
        layers.learn(chain, of: chunk, version: version)
    }
    /// Takes a chain without block maps, whose layout it has just learned.
    package mutating func learn(unsurveyed chain: ChunkChain, of chunk: UInt32) {
        guard isLayered, chain.layout.truncation == truncation else { return }
        layers.learn(unsurveyed: chain, of: chunk)
    }
    package mutating func noteSize(_ size: UInt64) { layers.isSingleBlock = size <= Limits.block }
    /// A write or a fill with this truncation number was acknowledged.
    package mutating func noteWritten(_ block: FileBlock, truncation: UInt32) {
        guard isLayered else { return }
        // A truncation may or may not have removed the block.
        if truncation == self.truncation { layers.noteWritten(block) } else { layers.noteChange() }
    }
    /// A layer lacks a block that it should have.
    package mutating func forgetChain(of chunk: UInt32) { layers.forget(chunk) }

    /// Whether the sources of all blocks of a chunk are known.
    package func isLocated(_ chunk: UInt32) -> Bool {
        isLayered ? layers.isCurrent(chunk) : place(of: chunk) != .unknown
    }
    /// With `isFresh`, the caller has just learned the block's chain.
    package func source(of block: FileBlock, isFresh: Bool = false) -> Source {
        let top = places[block.chunk]
        if isLayered { return layers.source(of: block, top: top, isFresh: isFresh) }
        if let top { return .at(BlockPlace(top)) }
        return absent[block.chunk] == nil ? .unknown : .absent
    }
    package func inheritance(of block: FileBlock) -> FileLayers.Inheritance {
        isLayered ? layers.inheritance(of: block) : .nothing
    }

    /// What is known of a chunk.
    package func place(of chunk: UInt32) -> Place {
        if let place = places[chunk] { return .at(place) }
        return absent[chunk] == nil ? .unknown : .absent
    }
    /// The cuts that go through a chunk, as offsets in it.
    package func cuts(of chunk: UInt32) -> [Cut] {
        let start = UInt64(chunk) * UInt64(Limits.chunk)
        return cuts.compactMap { cut in
            guard cut.size > start, cut.size - start < Limits.chunk else { return nil }
            return Cut(truncation: cut.truncation, size: cut.size - start)
        }
    }
    /// How many chunks to allocate from one without a place on: more and more while a file is
    /// written front to back. A top layer is never allocated ahead of need.
    package mutating func allocation(at chunk: UInt32) -> UInt32 {
        let bound = UInt32(Limits.chunksPerAllocation)
        allocated = chunk == nextAllocated && !isLayered ? min(allocated * 2, bound) : 1
        let last = UInt32(Limits.fileSize / UInt64(Limits.chunk))
        let count = min(allocated, last - chunk)
        nextAllocated = chunk + count
        return count
    }
}
