// The write path: bytes are buffered, encoded as extents and queued for their replica sets.
//
// Invariant: compression and checksums run without a lock, on the thread that writes or flushes. If
// the host has spare cores, those encode the blocks of a stream, and its thread only copies them.

import Base
import Blocks
import ClientPure
import ClientSessions
import Platform
import Wire

/// Turns writes into extents. The `Flusher` makes them durable.
final class ChunkWriter: Sendable {
    private let files: FileMetadata
    private let filler: BlockFiller
    private let queues: WriteQueues
    private let cache: Monitor<BlockCache>
    private let budget: WriteBudget
    private let flushList: FlushList
    /// Its order keeps the blocks of a stream adjacent in requests and on disk.
    private let encoders = WorkSequence()

    init(
        files: FileMetadata, filler: BlockFiller, queues: WriteQueues, cache: Monitor<BlockCache>,
        budget: WriteBudget, flushList: FlushList
    ) {
        self.files = files
        self.filler = filler
        self.queues = queues
        self.cache = cache
        self.budget = budget
        self.flushList = flushList
    }

    /// Buffers bytes. The caller has called `beginWrite`. Without `defersFills`, a block that needs
    /// a fill is sent at once. Returns the number of bytes accepted; an error is thrown only if
    /// there are none.
    func write(
        _ bytes: UnsafeRawBufferPointer, to node: OpenInode, at offset: UInt64, _ now: Timestamp,
        defersFills: Bool, _ deadline: Deadline
    ) throws(FileError) -> Int {
        var waits: [(SetID, WriteJob)] = []
        var unencoded: [SealedBlock] = []
        func submit() {
            enqueue(exchange(&waits, with: []))
            encodeLater(exchange(&unencoded, with: []), of: node)
        }
        defer { submit() }
        let (modified, failures, isSending) = node.note { state in
            state.writes.noteTime(isExplicit: false)
            state.writes.noteStart(at: offset, size: state.size, isClean: state.buffer.isClean)
            return (state.date(now), state.buffer.failures, state.buffer.hasOpenFlights)
        }
        // A lone small write would only pay for the wake-up of another thread.
        let encodesLater = (isSending || bytes.count > Limits.frameData) && Resources.hasSpareCores
        var taken = 0
        do throws(FileError) {
            for span in FileBlock.spans(at: offset, count: bytes.count) {
                if !budget.hasRoom(node.inode) {
                    submit()
                    flushList.wake()
                    try budget.waitForRoom(node.inode, deadline)
                }
                let part = UnsafeRawBufferPointer(
                    rebasing: bytes[span.offset..<span.offset + span.range.count])
                if span.isWhole, encodesLater {
                    // This call must report a refusal, as in `sendWhole`.
                    _ = try files.allocate(span.block.chunk, of: node, deadline)
                }
                if span.isWhole, !encodesLater,
                    let job = try sendWhole(part, span.block, of: node, modified, deadline)
                {
                    waits.append(job)
                    taken += part.count
                } else {
                    let isDue = buffer(part, span, of: node, modified, defersFills: defersFills)
                    taken += part.count
                    var fills: BlockFiller.Attachments?
                    if isDue, let sealed = try seal([span.block], of: node, &fills, deadline) {
                        if encodesLater {
                            unencoded.append(sealed)
                        } else {
                            waits += encode(sealed, of: node)
                        }
                    }
                }
                if waits.count >= 2 || unencoded.count * Limits.block >= Limits.frameData {
                    submit()
                }
            }
        } catch {
            if taken == 0 { throw error }
        }
        node.note { state in
            guard state.buffer.failures == failures else { return }
            state.writes.noteWrite(offset..<offset + UInt64(taken), known: state.attributes.size)
        }
        return taken
    }

    /// Buffers bytes of one block. Returns whether the block should be sealed now.
    private func buffer(
        _ bytes: UnsafeRawBufferPointer, _ span: BlockSpan, of node: OpenInode,
        _ modified: Timestamp, defersFills: Bool
    ) -> Bool {
        let isDue = node.change { state in
            state.reads.poison(span.block)
            let isFull = state.buffer.write(
                bytes, to: span.block, at: span.range.lowerBound, now: BootClock.now(),
                modified: modified)
            return isFull || !defersFills && state.hiddenContent(of: span.block) != .nothing
        }
        forget(span.block, of: node)
        return isDue
    }

    /// Encodes a whole block directly from the caller's memory. Returns nil if earlier bytes of the
    /// block are in flight.
    private func sendWhole(
        _ bytes: UnsafeRawBufferPointer, _ block: FileBlock, of node: OpenInode,
        _ modified: Timestamp, _ deadline: Deadline
    ) throws(FileError) -> (SetID, WriteJob)? {
        while true {
            let session = node.session
            let place = try files.allocate(block.chunk, of: node, deadline)
            let claim = node.change { state -> Claim in
                guard state.session === session, state.map.place(of: block.chunk) == .at(place)
                else { return .moved }
                let now = BootClock.now()
                guard state.buffer.claim(block, now: now, modified: modified) else {
                    return .refused
                }
                state.reads.poison(block)
                let end = block.offset + UInt64(bytes.count)
                return .ticket(Ticket(state, place, block, end: end))
            }
            forget(block, of: node)
            switch claim {
            case .moved: continue
            case .refused: return nil
            case .ticket(var ticket):
                let extent = BlockCodec.encode(
                    bytes, at: ticket.place(from: 0), probe: &ticket.probe)
                node.change { state in
                    state.buffer.launch(block, [extent])
                    state.writes.noteCompression(ticket.probe)
                    // A fetch that started after the claim returns the old content.
                    state.reads.poison(block)
                }
                forget(block, of: node)
                return (place.set, ticket.job(extent, node))
            }
        }
    }
    private enum Claim {
        /// The file was truncated or has resumed after the chunk was located.
        case moved
        case refused
        case ticket(Ticket)
    }

    private enum Sealing {
        case moved
        case needsFill
        case refused
        case sealed(Ticket, [Run])
    }

    /// Dirty bytes that must be encoded and launched. Readers see them meanwhile.
    private struct SealedBlock {
        let set: SetID
        var ticket: Ticket
        let runs: [Run]

        mutating func encode() -> [Extent] {
            runs.map { run in
                BlockCodec.encode(
                    run.bytes, at: ticket.place(from: run.start), probe: &ticket.probe)
            }
        }
    }

    /// Takes the dirty bytes of the first block. Returns nil if the block is clean or must wait. If
    /// it needs a fill, the other blocks are filled with it. Unless `fills` is nil, the fills are
    /// kept there, and travel with their writes.
    private func seal(
        _ blocks: ArraySlice<FileBlock>, of node: OpenInode,
        _ fills: inout BlockFiller.Attachments?, _ deadline: Deadline
    ) throws(FileError) -> SealedBlock? {
        let block = blocks[blocks.startIndex]
        while true {
            let session = node.session
            let place: LayoutChunk
            let sealing: Sealing
            do throws(FileError) {
                place = try files.allocate(block.chunk, of: node, deadline)
                sealing = node.change { Self.seal(block, at: place, in: session, fills, &$0) }
                if case .needsFill = sealing {
                    if fills != nil, mayAttachFills(of: node, to: place.set, session) {
                        fills = try filler.prepare(blocks, for: place, of: node, session, deadline)
                    } else {
                        try filler.fill(blocks, into: place, of: node, session, deadline)
                    }
                }
            } catch {
                if error == .interrupted || error == .timedOut { throw error }
                if error == .io, session.isDead { continue }
                // The masters' disks are full. No handle could report a closed file's loss.
                if error == .noSpace, node.inspect({ $0.buffer.isDeferred }) { throw error }
                node.change { $0.buffer.drop(block, error) }
                return nil
            }
            if case .refused = sealing { return nil }
            guard case .sealed(let ticket, let runs) = sealing else { continue }
            return SealedBlock(set: place.set, ticket: ticket, runs: runs)
        }
    }

    private func encode(_ sealed: consuming SealedBlock, of node: OpenInode) -> [(SetID, WriteJob)]
    {
        let extents = sealed.encode()
        return launch(extents, sealed.ticket, to: sealed.set, of: node)
    }

    /// Encodes and queues blocks on another thread. Waits only while all cores are behind.
    private func encodeLater(_ blocks: [SealedBlock], of node: OpenInode) {
        guard let first = blocks.first else { return }
        encoders.add(backlog: 2 * Resources.cores) { [self] in
            var probe = first.ticket.probe
            let encoded = blocks.map { block -> (SealedBlock, [Extent]) in
                var block = block
                block.ticket.probe = probe
                let extents = block.encode()
                probe = block.ticket.probe
                return (block, extents)
            }
            return { [self] in
                enqueue(encoded.flatMap { launch($1, $0.ticket, to: $0.set, of: node) })
            }
        }
    }

    private func launch(_ extents: [Extent], _ ticket: Ticket, to set: SetID, of node: OpenInode)
        -> [(SetID, WriteJob)]
    {
        node.change { state in
            state.buffer.launch(ticket.block, extents)
            state.writes.noteCompression(ticket.probe)
        }
        return extents.map { (set, ticket.job($0, node)) }
    }

    /// A closed file is filled first, because its writes must stay buffered if a disk is full.
    private func mayAttachFills(of node: OpenInode, to set: SetID, _ session: ClientSession) -> Bool
    {
        queues.takesFills(for: set, session) && !node.inspect { $0.buffer.isDeferred }
    }

    private static func seal(
        _ block: FileBlock, at place: LayoutChunk, in session: ClientSession,
        _ fills: BlockFiller.Attachments?, _ state: inout InodeState
    ) -> Sealing {
        guard state.session === session, state.map.place(of: block.chunk) == .at(place) else {
            return .moved
        }
        var ticket = Ticket(state, place, block)
        if state.hiddenContent(of: block) != .nothing {
            ticket.fill = fills?.fill(of: block, truncation: ticket.truncation)
            if ticket.fill == nil { return .needsFill }
        }
        guard let runs = state.buffer.seal(block) else { return .refused }
        return .sealed(ticket, runs)
    }

    /// The context that the extents of one block share.
    private struct Ticket {
        let session: ClientSession
        let chunk: ChunkID
        let block: FileBlock
        let truncation: UInt32
        let cuts: [Cut]
        let end: UInt64
        let modified: Timestamp
        var probe: CompressionProbe
        var fill: OverlayWrite.Fill?

        /// `end` is the minimum size of the file with these extents.
        init(
            _ state: InodeState, _ place: LayoutChunk, _ block: FileBlock, end: UInt64 = 0
        ) {
            session = state.session
            chunk = place.chunk
            self.block = block
            truncation = state.map.truncation
            cuts = state.map.cuts(of: block.chunk)
            self.end = max(state.size, end)
            modified = state.shown.modified
            probe = state.writes.probe
        }
        func place(from start: Int) -> ExtentPlace {
            ExtentPlace(
                chunk: chunk, block: block.blockInChunk, start: UInt32(start), fileEnd: end,
                modified: modified)
        }
        func job(_ extent: Extent, _ node: OpenInode) -> WriteJob {
            WriteJob(
                node: node, session: session, block: block, extent: extent, truncation: truncation,
                cuts: cuts, fill: fill)
        }
    }

    /// Adds extents to the queues of their replica sets.
    private func enqueue(_ jobs: [(SetID, WriteJob)]) {
        var rest = jobs[...]
        while let (set, first) = rest.first {
            let same = rest.prefix { $0.0 == set && $0.1.session === first.session }
            queues.add(same.map { $0.1 }, to: set, session: first.session)
            rest = rest.dropFirst(same.count)
        }
    }

    /// Encodes blocks and sends them in ascending order, so that they share requests. If the send
    /// `isAwaited` and small, each fill shares a request with its write.
    func send(
        _ blocks: [FileBlock], of node: OpenInode, isAwaited: Bool = false, _ deadline: Deadline
    ) throws(FileError) {
        var waits: [(SetID, WriteJob)] = []
        defer { enqueue(waits) }
        let blocks = blocks.sorted()
        let isUrgent = isAwaited && blocks.count <= BlockFiller.Attachments.most
        var fills = isUrgent ? BlockFiller.Attachments() : nil
        for index in blocks.indices {
            let next = blocks[index...].prefix(BlockFiller.batch)
            if let sealed = try seal(next, of: node, &fills, deadline) {
                waits += encode(sealed, of: node)
            }
            if waits.count >= WriteRequest.extents {
                enqueue(waits)
                waits = []
            }
        }
    }

    private func forget(_ block: FileBlock, of node: OpenInode) {
        cache.withLock { $0.remove(node.inode, block) }
    }
}
