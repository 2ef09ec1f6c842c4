// Fills: blocks that a layer inherits, copied into it by a writer or by the layer worker (V4).
//
// Invariants:
//  1. A fill writes only blocks that have no content, committed or prepared. It is checked in the
//     step that numbers it, so it never covers a write.
//  2. The reply follows the commit of every record that was numbered before, including the ones
//     that made the fill skip a block. After `done`, the layer has all blocks of the request.
//  3. A fill uses the disk's reserve only within the claim of a merge (C20).
//  4. The fill of an overlay write is numbered directly before the write. A set commits in order,
//     so the write never commits without it. If the block is absent and no fill is at hand, the
//     write is refused.

import Base
import LogStore
import Replication
import Wire

extension FillRequest {
    /// Whether the extents are of one chunk, and no two of one block.
    var hasDistinctBlocks: Bool {
        let extents = write.extents
        return extents.allSatisfy { $0.chunk == extents[0].chunk }
            && Set(extents.map(\.block)).count == extents.count
    }
}

extension OverlayWrite {
    /// Whether the write and its fill concern one block, and the fill begins at its start.
    fileprivate var isOfOneBlock: Bool {
        let (chunk, block) = (write.extents[0].chunk, write.extents[0].block)
        guard write.extents.allSatisfy({ $0.chunk == chunk && $0.block == block }) else {
            return false
        }
        switch fill {
        case .omitted: return true
        case .content(let old): return old.chunk == chunk && old.block == block && old.start == 0
        case .layer(_, let read):
            return read.block == block && read.count == 1 && read.context.cuts.isEmpty
        }
    }
}

extension ChunkLayer {
    /// The fill that copies a block of this layer into `chunk`. Returns nil if the block is absent
    /// or damaged, or begins with a gap.
    fileprivate func fill(from block: StoredBlock, into chunk: ChunkID) -> Extent? {
        guard case .pieces(let stored) = block else { return nil }
        let pieces = clip(stored)
        let isWhole = pieces.count == 1 && pieces[0].visible == pieces[0].extent.length
        guard var extent = isWhole ? pieces[0].extent : StoredBlock.pieces(pieces).folded,
            extent.start == 0
        else { return nil }
        (extent.chunk, extent.fileEnd, extent.modified) = (chunk, 0, .zero)
        return extent
    }
}

extension ChunkServerCore {
    mutating func takeClaim(_ frame: Frame, _ asker: Asker) {
        let status = clients.hasCellKey(asker) ? claimReserve(frame) : .unpermitted
        send(asker, WriteReply(status))
    }

    private mutating func claimReserve(_ frame: Frame) -> ChunkStatus {
        guard phase == .serving else { return .notServing }
        guard let request = try? ReserveRequest(frame) else { return .invalid }
        let (bytes, space) = (Int(request.bytes), store.mergeSpace)
        if store.merges.claim(bytes, for: request.chunk, of: space.available, now: now) {
            return .done
        }
        return bytes <= max(space.available, space.most) ? .busy : .noSpace
    }

    /// Numbers a fill whose turn has come. Returns the status of a refusal.
    mutating func startFill(
        _ fill: PendingWrite, needsChunk: Bool, _ index: Int, _ taken: inout [WriteDraft]
    ) -> ChunkStatus? {
        let (context, chunk) = (fill.request.context, fill.request.extents[0].chunk)
        // The store knows of the earlier writes of this turn only when they have their numbers.
        number(&taken, index)
        guard !store.lacksRecords(context.set) else { return .notServing }
        let prepared = store.preparedBlocks(context.set, chunk)
        let isEmpty = prepared.isEmpty && store.blockCount(chunk) == 0
        let since = RecordNumber(rawValue: fill.request.sequence.rawValue)
        let mayBeGone = isEmpty && !store.remembersDrops(context.set, from: since)
        if store.isDropped(chunk) || needsChunk && mayBeGone { return .outdated }
        let absent = fill.request.extents.filter {
            !prepared.contains($0.block) && store.newest(chunk, Int($0.block)) == .none
        }
        let hasRoom =
            store.hasRoom(forData: fill.size) && sets[index].replica.othersFill == .roomy
        if needsChunk, store.merges.covers(fill.size, of: chunk, now: now) {
            guard !store.isShort else { return .busy }
            store.merges.spend(absent.reduce(0) { $0 + $1.payload.count }, of: chunk)
        } else if !(absent.isEmpty ? store.takesNumbered(data: 0) : hasRoom) {
            return .noSpace
        }
        logCuts(context, chunk, index)
        let drafts = absent.map { RecordDraft(.write($0), truncation: context.truncation) }
        let tag = pending.add(.write(fill.asker, set: index))
        taken.append(WriteDraft(tag: tag, drafts.isEmpty ? [RecordDraft(.nothing)] : drafts))
        return nil
    }

    // MARK: Overlay writes

    mutating func takeOverlayWrite(_ frame: Frame, _ asker: Asker) {
        guard phase == .serving else { return send(asker, WriteReply(.notServing)) }
        guard let request = try? OverlayWrite(frame), request.isOfOneBlock,
            isWellFormed(request.write, allowsLoss: false)
        else { return send(asker, WriteReply(.invalid)) }
        let (write, target) = (request.write, request.write.extents[0])
        switch request.fill {
        case .omitted: enqueue(write, after: nil, asker)
        case .content(let fill):
            guard fill.codec != .lost, isSound(.write(fill)) else {
                return send(asker, WriteReply(.invalid))
            }
            enqueue(write, after: fill, asker)
        case .layer(let length, let read):
            guard store.newest(target.chunk, Int(target.block)) == .none,
                clients.refusal(asker, read.context, [read.chunk], .read, fences, now: now) == nil,
                let source = sets.index(of: read.context.set), clients.hasRoomForCopy, admit(asker)
            else { return enqueue(write, after: nil, asker) }
            let bounds = LayerBounds(
                truncation: read.context.truncation, length: length, isFrozen: true)
            let layer = ChunkLayer(chunk: read.chunk, set: read.context.set, bounds: bounds)
            clients.beginCopy(.fill(write, from: layer), for: asker)
            startRead(asker, read, source)
        }
    }

    /// Continues after the local read. The write's permit is checked only now, so the read cannot
    /// carry a write across a barrier (V10).
    mutating func resume(
        _ write: WriteRequest, inheriting blocks: [StoredBlock], from layer: ChunkLayer,
        _ asker: Asker
    ) {
        clients.finish(asker)
        let target = write.extents[0]
        let fill = blocks.first.flatMap { layer.fill(from: $0, into: target.chunk) }
        // A read under the same request number may have asked for another block.
        enqueue(write, after: fill?.block == target.block ? fill : nil, asker)
    }

    private mutating func enqueue(_ write: WriteRequest, after fill: Extent?, _ asker: Asker) {
        let size = write.extents.reduce(fill?.payload.count ?? 0) { $0 + $1.payload.count }
        enqueue(write, .overlay(fill: fill), size: size, asker)
    }

    /// Puts the fill before the records of a write, unless the block has content. Returns the
    /// status of a refusal.
    mutating func prepend(
        _ fill: Extent?, to drafts: inout [RecordDraft], of write: WriteRequest, _ index: Int,
        _ taken: inout [WriteDraft]
    ) -> ChunkStatus? {
        let (set, target) = (write.context.set, write.extents[0])
        // Another writer of the block may be among those of this turn.
        number(&taken, index)
        if store.lacksRecords(set) { return .notServing }
        if store.isDropped(target.chunk) { return .outdated }
        if store.newest(target.chunk, Int(target.block)) != .none { return nil }
        if store.preparedBlocks(set, target.chunk).contains(target.block) { return nil }
        guard let fill else { return .damaged }
        drafts.insert(RecordDraft(.write(fill), truncation: write.context.truncation), at: 0)
        return nil
    }
}
