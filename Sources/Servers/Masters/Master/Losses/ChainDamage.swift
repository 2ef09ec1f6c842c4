// Determines which bytes of one chunk of a file cannot be read, as a client's read would (L6).
//
// The same code runs twice. The first run only collects its questions, and the second one has the
// answers of the chunk servers.
import Base
import Blocks
import FileTree
import MasterState
import Supervisor
import Wire

struct ChainDamage {
    private struct Blocks {
        var stored = BlockSet()
        var unreadable = BlockSet()
        var kind = LostRange.Kind.lost
    }

    /// The shards that are asked for the manifest. The second one is a spare.
    private static let manifestSources = 2

    let evidence: LossEvidence
    let cluster: LiveCluster
    let context: MasterContext
    let prober: Prober
    /// The questions that have no answer.
    private(set) var open: [Prober.Question] = []
    /// The stripes with rows that are given up. The blocks beside those have no parity (E22).
    private(set) var weakened: [ChunkID] = []

    init(
        _ evidence: LossEvidence, _ cluster: LiveCluster, _ context: MasterContext, _ prober: Prober
    ) {
        (self.evidence, self.cluster, self.context, self.prober) = (
            evidence, cluster, context, prober
        )
    }

    /// Whether some of a layer may be unreadable.
    static func mayAffect(_ layer: ChunkLayer, _ evidence: LossEvidence, _ state: MasterState)
        -> Bool
    {
        guard let stripe = layer.stripe else {
            return evidence.marred.contains(layer.set) || failure(of: layer.place, state) != nil
        }
        return evidence.undecodable.contains(layer.set)
            || stripe.columns.contains(where: evidence.marred.contains)
            || state.doubts.hasFailedChunks
                && layer.parts.contains { failure(of: $0.place, state) != nil }
    }

    /// The fault of a whole chunk that the log knows of.
    private static func failure(of place: LayoutChunk, _ state: MasterState) -> LostRange.Kind? {
        if state.cluster.losses > 0, state.cluster.set(place.set)?.configuration.isLost == true {
            return .lost
        }
        return state.doubts.failure(of: place).map { $0 == .lost ? .lost : .doubtful }
    }

    /// `chain` has the layers of one chunk, newest first.
    mutating func ranges(of file: InodeID, _ chain: [ChunkLayer]) -> [LostRange] {
        let start = UInt64(chain[0].chunk.index) * UInt64(Limits.chunk)
        // A reader needs the block map of every layer, so such a fault fails the whole chunk.
        let failed = chain.compactMap { layer in
            Self.failure(of: layer.place, context.metadata).map { (set: layer.set, kind: $0) }
        }
        if let (set, kind) = failed.first(where: { $0.kind == .lost }) ?? failed.first {
            return [
                LostRange(of: file, in: set, offset: start, length: chain[0].bounds.length, kind)
            ]
        }
        var (hidden, found) = (BlockSet(), [LostRange]())
        for layer in chain {
            let own = layer.stripe.map { blocks(of: layer, $0) } ?? replicatedBlocks(of: layer)
            for block in own.unreadable.blocks
            where !hidden.contains(UInt16(block)) && layer.visibleBytes(of: block) > 0 {
                let offset = start + UInt64(block * Limits.block)
                let length = UInt32(chain[0].visibleBytes(of: block))
                if let last = found.last, last.set == layer.set, last.end == offset {
                    found[found.count - 1].length += length
                } else {
                    found.append(
                        LostRange(of: file, in: layer.set, offset: offset, length: length, own.kind)
                    )
                }
            }
            for block in own.stored.blocks + own.unreadable.blocks { hidden.insert(UInt16(block)) }
        }
        return found.sorted { $0.offset < $1.offset }
    }

    private mutating func ask(_ disk: DiskID, _ place: LayoutChunk, _ detail: ChunkProbe.Detail)
        -> ChunkFacts?
    {
        let question = Prober.Question(probe: ChunkProbe(place, detail), disk: disk)
        if prober[question] == nil { open.append(question) }
        return prober[question]
    }

    /// A block is lost if no running member can read it.
    private mutating func replicatedBlocks(of layer: ChunkLayer) -> Blocks {
        let isMarred = evidence.marred.contains(layer.set)
        let disks = cluster.probedDisks(of: layer.set, context).prefix(isMarred ? .max : 1)
        let answers = disks.compactMap { ask($0, layer.place, .blocks) }
        guard let first = answers.first else { return Blocks() }
        let lost = first.unreadable.blocks.filter { block in
            isMarred && answers.allSatisfy { $0.unreadable.contains(UInt16(block)) }
        }
        return Blocks(stored: first.stored, unreadable: BlockSet(lost))
    }

    private mutating func blocks(of layer: ChunkLayer, _ stripe: Stripe) -> Blocks {
        let shards = layer.parts.map(\.place)
        let present = shards.indices.filter {
            Self.failure(of: shards[$0], context.metadata) == nil
        }
        let disks = shards.map { cluster.probedDisks(of: $0.set, context).first }
        let running = present.filter { disks[$0] != nil }
        // An outage can affect millions of stripes, so their manifests are not read.
        if running.count < stripe.code.data, present.count >= stripe.code.data {
            let blocks = (0..<Limits.blocksPerChunk).filter {
                let position = stripe.place(of: $0).position
                return position < stripe.code.data && !running.contains(position)
            }
            return Blocks(unreadable: BlockSet(blocks), kind: .unavailable)
        }
        var (facts, manifest) = ([Int: ChunkFacts](), StripeManifest?.none)
        for position in running {
            let isSource = running.suffix(Self.manifestSources).contains(position)
            facts[position] = disks[position].flatMap {
                ask($0, shards[position], isSource ? .manifest : .blocks)
            }
            manifest =
                manifest
                ?? StripeManifest(
                    facts[position]?.manifest ?? [], of: layer.chunk, stripe, position: position)
        }
        func isReadable(_ position: Int, _ row: Int) -> Bool {
            facts[position].map {
                $0.stored.contains(UInt16(row)) && !$0.unreadable.contains(UInt16(row))
            }
                ?? false
        }
        guard let manifest else { return blocks(without: stripe, isReadable) }
        let isWeakened = running.contains {
            evidence.marred.contains(shards[$0].set)
                && manifest.dependsOnAny(facts[$0]?.unreadable.blocks ?? [], in: $0)
        }
        if isWeakened, !evidence.undecodable.contains(layer.set) { weakened.append(layer.chunk) }
        let map = manifest.blockMap
        return Blocks(
            stored: BlockSet(map.indices.filter { map[$0] > 0 }),
            unreadable: BlockSet(
                manifest.lostBlocks(isReadable: isReadable).filter { $0 < map.count }))
    }

    /// Without a manifest, each block counts as lost that its row does not yield.
    private func blocks(without stripe: Stripe, _ isReadable: (Int, Int) -> Bool) -> Blocks {
        let lost = (0..<min(Limits.blocksPerChunk, stripe.rows * stripe.code.data)).filter {
            block in
            let (position, row) = stripe.place(of: block)
            return !isReadable(position, row)
                && stripe.columns.indices.count { isReadable($0, row) } < stripe.code.data
        }
        return Blocks(unreadable: BlockSet(lost))
    }
}
