// Turns the blocks of a layer into the blocks of its shards, a window at a time.
//
// Invariant: parity leaves the encoder only after its data was decoded from it again (E10).

package import Base

package struct StripeEncoder: Sendable {
    /// The parity does not yield its data again, so the processor or the memory is faulty.
    package struct WrongParity: Error {}

    /// The rows that a data shard reads at a time.
    package static let window = 32

    package private(set) var manifest: StripeManifest
    private let stripe: Stripe
    private let arithmetic: ReedSolomon
    /// The bytes of each data shard's stream that no parity covers yet.
    private var streams: [[UInt8]]

    package init(_ layer: ChunkID, _ stripe: Stripe) {
        (manifest, self.stripe) = (StripeManifest(of: layer, stripe), stripe)
        arithmetic = ReedSolomon(stripe.code)
        streams = Array(repeating: [], count: stripe.code.data)
    }

    private func isComplete(_ position: Int) -> Bool {
        manifest.entries[position].count == stripe.rows
    }

    /// The blocks of the layer that `add` needs next, in this order. Empty at the end.
    package var wantedBlocks: [Int] {
        streams.indices.filter { streams[$0].count < Self.window * Limits.block }.flatMap {
            position in
            (manifest.entries[position].count..<stripe.rows).prefix(Self.window).map {
                position * stripe.rows + $0
            }
        }
    }

    /// Takes one verified extent for each of `wantedBlocks`, or nil for a hole. Returns the new
    /// blocks of each shard.
    package mutating func add(_ blocks: [Extent?]) throws(WrongParity) -> [[Extent]] {
        var shards = [[Extent]](repeating: [], count: stripe.code.width)
        for (block, found) in zip(wantedBlocks, blocks) {
            let (position, row) = stripe.place(of: block)
            manifest.append(found.map(StripeManifest.Entry.init), to: position)
            guard var extent = found else { continue }
            (extent.chunk, extent.block) = (stripe.shard(position).chunk, UInt16(row))
            (extent.fileEnd, extent.modified) = (0, .zero)
            shards[position].append(extent)
            streams[position].reserveCapacity(Self.window * Limits.block)
            streams[position] += extent.payload
        }
        try addParity(to: &shards)
        return shards
    }

    private mutating func addParity(to shards: inout [[Extent]]) throws(WrongParity) {
        let shortest = streams.indices.filter { !isComplete($0) }.map { streams[$0].count }.min()
        let length = shortest.map { $0 - $0 % Limits.block } ?? streams.map(\.count).max() ?? 0
        let data = streams.indices.map { take(length, of: $0) }
        let positions = Array(stripe.code.data..<stripe.code.width)
        let parity = arithmetic.compute(positions, from: Array(data.indices), data)
        for (position, bytes) in zip(positions, parity) {
            for start in stride(from: 0, to: length, by: Limits.block) {
                let extent = BlockCodec.encode(
                    raw: bytes[start...].prefix(Limits.block),
                    as: UInt16(manifest.entries[position].count), of: stripe.shard(position).chunk)
                manifest.append(StripeManifest.Entry(extent), to: position)
                shards[position].append(extent)
            }
        }
        // This follows the checksums, so that those cover every later change of the bytes.
        guard decodes(data, from: parity) else { throw WrongParity() }
    }

    /// Removes the first bytes of a stream, and pads them with zeros.
    private mutating func take(_ length: Int, of position: Int) -> [UInt8] {
        let rest = Array(streams[position].dropFirst(length))
        var bytes = exchange(&streams[position], with: rest)
        bytes.removeLast(rest.count)
        bytes += repeatElement(0, count: length - bytes.count)
        return bytes
    }

    /// Replaces data shards with every parity shard in turn, up to k at a time.
    package func decodes(_ data: [[UInt8]], from parity: [[UInt8]]) -> Bool {
        stride(from: 0, to: parity.count, by: data.count).allSatisfy { first in
            let used = parity.indices[first...].prefix(data.count)
            let (erased, kept) = (0..<used.count, used.count..<data.count)
            let sources = used.map { data.count + $0 } + kept
            let decoded = arithmetic.compute(
                Array(erased), from: sources, Array(parity[used] + data[kept]))
            return decoded.elementsEqual(data[erased], by: Self.areEqual)
        }
    }

    /// The checksum is several times faster than a comparison of the elements.
    private static func areEqual(_ left: [UInt8], _ right: [UInt8]) -> Bool {
        left.count == right.count && Checksum(of: left) == Checksum(of: right)
    }
}
