// Reed-Solomon codes, manifests, and the recovery of shards from every pattern of losses.

import Base
import Blocks
import Testing

private func subsets(of items: Range<Int>, size: Int) -> [[Int]] {
    guard size > 0 else { return [[]] }
    return items.flatMap { first in
        subsets(of: first + 1..<items.upperBound, size: size - 1).map { [first] + $0 }
    }
}

/// A layer, and the stored blocks of its shards.
private struct CodedLayer {
    let id = ChunkID(inode: .root, index: 0, version: 0)
    let stripe: Stripe
    let manifest: StripeManifest
    var shards: [[Int: Extent]]

    init(_ code: ErasureCode, _ blocks: [Extent?]) throws {
        stripe = Stripe(
            StripeID(rawValue: 7), code: code, length: UInt32(blocks.count * Limits.block),
            columns: (1...code.width).map { SetID(rawValue: UInt64($0)) })
        var encoder = StripeEncoder(id, stripe)
        shards = Array(repeating: [:], count: code.width)
        while case let wanted = encoder.wantedBlocks, !wanted.isEmpty {
            let new = try encoder.add(wanted.map { $0 < blocks.count ? blocks[$0] : nil })
            for (position, extents) in new.enumerated() {
                for extent in extents { shards[position][Int(extent.block)] = extent }
            }
        }
        manifest = encoder.manifest
        for position in shards.indices {
            shards[position][Int(StripeManifest.block)] = manifest.extent(
                for: position, in: stripe.shard(position).chunk)
        }
    }

    func recover(_ rows: Range<Int>, of position: Int, order: [Int], down: [Int] = [])
        -> ShardRecovery.Step
    {
        recovery(rows, of: position, order: order, down: down).next()
    }

    func recovery(_ rows: Range<Int>, of position: Int, order: [Int], down: [Int]) -> ShardRecovery
    {
        var recovery = ShardRecovery(
            ShardRead(position: position, rows: rows), of: id, stripe, manifest: nil, order: order)
        while case .read(let reads) = recovery.next() {
            for read in reads where down.contains(read.position) {
                recovery.fail(read.position, .unavailable)
            }
            for read in reads where !down.contains(read.position) {
                let pieces = read.rows.compactMap { shards[read.position][$0] }
                    .map { Piece(extent: $0, visible: $0.length) }
                recovery.receive(pieces, count: read.rows.count, for: read)
            }
        }
        return recovery
    }

    func stored(_ rows: Range<Int>, of position: Int) -> ShardRecovery.Step {
        .done(rows.compactMap { shards[position][$0] })
    }
}

@Suite struct StripeTests {
    private let usual = ErasureCode(data: 4, parity: 2)!

    private func fullBlocks(_ count: Int) -> [Extent?] {
        var random = SeededRandom(seed: 1)
        return (0..<count).map { block in
            extent(
                (0..<Limits.block).map { _ in UInt8(truncatingIfNeeded: random.next()) },
                block: UInt16(block))
        }
    }

    @Test("Every code decodes every pattern of up to m losses")
    func patterns() {
        var random = SeededRandom(seed: 1)
        for code in ErasureCode.all {
            let data = (0..<code.data).map { _ in
                ArraySlice((0..<97).map { _ in UInt8(truncatingIfNeeded: random.next()) })
            }
            let shards = data + ReedSolomon(code).compute(data)
            let patterns = (1...code.parity).flatMap { subsets(of: 0..<code.width, size: $0) }
            let failed = patterns.filter { lost in
                let left = shards.indices.filter { !lost.contains($0) }.shuffled(using: &random)
                let sources = Array(left.prefix(code.data))
                let decoder = ReedSolomon(code, computing: lost, from: sources)
                return decoder.compute(sources.map { shards[$0] }) != lost.map { shards[$0] }
            }
            #expect(failed.isEmpty, "\(code)")
        }
    }

    /// The first and last 8 bytes of each parity shard. They were computed with the field
    /// arithmetic of the Python package reedsolo 1.7.0, for the polynomial 0x11d.
    @Test(
        "Parity equals that of an independent implementation",
        arguments: [
            ("2+1", ["651c61f53114ee065dedae1caa7efa9f"]),
            ("4+2", ["56d0d4acdf38f610c0b38ec5539f070b", "48a4ce98f4b054a00f28eccda11a5032"]),
            (
                "5+3",
                [
                    "352c6f5009f0c5509e2891c50052adf2", "667c416d04cbe5652cc555c20bf53753",
                    "0b34e78eaf65ee08ec8e89f045a12d4a",
                ]
            ),
            (
                "12+4",
                [
                    "6ace8af0875e40fd30144717e7deaa70", "76f325dfdca4734949fbf5844eab5fd0",
                    "6bb41f5af8d299c24d73456e1a77d6ff", "3c89df75e109bebd80e4480909f6958a",
                ]
            ),
        ])
    func vectors(_ name: String, _ expected: [String]) throws {
        let code = try #require(ErasureCode(name))
        let data = (0..<code.data).map { (shard: Int) in
            (0..<70).map { (byte: Int) -> UInt8 in
                let square: Int = 7 * byte * byte
                return UInt8(truncatingIfNeeded: (31 + byte) * shard + square + 1)
            }
        }
        let parity = ReedSolomon(code).compute(data.map { $0[...] })
        #expect(parity.map { Array($0.prefix(8) + $0.suffix(8)).hexadecimal } == expected)
    }

    @Test("The manifest and the identifiers of shards keep their bytes")
    func manifestVector() throws {
        let code = try #require(ErasureCode("2+1"))
        let layer = try CodedLayer(code, [extent([1, 2, 3], start: 5), nil])
        let stored = try #require(layer.shards[2][1_023])
        let head = "4d5354520101000000000000000000000000000000070000000000000021020100"
        let entries = "0105000200030000001ef230f100010000020003000000c083e4cd"
        #expect(Array(stored.payload).hexadecimal == head + entries)
        #expect(
            stored.chunk == ChunkID(inode: InodeID(rawValue: 1 << 39 | 3), index: 0, version: 7))
        #expect(StripeManifest(stored, of: layer.id, layer.stripe, position: 2) == layer.manifest)
        #expect(StripeManifest(stored, of: layer.id, layer.stripe, position: 1) == nil)
    }

    @Test("Each shard of a sparse, short, compressed or partly lost layer is rebuilt exactly")
    func rebuilds() throws {
        var random = SeededRandom(seed: 2)
        for count in [1, 2, 3, 4, 5, 16, 17, 25, 66, 131] {
            let code = count > 25 ? ErasureCode.all[1] : ErasureCode.all[random.below(44)]
            let blocks = (0..<count).map { block -> Extent? in
                let start = random.chance(1, of: 4) ? random.below(Limits.block) : 0
                let length =
                    Limits.block - start
                    - (random.chance(1, of: 4) ? random.below(Limits.block - start) : 0)
                switch random.below(8) {
                case 0, 1: return nil
                case 2:
                    return Extent(
                        lost: ChunkID(inode: .root, index: 0, version: 0), block: UInt16(block),
                        start: 0, length: UInt32(length))
                default: return extent(content(length, &random), start: start, block: UInt16(block))
                }
            }
            let layer = try CodedLayer(code, blocks)
            #expect(
                blocks.map { $0 != nil } == layer.manifest.blockMap.prefix(count).map { $0 > 0 })
            for (block, extent) in blocks.enumerated() {
                let (position, row) = layer.stripe.place(of: block)
                #expect(layer.shards[position][row]?.payload == extent?.payload)
            }
            for position in 0..<code.width {
                let order = (0..<code.width).shuffled(using: &random)
                let down = [position] + order.filter { $0 != position }.prefix(code.parity - 1)
                let row = random.below(layer.stripe.rows)
                for rows in [0..<layer.stripe.rows, row..<row + 1] {
                    let isEqual =
                        layer.recover(rows, of: position, order: order, down: down)
                        == layer.stored(rows, of: position)
                    #expect(isEqual, "\(code), \(count) blocks, shard \(position), rows \(rows)")
                }
            }
        }
    }

    @Test("A missing or damaged block is decoded or refused, and is never a hole (E5, E6)")
    func faults() throws {
        let intact = try CodedLayer(usual, fullBlocks(8))
        let (order, wanted) = (Array(0..<6), intact.stored(1..<2, of: 0))
        var layer = intact
        layer.shards[0][1] = nil
        // This block is intact in itself, but belongs elsewhere.
        layer.shards[1][1] = intact.shards[2][1]
        var isDecoded = layer.recover(1..<2, of: 0, order: order) == wanted
        #expect(isDecoded)
        layer.shards[1] = intact.shards[1]
        layer.shards[4][1]?.payload = intact.shards[4][0]!.payload
        isDecoded = layer.recover(1..<2, of: 0, order: order) == wanted
        #expect(isDecoded)
        #expect(layer.recover(1..<2, of: 0, order: order, down: [5]) == .failed(.unavailable))
        layer.shards[5] = [:]
        #expect(layer.recover(1..<2, of: 0, order: order) == .failed(.damaged))
        isDecoded =
            layer.recover(0..<2, of: 3, order: [3, 0, 1, 2, 4, 5]) == intact.stored(0..<2, of: 3)
        #expect(isDecoded)
        layer.shards = layer.shards.map { _ in [:] }
        #expect(layer.recover(0..<1, of: 0, order: order) == .failed(.damaged))
    }

    @Test("A block is lost if it is given up, or if neither its shard nor k others have its row")
    func lostBlocks() throws {
        var blocks = fullBlocks(8)
        let full = try CodedLayer(usual, blocks).manifest
        #expect(full.lostBlocks { position, _ in ![0, 4].contains(position) }.isEmpty)
        #expect(full.lostBlocks { position, _ in ![0, 1, 4].contains(position) } == [0, 1, 2, 3])
        #expect(
            full.lostBlocks { position, row in row == 0 || ![0, 2, 5].contains(position) } == [
                1, 5,
            ])
        // A hole needs no disk, so it always counts as a source.
        let short = try CodedLayer(usual, fullBlocks(1)).manifest
        #expect(short.lostBlocks { position, _ in position == 5 }.isEmpty)
        #expect(short.lostBlocks { _, _ in false } == [0])
        blocks[3] = Extent(
            lost: ChunkID(inode: .root, index: 0, version: 0), block: 3, start: 0,
            length: UInt32(Limits.block))
        #expect(try CodedLayer(usual, blocks).manifest.lostBlocks { _, _ in true } == [3])
    }

    @Test("The sources of one lost shard yield a second one without further reads")
    func sharedSources() throws {
        let (layer, order) = (try CodedLayer(usual, fullBlocks(8)), [1, 2, 3, 5])
        let first = layer.recovery(0..<2, of: 0, order: order, down: [])
        let second = ShardRecovery(
            ShardRead(position: 4, rows: 0..<2), of: layer.id, layer.stripe,
            manifest: first.manifest, order: order, known: first.blocks)
        let isDecoded = second.next() == layer.stored(0..<2, of: 4)
        #expect(isDecoded)
    }

    @Test("The check of new parity notices a wrong byte in each parity shard (E10)")
    func wrongParity() throws {
        for code in [usual, try #require(ErasureCode("2+4"))] {
            let layer = try CodedLayer(code, [nil])
            let encoder = StripeEncoder(layer.id, layer.stripe)
            let data = (0..<code.data).map { ArraySlice(repeating: UInt8($0), count: 100) }
            let parity = ReedSolomon(code).compute(data)
            #expect(encoder.decodes(data, from: parity))
            for position in parity.indices {
                var wrong = parity
                wrong[position][99] ^= 1
                #expect(!encoder.decodes(data, from: wrong))
            }
        }
    }
}
