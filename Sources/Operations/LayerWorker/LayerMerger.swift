// Carries out one job of the layer worker: copies inherited blocks upwards, and has the masters
// bypass the layers that they came from (V6). No step changes the content of any file.
//
// Invariants:
//  1. Block maps are read from the oldest layer to the newest. Blocks only move upwards, so no
//     block is missed when another worker merges and deletes a layer in between.
//  2. A bypass follows the replies to all its fills, and announces a record number that covers them
//     and the blocks that the target had before.
//  3. A damaged block fails the job. Only a block that an operator has given up is copied as lost.
//  4. An empty layer may have been deleted with its whole chain, which a reader may still use. The
//     masters then confirm the target before any fill. An empty target is filled only while its set
//     would remember a later deletion. An empty lower layer may have become a stripe, so the
//     masters confirm it too.
//  5. A stripe never changes. A merge into one is a new encoding, and a later job bypasses (E20).

import Base
import Blocks
import ClientData
import ClientMetadata
import ClientSessions

struct LayerMerger: Sendable {
    /// The blocks that are read before they are written: 4 MiB.
    private static let batch = 64

    private let encoder: LayerEncoder

    init(_ encoder: LayerEncoder) { self.encoder = encoder }

    private var metadata: MetadataClient { encoder.metadata }
    private var data: DataPath { encoder.data }
    private var deadline: Deadline { Deadline(LayerWorker.stepTimeout, encoder.cancellation) }

    /// Errors: io (a layer is damaged or lost), noSpace, interrupted, timedOut.
    func merge(_ layers: [ChunkLayer], next: ChunkID?) throws(FileError) -> JobResult {
        do throws(FileError) {
            return try merge(layers, next: next, isComplete: false)
        } catch {
            guard error == .noSpace else { throw error }
            // Unlike flattening, a merge always frees at least as much as it copies.
            return try merge(layers, next: next, isComplete: false, usesReserve: true)
        }
    }

    /// Errors as `merge`.
    func flatten(_ inode: InodeID, index: UInt32) throws(FileError) -> JobResult {
        guard let chain = try writableChain(of: inode, index: index) else { return .outdated }
        return try merge(chain.layers, next: nil, isComplete: true)
    }

    /// Thaws a file and gives its chunk a top layer. Returns nil if nothing is left to flatten.
    private func writableChain(of inode: InodeID, index: UInt32) throws(FileError) -> ChunkChain? {
        do throws(FileError) {
            try metadata.change(.volume(.thaw(inode)), deadline)
            var chain = try data.layers.chain(of: inode, index: index, deadline)
            if chain.top == nil, !chain.frozen.isEmpty {
                try metadata.change(.allocate(inode, first: index, sets: [.none]), deadline)
                chain = try data.layers.chain(of: inode, index: index, deadline)
            }
            return chain.top == nil || chain.frozen.isEmpty ? nil : chain
        } catch {
            guard error == .stale || error == .notFound else { throw error }
            return nil
        }
    }

    private func merge(
        _ layers: [ChunkLayer], next: ChunkID?, isComplete: Bool, usesReserve: Bool = false
    ) throws(FileError) -> JobResult {
        guard layers.count > 1 else { return .declined }
        guard let maps = try blockMaps(of: layers) else { return .outdated }
        let plans = MergePlan.steps(layers, maps: maps.map(\.stored), isComplete: isComplete)
        for plan in plans {
            let (target, end) = (layers[plan.target], plan.skipped.upperBound)
            let map = maps[plan.target]
            if maps[plan.target..<end].contains(where: \.isEmpty), !plan.copies.isEmpty {
                let following = layers[plan.target + 1].chunk
                guard try bypass([], from: target, next: following, .none) else { return .outdated }
            }
            guard target.stripe == nil || plan.copies.isEmpty else {
                let inherited = plan.copies.map { (Int($0.block), layers[$0.source]) }
                return try encoder.encode(
                    target.chunk, inheriting: Dictionary(uniqueKeysWithValues: inherited))
            }
            let claim = usesReserve ? ReserveClaim(target: target, layers: data.layers) : nil
            try claim?.acquire(plan.copiedBytes(maps: maps.map(\.stored)), deadline)
            // A release fails only if the worker stops. The claim then expires.
            defer { try? claim?.release(deadline) }
            guard let number = try copy(plan, layers, onto: map),
                try bypass(
                    layers[plan.skipped], from: target,
                    next: end < layers.count ? layers[end].chunk : next, number)
            else { return .outdated }
        }
        return plans.isEmpty ? .declined : .done
    }

    /// Returns false if the chain has changed. Skipping nothing only confirms the chain.
    private func bypass(
        _ skipped: ArraySlice<ChunkLayer>, from target: ChunkLayer, next: ChunkID?,
        _ number: RecordNumber
    ) throws(FileError) -> Bool {
        var bypass = LayerBypass(
            target: target.chunk, skipped: skipped.map(\.chunk), next: next,
            number: SetNumber(set: target.set, number: number))
        bypass.stripe = StripeID.sum(skipped.compactMap(\.stripe?.id))
        return try metadata.change(.volume(.bypass(bypass)), deadline) == .done
    }

    private func blockMaps(of layers: [ChunkLayer]) throws(FileError) -> [BlockMap]? {
        var maps = [BlockMap?](repeating: nil, count: layers.count)
        for position in layers.indices.reversed() {
            guard let map = try data.layers.blockMaps(of: [layers[position]], deadline)?[0] else {
                return nil
            }
            // The blocks of a lower layer must not pass one whose replicas have made way for a
            // stripe.
            if map.isEmpty, position > 0, position < layers.count - 1,
                try !data.layers.stripes.isInUse(layers[position], deadline)
            {
                return nil
            }
            maps[position] = map
        }
        return maps.compactMap(\.self)
    }

    /// Returns the record number to announce, or nil if the job is outdated.
    private func copy(_ plan: MergePlan, _ layers: [ChunkLayer], onto map: BlockMap)
        throws(FileError) -> RecordNumber?
    {
        let target = layers[plan.target]
        var number = map.number
        let aliveBefore = map.isEmpty ? map.number.next : .none
        var probe = CompressionProbe()
        // In the order of blocks, so that later reads are sequential on the disk.
        let copies = plan.copies.sorted { $0.block < $1.block }
        var rest = copies[...]
        while !rest.isEmpty {
            // The first fill of an empty target must be quick, because a busy set soon forgets.
            let count = map.isEmpty && rest.count == copies.count ? 1 : Self.batch
            defer { rest = rest.dropFirst(count) }
            let places = rest.prefix(count).map { (layers[$0.source], $0.block) }
            guard let blocks = try data.layers.read(places, deadline) else { return nil }
            var extents: [Extent] = []
            for ((source, block), found) in zip(places, blocks) {
                switch found {
                case .absent: return nil
                case .content(let bytes):
                    extents.append(
                        Layers.extent(bytes, block: block, for: target.chunk, probe: &probe))
                case .damaged:
                    var lost = try data.layers.loss(of: block, in: source, deadline)
                    lost.chunk = target.chunk
                    extents.append(lost)
                }
            }
            let session = try metadata.masters.session(deadline)
            let filled = try data.layers.fill(
                extents, into: target, needsChunk: true, aliveBefore: aliveBefore, session: session,
                deadline)
            guard let filled else { return nil }
            number = max(number, filled)
        }
        return number
    }
}
