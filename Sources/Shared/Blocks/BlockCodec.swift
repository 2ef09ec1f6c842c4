// The two forms of block content: bytes in memory, and the payload of an extent.
// Invariants:
//  1. A payload is compressed only if that saves at least 1/8 and the range has 512 bytes.
//  2. Decoding writes exactly `extent.length` bytes, whatever the payload says, or throws.
//  3. No byte leaves a decoder before the checksum of its page proved right, and LZ4 sees no
//     payload before its own did.

package import Base
internal import CLZ4

/// Why an extent could not be decoded.
package enum BlockError: Error, Hashable, Sendable {
    /// The payload does not have the checksum of its header.
    case storedChecksum
    /// A page of the content does not have the checksum of the header.
    case pageChecksum(page: Int)
    /// The payload is no LZ4 block of the announced content length.
    case damagedPayload
    /// Lengths in the header contradict each other.
    case invalidHeader
}

/// Where content belongs, and what its writer knew of the file.
package struct ExtentPlace: Hashable, Sendable {
    package var chunk: ChunkID
    /// Which block of the chunk, below `Limits.blocksPerChunk`.
    package var block: UInt16
    /// First byte within the block.
    package var start: UInt32
    package var fileEnd: UInt64
    package var modified: Timestamp

    /// All fields at once.
    package init(
        chunk: ChunkID, block: UInt16, start: UInt32, fileEnd: UInt64, modified: Timestamp
    ) {
        self.chunk = chunk
        self.block = block
        self.start = start
        self.fileEnd = fileEnd
        self.modified = modified
    }
}

/// Makes extents of content and content of extents.
package enum BlockCodec {
    /// Ranges shorter than this stay raw.
    package static let smallestCompressed = 512

    /// Makes an extent of 1 to 64 KiB of content that lie within one block; copies what it keeps.
    package static func encode(
        _ content: UnsafeRawBufferPointer, at place: ExtentPlace, probe: inout CompressionProbe
    ) -> Extent {
        if let packed = compress(content, probe: &probe) {
            return extent(content, at: place, codec: .lz4, payload: packed[...])
        }
        return extent(content, at: place, codec: .raw, payload: copy(content)[...])
    }

    /// The same for content in an array, whose memory a raw extent goes on sharing.
    package static func encode(
        _ content: [UInt8], at place: ExtentPlace, probe: inout CompressionProbe
    ) -> Extent {
        content.withUnsafeBytes { raw in
            if let packed = compress(raw, probe: &probe) {
                return extent(raw, at: place, codec: .lz4, payload: packed[...])
            }
            return extent(raw, at: place, codec: .raw, payload: content[...])
        }
    }

    /// A block that is stored as it is. The extent shares the memory of its content.
    static func encode(raw content: ArraySlice<UInt8>, as block: UInt16, of chunk: ChunkID)
        -> Extent
    {
        let place = ExtentPlace(chunk: chunk, block: block, start: 0, fileEnd: 0, modified: .zero)
        return content.withUnsafeBytes { extent($0, at: place, codec: .raw, payload: content) }
    }

    /// The extent of a verified payload whose page checksums are unknown.
    static func extent(
        _ payload: ArraySlice<UInt8>, _ codec: Codec, length: UInt32, at place: ExtentPlace
    ) throws(BlockError) -> Extent {
        var content = payload
        if codec == .lz4 {
            var bytes = [UInt8](repeating: 0, count: Int(length))
            let isWhole = bytes.withUnsafeMutableBytes { decompress(payload, into: $0) }
            content = isWhole ? bytes[...] : []
        }
        guard content.count == length else { throw .damagedPayload }
        return content.withUnsafeBytes { extent($0, at: place, codec: codec, payload: payload) }
    }

    /// Returns false unless the payload fills the destination exactly.
    private static func decompress(
        _ payload: ArraySlice<UInt8>, into destination: UnsafeMutableRawBufferPointer
    ) -> Bool {
        let decoded = payload.withUnsafeBytes { payload in
            LZ4_decompress_safe(
                payload.baseAddress?.assumingMemoryBound(to: CChar.self),
                destination.baseAddress?.assumingMemoryBound(to: CChar.self),
                Int32(payload.count), Int32(destination.count))
        }
        return Int(decoded) == destination.count
    }

    /// Writes the content of an extent to `destination`, which has exactly `extent.length` bytes;
    /// what was there is garbage after an error.
    package static func decode(
        _ extent: Extent, into destination: UnsafeMutableRawBufferPointer
    ) throws(BlockError) {
        precondition(destination.count == Int(extent.length), "destination of another length")
        guard extent.codec == .lz4 else {
            guard isSound(extent) else { throw .invalidHeader }
            guard extent.payload.count == destination.count else { throw .damagedPayload }
            extent.payload.withUnsafeBytes { destination.copyMemory(from: $0) }
            // Those of the pages cover every byte of the payload: one look is enough.
            do throws(BlockError) {
                try verifyPages(of: extent, content: UnsafeRawBufferPointer(destination))
            } catch {
                try verify(extent)
                throw error
            }
            return
        }
        try verify(extent)
        guard decompress(extent.payload, into: destination) else { throw .damagedPayload }
        try verifyPages(of: extent, content: UnsafeRawBufferPointer(destination))
    }

    /// The content of an extent.
    package static func decode(_ extent: Extent) throws(BlockError) -> [UInt8] {
        guard isSound(extent) else { throw .invalidHeader }
        var failure: BlockError?
        let content = [UInt8](unsafeUninitializedCapacity: Int(extent.length)) { buffer, count in
            let raw = UnsafeMutableRawBufferPointer(buffer)
            do throws(BlockError) {
                try decode(
                    extent,
                    into: UnsafeMutableRawBufferPointer(rebasing: raw[..<Int(extent.length)]))
                count = Int(extent.length)
            } catch {
                failure = error
                count = 0
            }
        }
        if let failure { throw failure }
        return content
    }

    /// Checks the lengths of the header and the checksum of the payload.
    package static func verify(_ extent: Extent) throws(BlockError) {
        guard isSound(extent) else { throw .invalidHeader }
        guard extent.payload.withUnsafeBytes({ Checksum(of: $0) }) == extent.stored else {
            throw .storedChecksum
        }
    }

    /// Whether the payload and the content match all their checksums.
    package static func isIntact(_ extent: Extent) -> Bool {
        guard (try? verify(extent)) != nil else { return false }
        return extent.codec == .raw ? hasIntactPages(extent) : (try? decode(extent)) != nil
    }

    /// Whether the payload of a raw extent matches its page checksums.
    package static func hasIntactPages(_ extent: Extent) -> Bool {
        extent.payload.withUnsafeBytes { (try? verifyPages(of: extent, content: $0)) != nil }
    }

    private static func isSound(_ extent: Extent) -> Bool {
        extent.length > 0 && extent.start < Limits.block
            && extent.length <= UInt32(Limits.block) - extent.start
            && extent.payload.count <= Limits.block
            && extent.pages.count
                == Extent.pageCount(start: extent.start, length: extent.length)
    }

    private static func verifyPages(
        of extent: Extent, content: UnsafeRawBufferPointer
    ) throws(BlockError) {
        var offset = 0
        for (index, sum) in extent.pages.enumerated() {
            let end = pageEnd(after: offset, start: Int(extent.start), count: content.count)
            let page = UnsafeRawBufferPointer(rebasing: content[offset..<end])
            guard Checksum(of: page).value == sum else { throw .pageChecksum(page: index) }
            offset = end
        }
    }

    /// Where, in content that starts at `start` of its block, the page of `offset` ends.
    private static func pageEnd(after offset: Int, start: Int, count: Int) -> Int {
        min(count, ((start + offset) / Limits.page + 1) * Limits.page - start)
    }

    /// An extent of content whose page checksums are known.
    static func encode(
        _ content: ArraySlice<UInt8>, at place: ExtentPlace, pages: [UInt32], compressed: Bool
    ) -> Extent {
        var probe = CompressionProbe()
        let packed =
            compressed ? content.withUnsafeBytes { compress($0, probe: &probe) } : nil
        let payload = packed.map { $0[...] } ?? content
        return Extent(
            chunk: place.chunk, block: place.block, start: place.start,
            length: UInt32(content.count), codec: packed == nil ? .raw : .lz4,
            stored: Checksum(of: payload), pages: pages, fileEnd: place.fileEnd,
            modified: place.modified, payload: payload)
    }

    private static func extent(
        _ content: UnsafeRawBufferPointer, at place: ExtentPlace, codec: Codec,
        payload: ArraySlice<UInt8>
    ) -> Extent {
        let length = UInt32(content.count)
        precondition(
            length > 0 && length <= UInt32(Limits.block) - place.start, "not within a block")
        var pages: [UInt32] = []
        pages.reserveCapacity(Extent.pageCount(start: place.start, length: length))
        var offset = 0
        var whole = Checksum(value: 0)
        while offset < content.count {
            let end = pageEnd(after: offset, start: Int(place.start), count: content.count)
            let page = UnsafeRawBufferPointer(rebasing: content[offset..<end])
            let sum = Checksum(of: page)
            pages.append(sum.value)
            if codec == .raw { whole = offset == 0 ? sum : whole.extended(by: page, checksum: sum) }
            offset = end
        }
        return Extent(
            chunk: place.chunk, block: place.block, start: place.start, length: length,
            codec: codec, stored: codec == .raw ? whole : Checksum(of: payload), pages: pages,
            fileEnd: place.fileEnd, modified: place.modified, payload: payload)
    }

    /// The content as an LZ4 block, or nil where that is not tried or saves too little.
    private static func compress(
        _ content: UnsafeRawBufferPointer, probe: inout CompressionProbe
    ) -> [UInt8]? {
        guard content.count >= smallestCompressed, probe.wantsAttempt() || hasZerosOnly(content)
        else { return nil }
        // LZ4 gives up by itself where the result does not fit in 7/8.
        let bound = content.count - content.count / 8
        let packed = withUnsafeTemporaryAllocation(byteCount: bound, alignment: 16) { scratch in
            let count = LZ4_compress_default(
                content.baseAddress?.assumingMemoryBound(to: CChar.self),
                scratch.baseAddress?.assumingMemoryBound(to: CChar.self),
                Int32(content.count), Int32(bound))
            return count > 0
                ? copy(UnsafeRawBufferPointer(rebasing: scratch[..<Int(count)])) : nil
        }
        probe.note(saved: packed != nil)
        return packed
    }

    /// They are what holes are made of, amid whatever else. Of 512 bytes or more.
    private static func hasZerosOnly(_ content: UnsafeRawBufferPointer) -> Bool {
        for offset in stride(from: 0, through: content.count - 8, by: 8) {
            if content.loadUnaligned(fromByteOffset: offset, as: UInt64.self) != 0 { return false }
        }
        return content.loadUnaligned(fromByteOffset: content.count - 8, as: UInt64.self) == 0
    }

    private static func copy(_ bytes: UnsafeRawBufferPointer) -> [UInt8] {
        [UInt8](unsafeUninitializedCapacity: bytes.count) { buffer, count in
            UnsafeMutableRawBufferPointer(buffer).copyMemory(from: bytes)
            count = bytes.count
        }
    }
}
