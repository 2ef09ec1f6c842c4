// Access to the layers of chunks, independent of open files: chains, block maps, blocks and fills.
//
// A result of nil means that the caller's chain may be outdated, or that its session has ended. The
// caller then asks the masters again.
//
// Invariants:
//  1. A layer without blocks may have been merged and deleted. It is passed over only after the
//     masters have confirmed the chain, and a damaged layer never is (V5).
//  2. A merge adds blocks to a frozen layer and then changes its successor. A cached block map is
//     therefore valid only with the successor that the layer had when the map was read.

package import Base
package import Blocks
import ClientMetadata
import ClientPure
package import ClientSessions
import Platform
package import Wire

package enum LayerBlock {
    /// From the start of the block to its last visible byte; at least one byte.
    case content([UInt8])
    /// The layer lacks the block, or the block is beyond the layer's length.
    case absent
    /// No replica has an intact copy.
    case damaged
}

package struct BlockMap {
    /// The stored size of each block of a layer; 0 if the block is absent.
    package let stored: [UInt32]
    /// The last record that the replica had committed.
    package let number: RecordNumber
    package var isEmpty: Bool { !stored.contains { $0 > 0 } }

    init?(_ reply: ReadReply) {
        guard reply.stored.count == Limits.blocksPerChunk else { return nil }
        (stored, number) = (reply.stored, reply.number)
    }
}

/// A chain, and the stored size of each block in each of its layers.
package struct SurveyedChain {
    let chain: ChunkChain
    let stored: [[UInt32]]

    /// For each block, its stored size in the layer that supplies it. The size must come first, for
    /// the reason given at `OverlayWrite.Fill`.
    package var sources: [(stored: UInt32, layer: ChunkLayer)?] {
        let layers = chain.layers
        return (0..<Limits.blocksPerChunk).map { block in
            let found = layers.indices.first {
                stored[$0][block] > 0 && layers[$0].visibleBytes(of: block) > 0
            }
            return found.map { (stored[$0][block], layers[$0]) }
        }
    }
}

package final class Layers: Sendable {
    private struct CachedMap {
        let successor: ChunkID?
        let stored: [UInt32]
        /// The only file for which the map holds. The top layer in a snapshot may not be frozen
        /// yet, and becomes writable again if its volume is removed.
        let file: InodeID?
    }
    private let metadata: MetadataClient
    private let requests: LayerRequests
    private let maps = Locked(RecentTable<ChunkID, CachedMap?>(generation: 2_048))

    init(metadata: MetadataClient, source: BlockSource, routes: SetRoutes, pool: ConnectionPool) {
        self.metadata = metadata
        requests = LayerRequests(metadata: metadata, source: source, routes: routes, pool: pool)
    }

    /// The disks of the sets and groups that hold layers.
    package var routes: SetRoutes { requests.routes }
    /// The shards of coded layers.
    package var stripes: StripeReader { requests.source.stripes }

    var clearances: Clearances { requests.source.clearances }

    // MARK: Chains

    /// Queries the layers of a chunk. A restricted client also gets read permits. Errors: stale.
    package func chain(of inode: InodeID, index: UInt32, _ deadline: Deadline) throws(FileError)
        -> ChunkChain
    {
        try metadata.masters.inSession(deadline) { (session) throws(FileError) in
            try metadata.ask(.chain(inode, index: index), in: session, deadline)
        }
    }

    /// Thaws a file, allocates the top layer of a chunk and gets its chain, in one request. Returns
    /// nil if the masters lack memory or the session has ended. The chain lacks a top layer if no
    /// set is open.
    func addOverlay(
        to inode: InodeID, index: UInt32, _ session: ClientSession, _ deadline: Deadline
    ) throws(FileError) -> (attributes: Attributes, layout: Layout, chain: ChunkChain)? {
        do throws(FileError) {
            let change = Change.volume(.overlay(inode, index: index, set: .none))
            let reply = try metadata.reply(to: change, in: session, deadline)
            guard case .volume(.overlay(let file, let layout, let chain)) = reply else {
                return nil
            }
            return (file, layout, chain)
        } catch {
            // Masters that are short of memory still allow a thaw.
            guard error == .noSpace || error == .io && session.isDead else { throw error }
            return nil
        }
    }

    /// Reads the block maps of a chain that the masters have just returned. The result may be of a
    /// newer chain. A writer may use an older chain, and needs no confirmation of an empty top
    /// layer, because the primary checks each fill. Errors: io (a layer is damaged or lost), stale.
    package func survey(
        _ first: ChunkChain, of inode: InodeID, index: UInt32, isForWriter: Bool = false,
        _ deadline: Deadline
    ) throws(FileError) -> SurveyedChain {
        var chain = first
        while true {
            let layers = chain.layers
            let successors = layers.dropFirst().map(\.chunk) + [ChunkID?.none]
            var stored = zip(layers, successors).map { cachedMap(of: $0, before: $1, in: inode) }
            let unknown = layers.indices.filter { stored[$0].isEmpty }
            let cuts = FileMap(chain.layout, first: index, count: 1).cuts(of: index)
            let read = try blockMaps(of: unknown.map { layers[$0] }, cuts: cuts, deadline)
            for (position, map) in zip(unknown, read ?? []) { stored[position] = map.stored }
            let empty = unknown.filter { !stored[$0].contains { $0 > 0 } }
            if read == nil || empty.contains(where: { !isForWriter || layers[$0].bounds.isFrozen })
            {
                let confirmed = try self.chain(of: inode, index: index, deadline)
                guard read != nil, confirmed.layers == layers else {
                    if confirmed.layers == layers { try deadline.pause(Limits.retryFirst * 5) }
                    chain = confirmed
                    continue
                }

            }
            maps.withLock { maps in
                for position in unknown where layers[position].bounds.isFrozen {
                    let map = CachedMap(
                        successor: successors[position], stored: stored[position],
                        file: position == 0 && inode.isHistorical ? inode : nil)
                    maps.set(layers[position].chunk, to: map)
                }
            }
            return SurveyedChain(chain: chain, stored: stored)
        }
    }

    /// Returns an empty array if the map is not cached.
    private func cachedMap(of layer: ChunkLayer, before successor: ChunkID?, in file: InodeID)
        -> [UInt32]
    {
        guard layer.bounds.isFrozen, case let known?? = maps.withLock({ $0.use(layer.chunk) }),
            known.successor == successor, known.file ?? file == file
        else { return [] }
        return known.stored
    }

    /// A layer lacks a block that its cached map lists.
    func forgetMap(of chunk: ChunkID) { maps.withLock { $0.set(chunk, to: nil) } }

    // MARK: Single layers

    /// `cuts` are those of a layer that is not frozen. Errors: io (a layer is damaged).
    package func blockMaps(of layers: [ChunkLayer], cuts: [Cut] = [], _ deadline: Deadline)
        throws(FileError) -> [BlockMap]?
    {
        let reads = layers.map { BlockRead($0, cuts: cuts, block: 0, count: 0) }
        let maps = try requests.read(reads, deadline) { _, replies in
            replies.last.flatMap(BlockMap.init)
        }
        guard let maps else { return nil }
        if maps.contains(where: { $0 == nil }) { throw .io }
        return maps.compactMap(\.self)
    }

    /// Reads blocks of frozen layers concurrently, and verifies their checksums.
    package func read(_ blocks: [(layer: ChunkLayer, block: UInt16)], _ deadline: Deadline)
        throws(FileError) -> [LayerBlock]?
    {
        let reads = blocks.map { BlockRead($0, block: $1, count: 1) }
        return try requests.read(reads, deadline) { index, replies in
            Self.assemble(blocks[index].block, of: blocks[index].layer, replies)
        }?.map { $0 ?? .damaged }
    }

    /// Reads blocks that a layer has, each as one verified extent with its writer's checksums. A
    /// block that is given up is returned as lost. One whose bytes all lie beyond the layer's
    /// length is omitted. Errors: io (a block is damaged).
    package func extents(_ blocks: [Int], of layer: ChunkLayer, _ deadline: Deadline)
        throws(FileError) -> [Int: Extent]?
    {
        let reads = blocks.map { BlockRead(layer, block: UInt16($0), count: 1) }
        var lacksBlock = false
        let found = try requests.read(reads, deadline) { _, replies -> [Extent]? in
            let stored = replies.flatMap(\.pieces)
            let pieces = layer.clip(stored)
            if stored.isEmpty { lacksBlock = true }
            guard let only = pieces.first else { return [] }
            if pieces.count == 1, only.visible == only.extent.length {
                return BlockCodec.isIntact(only.extent) ? [only.extent] : nil
            }
            return try? [BlockFold.fold(pieces.map { ($0.extent, Int($0.visible)) })]
        }
        guard let found, !lacksBlock else { return nil }
        var extents: [Int: Extent] = [:]
        for (block, result) in zip(blocks, found) {
            extents[block] =
                if let result { result.first } else {
                    try loss(of: UInt16(block), in: layer, deadline)
                }
        }
        return extents
    }

    /// The extent that stands for a damaged block. Errors: io (no operator has given it up).
    package func loss(of block: UInt16, in layer: ChunkLayer, _ deadline: Deadline)
        throws(FileError) -> Extent
    {
        let (read, session) = (
            BlockRead(layer, block: block, count: 1), try metadata.masters.session(deadline)
        )
        guard try requests.source.isGivenUp(read, in: session, deadline) else { throw .io }
        let length = UInt32(layer.visibleBytes(of: Int(block)))
        return Extent(lost: layer.chunk, block: block, start: 0, length: length)
    }

    /// Returns nil if a checksum is wrong.
    private static func assemble(_ block: UInt16, of layer: ChunkLayer, _ replies: [ReadReply])
        -> LayerBlock?
    {
        let all = replies.flatMap(\.pieces)
        guard !all.isEmpty, layer.visibleBytes(of: Int(block)) > 0 else { return .absent }
        let pieces = layer.clip(all)
        let length = pieces.reduce(1) { max($0, Int($1.extent.start + $1.visible)) }
        var content = [UInt8](repeating: 0, count: length)
        let isSound = content.withUnsafeMutableBytes { target in
            var assembler = BlockAssembler(into: target)
            defer { assembler.finish() }
            return pieces.allSatisfy {
                (try? assembler.lay($0.extent, visible: Int($0.visible))) != nil
            }
        }
        return isSound ? .content(content) : nil
    }

    /// The extent with which `fill` copies a block. It changes neither the size nor the mtime that
    /// the masters recover after a crash.
    package static func extent(
        _ content: [UInt8], block: UInt16, for chunk: ChunkID, probe: inout CompressionProbe
    ) -> Extent {
        let place = ExtentPlace(chunk: chunk, block: block, start: 0, fileEnd: 0, modified: .zero)
        return BlockCodec.encode(content, at: place, probe: &probe)
    }

    /// Claims reserve space for a layer on all its disks, or with 0 bytes releases it (C20).
    /// Returns their answers; nil stands for a disk that gave none.
    package func reserve(_ bytes: Int, for layer: ChunkLayer, _ deadline: Deadline)
        throws(FileError) -> Set<ChunkStatus?>
    {
        let members = routes.view(of: layer.set)?.locations ?? []
        let request = ReserveRequest(chunk: layer.chunk, bytes: UInt32(clamping: bytes)).frame()
        let calls = members.map { ReplicaCall(request, to: $0, isMeasured: false) }
        let replies = try requests.pool.write(calls, BlockSource.fetchTimeouts, until: deadline)
        return Set(replies.map { $0?.status })
    }

    /// Writes those of the blocks that a layer lacks (V4), under its truncation number. Returns a
    /// record number that covers them. No record before `aliveBefore` has deleted the layer.
    /// Errors: noSpace, io, accessDenied.
    package func fill(
        _ extents: [Extent], into layer: ChunkLayer, cuts: [Cut] = [], needsChunk: Bool,
        aliveBefore: RecordNumber = .none, session: ClientSession, _ deadline: Deadline
    ) throws(FileError) -> RecordNumber? {
        var frames: [[Extent]] = []
        var bytes = 0
        for extent in extents {
            bytes += extent.payload.count
            if frames.last?.count ?? .max >= WriteRequest.extents || bytes > Limits.frameData {
                frames.append([])
                bytes = extent.payload.count
            }
            frames[frames.count - 1].append(extent)
        }
        return try requests.fill(
            frames, into: layer, cuts: cuts, needsChunk: needsChunk, aliveBefore: aliveBefore,
            session, deadline)
    }
}
