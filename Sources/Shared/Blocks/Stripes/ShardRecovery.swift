// Obtains some rows of one shard: from the shard itself, or by decoding them from k others. The
// caller sends the reads that `next` asks for, and passes their results back.
//
// Invariants:
//  1. Only the manifest declares a hole. A block that a shard lacks is a fault of that shard (E5).
//  2. Every payload that enters or leaves a decoding matches the manifest's checksum (E6).
//  3. Each read adds a block or a fault, so a recovery ends.

package import Base

/// Why a shard cannot supply a block, from the least to the most permanent cause.
package enum ShardFault: Error, Comparable, Sendable {
    /// Its disk does not answer.
    case unavailable
    /// The block is damaged or missing.
    case damaged
    /// An operator has accepted the loss.
    case givenUp
}

package struct ShardRead: Hashable, Sendable {
    package let position: Int
    package let rows: Range<Int>

    package init(position: Int, rows: Range<Int>) { (self.position, self.rows) = (position, rows) }
}

package struct ShardRecovery: Sendable {
    package enum Step: Equatable, Sendable {
        case read([ShardRead])
        /// The blocks of the rows that are no holes. They keep their row numbers.
        case done([Extent])
        case failed(ShardFault)
    }
    /// The blocks that one reply can hold if they are well compressed.
    private static let rowsPerRead = 16

    package private(set) var manifest: StripeManifest?
    private let layer: ChunkID
    private let stripe: Stripe
    private let target: ShardRead
    private let order: [Int]
    private var faults: [Int: ShardFault] = [:]
    package private(set) var blocks: ShardBlocks

    /// `order` lists the shards to use, the best first. Without rows, only the manifest is read.
    /// The `known` blocks of an earlier recovery are not read again.
    package init(
        _ target: ShardRead, of layer: ChunkID, _ stripe: Stripe, manifest: StripeManifest?,
        order: [Int], known: ShardBlocks? = nil
    ) {
        (self.target, self.layer, self.stripe) = (target, layer, stripe)
        (self.manifest, self.order) = (manifest, order)
        blocks = known ?? Array(repeating: [:], count: stripe.code.width)
    }

    package func next() -> Step {
        guard let manifest else {
            guard let position = order.first(where: { faults[$0] == nil }) else {
                return .failed(failure(needing: 1, besides: []))
            }
            let row = Int(StripeManifest.block)
            return .read([ShardRead(position: position, rows: row..<row + 1)])
        }
        let range = manifest.bytes(of: target.rows, in: target.position)
        if range.isEmpty { return assemble(manifest) { _, _ in nil } }
        // A stream that ends before the range contributes zeros, even if its disk is gone.
        let (data, end) = (0..<stripe.code.data, stripe.rows)
        var sources = data.filter { manifest.offset(of: end, in: $0) <= range.lowerBound }
        for position in order where faults[position] == nil && !sources.contains(position) {
            if sources.count == data.count { break }
            if position == target.position {
                return fetch(range, from: [position], manifest)
                    ?? assemble(manifest) { row, _ in blocks[position][row] }
            }
            sources.append(position)
        }
        guard sources.count == data.count else {
            return .failed(failure(needing: data.count, besides: sources))
        }
        return fetch(range, from: sources, manifest) ?? decode(from: sources, manifest)
    }

    /// Takes a reply that covers the first `count` rows of its read.
    package mutating func receive(_ pieces: [Piece], count: Int, for read: ShardRead) {
        guard count > 0 else { return fail(read.position, .damaged) }
        for row in read.rows.prefix(count) {
            guard let extent = pieces.last(where: { $0.extent.block == row })?.extent,
                accept(extent, row: row, of: read.position)
            else { return fail(read.position, .damaged) }
        }
    }

    package mutating func fail(_ position: Int, _ fault: ShardFault) {
        faults[position] = min(faults[position] ?? fault, fault)
    }

    private mutating func accept(_ extent: Extent, row: Int, of position: Int) -> Bool {
        guard row != StripeManifest.block else {
            manifest = StripeManifest(extent, of: layer, stripe, position: position)
            return manifest != nil
        }
        guard let entry = manifest?.entry(row, in: position), entry == .init(extent),
            entry.matches(extent.payload)
        else { return false }
        blocks[position][row] = extent
        return true
    }

    /// The mildest fault whose end would make the blocks readable.
    private func failure(needing count: Int, besides sources: [Int]) -> ShardFault {
        let others = order.filter { !sources.contains($0) }.compactMap { faults[$0] }.sorted()
        let byDecoding = others.dropFirst(count - sources.count - 1).first
        return [byDecoding, faults[target.position]].compactMap(\.self).min() ?? .unavailable
    }

    /// The reads of the blocks that are still missing; nil if there are none.
    private func fetch(_ range: Range<Int>, from sources: [Int], _ manifest: StripeManifest)
        -> Step?
    {
        var reads: [ShardRead] = []
        for position in sources {
            for row in manifest.rows(covering: range, in: position)
            where blocks[position][row] == nil {
                var first = row
                if let last = reads.last, last.position == position, last.rows.upperBound == row,
                    last.rows.count < Self.rowsPerRead,
                    manifest.bytes(of: last.rows.lowerBound..<row + 1, in: position).count
                        <= Limits.frameData
                {
                    first = reads.removeLast().rows.lowerBound
                }
                reads.append(ShardRead(position: position, rows: first..<row + 1))
            }
        }
        return reads.isEmpty ? nil : .read(reads)
    }

    private func decode(from sources: [Int], _ manifest: StripeManifest) -> Step {
        let decoder = ReedSolomon(stripe.code, computing: [target.position], from: sources)
        return assemble(manifest) { row, entry in
            let range = manifest.bytes(of: row..<row + 1, in: target.position)
            let payload = decoder.compute(sources.map { manifest.stream(range, of: $0, blocks) })[0]
            guard entry.matches(payload) else { return nil }
            return try? BlockCodec.extent(
                payload, entry.codec, length: entry.length, at: place(of: row, entry))
        }
    }

    private func place(of row: Int, _ entry: StripeManifest.Entry) -> ExtentPlace {
        ExtentPlace(
            chunk: stripe.shard(target.position).chunk, block: UInt16(row), start: entry.start,
            fileEnd: 0, modified: .zero)
    }

    private func assemble(
        _ manifest: StripeManifest, _ block: (_ row: Int, StripeManifest.Entry) -> Extent?
    ) -> Step {
        var extents: [Extent] = []
        for row in target.rows {
            guard let entry = manifest.entry(row, in: target.position) else { continue }
            let found =
                entry.codec != .lost
                ? block(row, entry)
                : Extent(
                    lost: stripe.shard(target.position).chunk, block: UInt16(row),
                    start: entry.start, length: entry.length)
            guard let found else { return .failed(.damaged) }
            extents.append(found)
        }
        return .done(extents)
    }
}
