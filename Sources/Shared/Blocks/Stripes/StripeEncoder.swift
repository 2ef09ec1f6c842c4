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
    /// Each of these decodes the first data shards from up to k parity shards, and from the rest.
    private let checks: [(parity: Range<Int>, decoder: ReedSolomon)]
    /// The blocks of the data shards that parity does not cover completely yet.
    private var pending: ShardBlocks

    package init(_ layer: ChunkID, _ stripe: Stripe) {
        let code = stripe.code
        (manifest, self.stripe) = (StripeManifest(of: layer, stripe), stripe)
        (arithmetic, pending) = (ReedSolomon(code), Array(repeating: [:], count: code.data))
        checks = stride(from: 0, to: code.parity, by: code.data).map { first in
            let used = (first..<code.parity).prefix(code.data)
            let sources = used.map { code.data + $0 } + Array(used.count..<code.data)
            return (used, ReedSolomon(code, computing: Array(0..<used.count), from: sources))
        }
    }

    private func length(of position: Int) -> Int { manifest.offset(of: stripe.rows, in: position) }
    /// The number of bytes of each stream that parity covers.
    private var covered: Int { length(of: stripe.code.data) }

    private func isComplete(_ position: Int) -> Bool {
        manifest.entries[position].count == stripe.rows
    }

    /// The blocks of the layer that `add` needs next, in this order. Empty at the end.
    package var wantedBlocks: [Int] {
        pending.indices.filter { length(of: $0) - covered < Self.window * Limits.block }.flatMap {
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
            pending[position][row] = extent
        }
        try addParity(to: &shards)
        return shards
    }

    private mutating func addParity(to shards: inout [[Extent]]) throws(WrongParity) {
        let shortest = pending.indices.filter { !isComplete($0) }.map(length).min()
        let end = shortest.map { $0 - $0 % Limits.block } ?? pending.indices.map(length).max() ?? 0
        for start in stride(from: covered, to: end, by: Limits.block) {
            let range = (start..<end).prefix(Limits.block)
            let data = pending.indices.map { manifest.stream(range, of: $0, pending) }
            let parity = arithmetic.compute(data)
            for (position, bytes) in zip(data.count..., parity) {
                let extent = BlockCodec.encode(
                    raw: bytes, as: UInt16(start / Limits.block), of: stripe.shard(position).chunk)
                manifest.append(StripeManifest.Entry(extent), to: position)
                shards[position].append(extent)
            }
            // This follows the checksums, so that those cover every later change of the bytes.
            guard decodes(data, from: parity) else { throw WrongParity() }
        }
        pending = pending.enumerated().map { position, blocks in
            blocks.filter { manifest.offset(of: $0.key + 1, in: position) > end }
        }
    }

    /// Whether every parity shard yields the data again.
    package func decodes(_ data: [ArraySlice<UInt8>], from parity: [ArraySlice<UInt8>]) -> Bool {
        checks.allSatisfy { used, decoder in
            decoder.compute(Array(parity[used]) + data[used.count...])
                .elementsEqual(data[..<used.count], by: Self.areEqual)
        }
    }

    /// The checksum is several times faster than a comparison of the elements.
    private static func areEqual(_ left: ArraySlice<UInt8>, _ right: ArraySlice<UInt8>) -> Bool {
        left.count == right.count && Checksum(of: left) == Checksum(of: right)
    }
}
