// One volume in the fake cell, with write leases, snapshots and layers in the first chunk of files.

import Base
import Synchronization
import Wire

struct FakeVolume {
    /// The label of all files; none until a test sets it.
    var id = VolumeID.none
    var barrier = BarrierNumber.none
    /// The bytes that can still be granted.
    var free = UInt64.max
    var leases: Set<SessionID> = []
    /// They are delivered with the next poll.
    var recalls: [VolumeRecall] = []
    var stamps: [InodeID: BarrierNumber] = [:]
    var frozen: [InodeID: [ChunkLayer]] = [:]
    /// While there is one, all sets are doubted (L2).
    var lostLayer: ChunkID?
    /// Runs once, after the next query for a chain is answered.
    var afterChain: (@Sendable (inout FakeState) -> Void)?
    /// Writes that arrived without a lease, or for a frozen chunk.
    var violations = 0
    var confirmedFlushes = 0
    var fills = 0

    mutating func advance() { barrier = BarrierNumber(rawValue: barrier.rawValue + 1) }
}

extension FakeState {
    /// Copies the blocks that a layer lacks from its successor, and deletes the successor.
    mutating func merge(_ inode: InodeID, into position: Int) {
        guard let layers = volume.frozen[inode] else { return }
        let (target, source) = (layers[position].chunk, layers[position + 1].chunk)
        for (key, stored) in blocks where key.chunk == source {
            let copy = Block(chunk: target, block: key.block)
            (blocks[copy], blocks[key]) = (blocks[copy] ?? stored, nil)
        }
        volume.frozen[inode]?.remove(at: position + 1)
    }

    /// Freezes the first chunk without a barrier, and stores its blocks elsewhere, like a worker.
    mutating func encode(_ inode: InodeID) {
        guard var file = files[inode], let top = file.chunks.removeValue(forKey: 0) else { return }
        let moved = ChunkID(inode: inode, index: 0, version: .max)
        for (key, stored) in blocks where key.chunk == top.chunk {
            blocks[key] = nil
            blocks[Block(chunk: moved, block: key.block)] = stored.map { old in
                var new = old
                new.extent.chunk = moved
                return new
            }
        }
        let bounds = LayerBounds(
            truncation: file.truncation, length: UInt32(file.attributes.size), isFrozen: true)
        volume.frozen[inode] = [ChunkLayer(chunk: moved, set: top.set, bounds: bounds)]
        file.truncation += 1
        files[inode] = file
    }

    mutating func check(_ request: WriteRequest) {
        let isFrozen = request.extents.contains { extent in
            volume.stamps[extent.chunk.inode] ?? .none < volume.barrier
                || volume.frozen[extent.chunk.inode]?.contains { $0.chunk == extent.chunk } == true
        }
        if volume.id != .none, isFrozen || !volume.leases.contains(request.context.session) {
            volume.violations += 1
        }
    }
}

extension FakeCell {
    func apply(_ change: VolumeChange, _ session: SessionID, _ state: inout FakeState) -> Outcome {
        switch change {
        case .acquire(let volume, _, let need):
            guard state.volume.id != .none else { return .failed(.notFound) }
            guard need.bytes <= state.volume.free else { return .failed(.quota) }
            let isLimited = state.volume.free != .max
            if isLimited { state.volume.free -= need.bytes }
            state.volume.leases.insert(session)
            return .leased(
                WriteLease(
                    volume: volume, barrier: state.volume.barrier,
                    allowance: isLimited ? need : .unlimited, goal: 0))
        case .release: state.volume.leases.remove(session)
        case .thaw(let inode):
            guard var file = state.files[inode] else { return .failed(.stale) }
            if state.volume.stamps[inode] ?? .none < state.volume.barrier,
                let top = file.chunks.removeValue(forKey: 0)
            {
                let bounds = LayerBounds(
                    truncation: file.truncation, length: UInt32(file.attributes.size),
                    isFrozen: true)
                let layer = ChunkLayer(chunk: top.chunk, set: top.set, bounds: bounds)
                state.volume.frozen[inode, default: []].insert(layer, at: 0)
                file.truncation += 1
            }
            (state.files[inode], state.volume.stamps[inode]) = (file, state.volume.barrier)
            return .opened(file.attributes, layout(inode, 0, 1, state))
        case .overlay(let inode, let index, _):
            let thawed = apply(.thaw(inode), session, &state)
            guard case .opened(let attributes, _) = thawed, let file = state.files[inode] else {
                return thawed
            }
            state.files[inode]?.chunks[index] =
                file.chunks[index] ?? place(inode, index, file.truncation)
            return .opened(attributes, layout(inode, 0, 1, state))
        default: break
        }
        return .done
    }

    /// The reply to an overlay also has the chunk's chain.
    func reply(to change: Change, _ outcome: Outcome, _ state: FakeState) -> MetadataReply {
        guard case .volume(.overlay(let inode, let index, _)) = change,
            case .opened(let attributes, let layout) = outcome
        else { return .outcome(outcome) }
        return .volume(.overlay(attributes, layout, chain(of: inode, index, state)))
    }

    private func chain(of inode: InodeID, _ index: UInt32, _ state: FakeState) -> ChunkChain {
        let frozen = index == 0 ? state.volume.frozen[inode] ?? [] : []
        return ChunkChain(layout: layout(inode, index, 1, state), frozen: frozen)
    }

    func answer(_ query: VolumeQuery, _ state: inout FakeState) -> MetadataReply {
        if case .flushed = query { state.volume.confirmedFlushes += 1 }
        if case .verdicts(let places) = query {
            let lost = state.volume.lostLayer
            return .volume(.verdicts(places.map { $0.chunk == lost ? .lost : .intact }))
        }
        guard case .chain(let inode, let index) = query else { return .outcome(.done) }
        defer { exchange(&state.volume.afterChain, with: nil)?(&state) }
        return .volume(.chain(chain(of: inode, index, state)))
    }

    func fill(_ request: WriteRequest, _ state: inout FakeState) -> ChunkStatus {
        state.check(request)
        state.volume.fills += 1
        for extent in request.extents {
            let key = FakeState.Block(chunk: extent.chunk, block: extent.block)
            let stored = FakeState.Stored(extent: extent, visible: extent.length)
            state.blocks[key] = state.blocks[key] ?? [stored]
        }
        return .done
    }

    func blockMap(of chunk: ChunkID, _ state: FakeState) -> [UInt32] {
        (0..<UInt16(Limits.blocksPerChunk)).map { block in
            let stored = state.blocks[FakeState.Block(chunk: chunk, block: block)] ?? []
            return stored.reduce(0) { $0 + UInt32($1.extent.payload.count) }
        }
    }
}
