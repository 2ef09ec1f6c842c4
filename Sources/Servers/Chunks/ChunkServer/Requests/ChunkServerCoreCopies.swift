// Copies of a part of one file into another, without the bytes leaving the cell: the primary of the
// new blocks reads the old ones here, and writes them as records of its own.
//
// Invariants:
//  1. Only blocks that nobody wrote to are filled. So a request that comes late, or twice, changes
//     nothing that was written since.
//  2. If this disk cannot serve the source blocks, it refuses at once and the client copies them.

import Base
import LogStore
import Replication
import Wire

extension ChunkServerCore {
    mutating func takeCopy(_ frame: Frame, _ asker: Asker) {
        guard phase == .serving, let request = try? CopyRequest(frame),
            request.context.session != .none, let target = sets.index(of: request.context.set),
            let source = sets.index(of: request.source.context.set),
            request.source.context.hasSoundCuts
        else { return send(asker, WriteReply(.unknownSet)) }
        let old = request.source
        if let status = clients.refusal(
            asker, request.context, [request.chunk], .write, fences, now: now)
            ?? clients.refusal(asker, old.context, [old.chunk], .read, fences, now: now)
        {
            return send(asker, WriteReply(status))
        }
        guard admit(asker) else {
            return send(asker, WriteReply(.busy, sets[target].replica.promised))
        }
        clients.beginCopy(.blocks(request), for: asker)
        startRead(asker, request.source, source)
    }

    /// The content of the old blocks is there, as of a moment since the request came.
    mutating func write(_ copy: LocalCopy, _ blocks: [StoredBlock], _ asker: Asker) {
        switch copy {
        case .blocks(let request): write(request, blocks, asker)
        case .fill(let request, let layer): resume(request, inheriting: blocks, from: layer, asker)
        }
    }

    private mutating func write(_ copy: CopyRequest, _ blocks: [StoredBlock], _ asker: Asker) {
        guard let index = sets.index(of: copy.context.set) else { return }
        let epoch = sets[index].replica.promised
        if clients.permits.hasLapsed(for: copy.chunk, copy.context, now: now) {
            return finish(asker, WriteReply(.unpermitted, epoch))
        }
        // A read under the same number may have asked for more.
        guard blocks.count <= copy.source.count, mayFill(copy, index, blocks.count) else {
            return finish(asker, WriteReply(.notServing, epoch))
        }
        var extents: [Extent] = []
        for (offset, block) in blocks.enumerated() {
            if case .pieces(let pieces) = block, pieces.isEmpty { continue }
            guard var extent = block.folded else {
                return finish(asker, WriteReply(.damaged, epoch))
            }
            extent.chunk = copy.chunk
            extent.block = copy.block + UInt16(offset)
            extent.fileEnd = copy.fileEnd
            extent.modified = copy.modified
            extents.append(extent)
        }
        let bytes = extents.reduce(0) { $0 + $1.payload.count }
        guard store.hasRoom(forData: bytes) else {
            return finish(asker, WriteReply(.noSpace, epoch))
        }
        guard !extents.isEmpty else { return finish(asker, WriteReply(.done, epoch)) }
        var writes: [WriteDraft] = []
        var size = 0
        for extent in extents {
            if writes.isEmpty || size + extent.payload.count > Limits.frameData {
                writes.append(WriteDraft(tag: pending.add(.rewritten), []))
                size = 0
            }
            size += extent.payload.count
            writes[writes.count - 1].records.append(
                RecordDraft(.write(extent), truncation: copy.context.truncation))
        }
        // They are committed in their order: the last answers for all.
        writes[writes.count - 1].tag = pending.add(.write(asker, set: index))
        for write in writes { step(index, .writes([write])) }
    }

    private func mayFill(_ copy: CopyRequest, _ index: Int, _ count: Int) -> Bool {
        let replica = sets[index].replica
        let (context, chunk) = (copy.context, copy.chunk)
        guard refusal(context, index) == nil, replica.takesWrites, hasCredit(index),
            replica.othersFill == .roomy, !store.isShort, !isFenced(context.session, index),
            !store.isChanging(context.set, chunk), !isLost(chunk, context, index),
            // Cuts that the chunk has not seen come with the next ordinary write.
            context.cuts.isEmpty, context.truncation >= store.truncation(context.set, chunk),
            sets[index].trims[chunk] == nil
        else { return false }
        let blocks = Int(copy.block)..<Int(copy.block) + count
        return blocks.allSatisfy { store.newest(chunk, $0) == .none }
    }
}
