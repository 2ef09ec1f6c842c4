// The cell after the loss of all masters and a power failure: chunk servers that have started on
// copies of what is durable on their disks. The simulated world is not affected.

import Base
import Blocks
import ChunkServer
import FileTree
import LogStore
import Master
import MasterState
import Node
import Wire

final class StoppedCell {
    final class Server {
        private(set) var core: ChunkServerCore
        private var disk: SimDisk

        init?(_ node: SimNode) {
            guard let core = node.makeCore() as? ChunkServerCore else { return nil }
            (self.core, disk) = (core, node.disk.onlyDurable)
            _ = run([.start(disk.start())])
        }

        /// `keyID` is the number of a client key.
        func ask(_ query: ArchiveQuery, keyID: UInt64? = nil) -> ArchiveReply? {
            let connection = ConnectionID(rawValue: keyID == nil ? 1 : 2)
            let request = NodeEvent.frame(from: .client(connection), query.frame())
            return run((keyID.map { [.clientKey(connection, key: $0)] } ?? []) + [request])
                .flatMap { try? ArchiveReply($0) }
        }

        /// Returns the first reply to a client.
        private func run(_ first: [NodeEvent]) -> Frame? {
            var (events, reply) = (first, Frame?.none)
            while !events.isEmpty {
                let time = NodeTime(now: .zero, wall: .zero)
                for effect in core.step(exchange(&events, with: []), at: time) {
                    if case .send(.client, let frame) = effect { reply = reply ?? frame }
                    if case .disk(let effect) = effect, let result = perform(effect) {
                        events.append(.disk(effect.operation, result))
                    }
                }
            }
            return reply
        }

        private func perform(_ effect: DiskEffect) -> DiskResult? {
            disk.issue(effect)
            return disk.complete(effect.operation, at: .zero)
        }

        /// The pieces of a block as they will be once the set has reconciled.
        fileprivate func pieces(of layer: ChunkLayer, block: Int) -> [Piece] {
            var store = core.store
            var outputs = store.read(
                token: 0, set: layer.set, chunk: layer.chunk, blocks: block..<block + 1,
                through: store.lastPrepared(layer.set))
            while let output = outputs.popLast() {
                if case .read(_, let blocks) = output, case .pieces(let pieces) = blocks[0] {
                    return layer.clip(pieces)
                }
                if case .disk(let effect) = output, let result = perform(effect) {
                    outputs += store.completed(effect.operation, result, now: .zero)
                }
            }
            return []
        }
    }

    let servers: [Server]
    private(set) var catalog: ArchiveCatalog

    init(_ nodes: some Sequence<SimNode>) {
        servers = nodes.compactMap(Server.init)
        var (listings, disks) = ([ArchiveListing](), [DiskID: Server]())
        for server in servers {
            guard case .listing(let listing)? = server.ask(.list) else { continue }
            listings.append(listing)
            disks[listing.disk] = server
        }
        catalog = ArchiveCatalog(listings) { [disks] in disks[$0]?.ask($1) }
    }

    /// The state in the newest complete archive.
    func recover() throws -> RecoveredState? {
        for archive in catalog.archives {
            if let found = try RecoveredState(archive, &catalog) { return found }
        }
        return nil
    }

    /// The content of a file of one chunk. Missing data reads as zeros. A stripe is
    /// read without the shards at the positions `lost`.
    func content(of file: Attributes, in state: MasterState, without lost: [Int] = []) throws
        -> [UInt8]
    {
        let layers = try state.tree.chain(of: file.inode, index: 0).layers
        let blocks = 0..<(Int(file.size) + Limits.block - 1) / Limits.block
        var content = [UInt8](repeating: 0, count: blocks.count * Limits.block)
        for block in blocks {
            let found = layers.map { layer in
                layer.stripe.map { decode(block, of: layer, $0, without: lost) }
                    ?? primary(of: layer.set)?.pieces(of: layer, block: block) ?? []
            }
            for piece in found.first(where: { !$0.isEmpty }) ?? [] {
                let start = block * Limits.block + Int(piece.extent.start)
                let bytes = try BlockCodec.decode(piece.extent).prefix(Int(piece.visible))
                content.replaceSubrange(start..<start + bytes.count, with: bytes)
            }
        }
        return Array(content.prefix(Int(file.size)))
    }

    private func decode(_ block: Int, of layer: ChunkLayer, _ stripe: Stripe, without lost: [Int])
        -> [Piece]
    {
        let (position, row) = stripe.place(of: block)
        guard layer.visibleBytes(of: block) > 0 else { return [] }
        let others = stripe.columns.indices.filter { $0 != position }
        var recovery = ShardRecovery(
            ShardRead(position: position, rows: row..<row + 1), of: layer.chunk, stripe,
            manifest: nil, order: ([position] + others).filter { !lost.contains($0) })
        while case .read(let reads) = recovery.next() {
            for read in reads {
                let shard = stripe.shard(read.position)
                let server = primary(of: shard.set)
                let pieces = read.rows.flatMap { server?.pieces(of: shard, block: $0) ?? [] }
                recovery.receive(pieces, count: read.rows.count, for: read)
            }
        }
        guard case .done(let extents) = recovery.next() else { return [] }
        return layer.clip(
            extents.map { stored in
                var extent = stored
                extent.block = UInt16(block)
                return Piece(extent: extent, visible: extent.length)
            })
    }

    /// The server with the most records, which has all that were acknowledged.
    private func primary(of set: SetID) -> Server? {
        let usable = servers.filter { $0.core.store.lastPrepared(set) > .none }
        return usable.max { left, right in
            let (left, right) = (left.core.store, right.core.store)
            return (left.committed(set), left.epoch(set), left.lastPrepared(set))
                < (right.committed(set), right.epoch(set), right.lastPrepared(set))
        }
    }
}
