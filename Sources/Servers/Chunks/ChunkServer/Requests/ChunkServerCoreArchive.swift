// Requests for the metadata archive: the leader's writes, and the reads of `martlet meta recover`.
//
// The archive contains only chosen log entries, and no block ever changes. Any copy of a block is
// therefore valid, even an uncommitted one or one on a stray replica.

import Base
import LogStore
import Replication
import Wire

extension ChunkServerCore {
    /// The write does not join the set's queue, where clients may be waiting for space.
    mutating func takeArchiveWrite(_ frame: Frame, from master: MasterID) {
        guard let status = startArchiveWrite(frame, from: master) else { return }
        answerArchiveWrite(frame.request, of: master, status)
    }

    /// Returns the status of a refusal.
    private mutating func startArchiveWrite(_ frame: Frame, from master: MasterID) -> ChunkStatus? {
        guard let write = try? ArchiveWrite(frame), !write.extents.isEmpty else { return .invalid }
        for extent in write.extents where !extent.chunk.isArchive || !isSound(.write(extent)) {
            return .invalid
        }
        guard phase == .serving, let index = sets.index(of: write.set),
            sets[index].replica.promised == write.epoch, sets[index].replica.takesWrites
        else { return .notServing }
        for extent in write.extents where store.isForeign(extent.chunk, to: write.set) {
            return .invalid
        }
        // The archive may use the reserve. The leader limits how much of it (A3).
        guard store.takesNumbered(data: frame.payloadLength), store.secondsRefused == 0 else {
            return .noSpace
        }
        let tag = pending.add(.archiveWrite(master, request: frame.request))
        step(index, .write(tag: tag, write.extents.map { RecordDraft(.write($0)) }))
        return nil
    }

    mutating func answerArchiveWrite(_ request: UInt64, of master: MasterID, _ status: ChunkStatus)
    {
        let reply = WriteReply(status)
        effects.append(.send(.master(master), reply.frame(request: request)))
    }

    mutating func takeArchiveQuery(_ frame: Frame, _ asker: Asker) {
        guard clients.hasCellKey(asker) else {
            clients.noteUnpermitted()
            return send(asker, ArchiveReply.refused(.unpermitted))
        }
        guard phase.isReadable else { return send(asker, ArchiveReply.refused(.notServing)) }
        guard admit(asker) else { return send(asker, ArchiveReply.refused(.busy)) }
        switch try? ArchiveQuery(frame) {
        case .list:
            let listing = ArchiveListing(
                disk: disk, laterDisks: configuration.laterDisks,
                lastSet: store.sets.last ?? .none, chunks: store.archiveChunks())
            finish(asker, ArchiveReply.listing(listing))
        case .chunks(let cursor):
            let page = store.chunkPage(from: cursor)
            finish(asker, ArchiveReply.chunks(page.chunks, next: page.next))
        case .read(let place, let block) where place.chunk.isArchive:
            let blocks = (Int(block)..<Int(block) + ArchiveWrite.blocks)
                .clamped(to: 0..<Limits.blocksPerChunk)
            let (tag, last) = (pending.add(.archiveRead(asker)), store.lastPrepared(place.set))
            apply(
                store.read(
                    token: tag, set: place.set, chunk: place.chunk, blocks: blocks, through: last))
        default: finish(asker, ArchiveReply.refused(.invalid))
        }
    }
}

extension ArchiveReply {
    /// The reply to a read: the blocks before the first one that is absent or damaged.
    init(_ blocks: [StoredBlock]) {
        var extents: [Extent] = []
        for block in blocks {
            guard case .pieces(let pieces) = block, let piece = pieces.last else { break }
            extents.append(piece.extent)
        }
        let isDamaged = blocks.first == .damaged || blocks.first == .lost
        self = isDamaged ? .refused(.damaged) : .blocks(extents)
    }
}
