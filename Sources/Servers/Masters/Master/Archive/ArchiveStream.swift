// Writes the records of one stream to archive chunks, with one request in flight.
//
// Invariants:
//  1. A stream writes only to chunks that it has allocated, and a block always gets the same bytes.
//  2. A record counts as stored when every member of one set has all of it.

import Base
import Blocks
import MasterState
import Wire

/// The outputs of one step of the archiver: a command to propose, and writes to send.
struct ArchiveEffects {
    var command: ArchiveStep?
    var writes: [(ServerID, Frame)] = []
    /// The request number of the last write.
    var lastRequest: UInt64
}

struct ArchiveStream: Sendable {
    /// The approximate disk space of one block's headers, in bytes.
    private static let blockOverhead = 1_024
    private static let retryPause = Interval.milliseconds(250)
    /// A record moves to another set after this long without progress. The timeout then doubles.
    private static let timeout = (first: Interval.seconds(5), last: Interval.seconds(40))

    private struct Transfer: Sendable {
        let place: ArchivePlace
        let bytes: [UInt8]
        var storedBlocks = 0
        /// The size of the last write. `requests` has the request numbers of its attempts.
        var sent = (blocks: 0, bytes: 0)
        var requests: [UInt64] = []
        var isAcknowledged = false
        var nextAttempt = Instant.zero
        var waitingSince: Instant
        var timeout = ArchiveStream.timeout.first
        /// An exclusive lower bound for the ID of the chunk being allocated; nil if there is none.
        var allocatedAfter: ChunkID?

        var blocks: Int { (bytes.count + Limits.block - 1) / Limits.block }
    }

    private var chunk: ArchiveChunk?
    /// The block of the chunk at which the next record starts.
    private var nextBlock = 0
    private var transfer: Transfer?
    private var writtenBytes: UInt64 = 0

    /// Whether every record is stored.
    var isIdle: Bool { transfer == nil }
    /// Whether several attempts to store the current record have failed.
    var isStalled: Bool { transfer?.timeout == Self.timeout.last }

    /// Returns the bytes appended since the last call, including block overhead.
    mutating func takeBytes() -> UInt64 { exchange(&writtenBytes, with: 0) }

    mutating func append(_ record: ArchiveRecord, inNewChunk: Bool = false, now: Instant) {
        precondition(isIdle, "a stream writes one record at a time")
        let next = Transfer(place: record.place, bytes: record.bytes, waitingSince: now)
        if inNewChunk || nextBlock + next.blocks > Limits.blocksPerChunk { chunk = nil }
        writtenBytes += UInt64(next.bytes.count + next.blocks * Self.blockOverhead)
        transfer = next
    }

    mutating func receive(_ status: ChunkStatus, request: UInt64, now: Instant) {
        guard transfer?.requests.contains(request) == true else { return }
        if status == .done { transfer?.isAcknowledged = true }
        transfer?.nextAttempt = status == .done ? now : now + Self.retryPause
    }

    /// Processes the results of the last write and the last chunk allocation.
    mutating func settle(_ placement: inout ArchivePlacement, _ cell: ArchiveContext) {
        guard var open = transfer else { return }
        if let last = open.allocatedAfter.take() {
            chunk = cell.metadata.archive.chunks.last { $0.place == open.place && $0.id > last }
            (nextBlock, open.waitingSince) = (0, cell.now)
            if chunk == nil { open.nextAttempt = cell.now + Self.timeout.last }
        }
        if open.isAcknowledged, let chunk {
            placement.noteWrite(of: open.sent.bytes, to: chunk, cell)
            open.storedBlocks += open.sent.blocks
            (open.requests, open.isAcknowledged, open.waitingSince) = ([], false, cell.now)
        }
        transfer = open.storedBlocks < open.blocks ? open : nil
        if isIdle { nextBlock += open.blocks }
    }

    mutating func send(
        _ placement: inout ArchivePlacement, _ cell: ArchiveContext, _ effects: inout ArchiveEffects
    ) {
        guard var open = transfer, cell.now >= open.nextAttempt, effects.command == nil else {
            return
        }
        defer { transfer = open }
        let isOverdue = cell.now - open.waitingSince >= open.timeout
        if isOverdue {
            open.waitingSince = cell.now
            open.timeout = min(open.timeout * 2, Self.timeout.last)
            if let chunk { placement.noteFailure(of: chunk.set, cell) }
        }
        let size = min(open.bytes.count - open.storedBlocks * Limits.block, Limits.frameData)
        if chunk == nil || isOverdue, let set = placement.choose(bytes: size, cell)?.set,
            set != chunk?.set
        {
            (chunk, open.storedBlocks, open.requests) = (nil, 0, [])
            open.allocatedAfter = ChunkID(archivedAt: cell.metadata.time)
            effects.command = .allocate(open.place, in: set)
            return
        }
        open.nextAttempt = cell.now + Limits.requestTimeout
        guard let chunk, let set = placement.writable(chunk.set, bytes: size, cell),
            let primary = cell.server(of: set.primary)
        else { return }
        let write = ArchiveWrite(set: set.set, epoch: set.epoch, extents: extents(of: open, chunk))
        effects.lastRequest &+= 1
        let frame = write.frame(request: effects.lastRequest)
        open.requests = open.requests.suffix(8) + [frame.request]
        open.sent.blocks = write.extents.count
        open.sent.bytes = frame.payloadLength + write.extents.count * Self.blockOverhead
        effects.writes.append((primary.id, frame))
    }

    private func extents(of transfer: Transfer, _ chunk: ArchiveChunk) -> [Extent] {
        var probe = CompressionProbe()
        return (transfer.storedBlocks..<transfer.blocks).prefix(ArchiveWrite.blocks).map { block in
            let place = ExtentPlace(
                chunk: chunk.id, block: UInt16(nextBlock + block), start: 0, fileEnd: 0,
                modified: .zero)
            let content = transfer.bytes[(block * Limits.block)...].prefix(Limits.block)
            return BlockCodec.encode(Array(content), at: place, probe: &probe)
        }
    }
}
