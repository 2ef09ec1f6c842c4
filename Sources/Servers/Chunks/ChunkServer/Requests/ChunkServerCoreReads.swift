// Reads. Who may answer, and what:
//
//  primary, serving       its committed state, while its backups' lease holds (C11); a read that
//                         finds none requests it, and reads the disk meanwhile
//  any copy               if the request allows it: what is committed there, when that is all
//                         that the client can know of (close-to-open); so too a primary whose
//                         backups no longer answer
//  any copy of a shard    whatever it has, because a shard never changes (E7)
//  others                 no one; the client goes elsewhere or waits
//
// Invariants:
//  1. A read that carries cuts the chunk has not seen waits until the primary has committed them.
//  2. Whether this member may answer is looked at again when the bytes are there.
//  3. Bytes whose checksum is wrong never leave; their record is fetched from a peer (C17).

package import Base
import LogStore
import Replication
import Wire

struct ReadUnderWay: Sendable {
    var asker: Asker
    var request: ReadRequest
    var set: Int
    /// The primary's epoch; nil at another member.
    var epoch: Epoch?
    /// Every record up to this takes part.
    var through: RecordNumber
}

extension ReadRequest {
    /// A shard's block map is excepted, because a worker needs the committed one.
    fileprivate var readsShard: Bool { chunk.isShard && count > 0 }
}

extension ChunkServerCore {
    mutating func takeRead(_ frame: Frame, _ asker: Asker) {
        let partial = frame.kind == .pageRequest ? try? PageRequest(frame) : nil
        var asker = asker
        asker.pages = partial?.pages
        guard let request = partial?.read ?? (try? ReadRequest(frame)), request.context.hasSoundCuts
        else {
            return send(asker, Self.refusal(.invalid, .none))
        }
        guard phase.isReadable else { return send(asker, Self.refusal(.notServing, .none)) }
        let chunks = CollectionOfOne(request.chunk)
        if let status = clients.refusal(asker, request.context, chunks, .read, fences, now: now) {
            return send(asker, Self.refusal(status, .none))
        }
        guard let index = sets.index(of: request.context.set) else {
            reporter.expedite()
            return send(asker, Self.refusal(.unknownSet, .none))
        }
        guard admit(asker) else {
            return send(asker, Self.refusal(.busy, sets[index].replica.promised))
        }
        clients.noteUse(
            by: asker, request.context.session, bytes: Int(request.count) * Limits.block)
        if phase == .readOnly, let number = request.backupFrom {
            sets[index].assumeCommitted(through: number, in: request.context.epoch)
            store.commit(request.context.set, through: sets[index].replica.committed)
        }
        startRead(asker, request, index)
    }

    private static func refusal(_ status: ChunkStatus, _ epoch: Epoch) -> ReadReply {
        ReadReply(
            status: status, epoch: epoch, number: .none, blocks: 0, isLast: true, pieces: [])
    }

    /// The refusal of a block that is given up. The layer worker copies the loss (V6).
    private static func loss(of request: ReadRequest, _ epoch: Epoch) -> ReadReply {
        let extent = Extent(
            lost: request.chunk, block: request.block, start: 0, length: UInt32(Limits.block))
        var reply = refusal(.damaged, epoch)
        reply.pieces = [Piece(extent: extent, visible: extent.length)]
        return reply
    }

    private mutating func refuse(_ asker: Asker, _ status: ChunkStatus, _ index: Int) {
        if let copy = clients.takeCopy(of: asker) {
            return finish(asker, WriteReply(copy.refusal))
        }
        finish(asker, Self.refusal(status, sets[index].replica.promised))
    }

    /// An index that had to be rebuilt has lost what its checkpoint had replaced.
    @inline(never) func mayServeReads(_ index: Int, from number: RecordNumber) -> Bool {
        let replica = sets[index].replica
        return replica.mayServeReads(from: number) && !store.wasRebuilt
            && !store.hasHoles(replica.set) && !mayLackLastWrite(index)
    }

    /// Decides who answers: this member as the primary, as another member, or not.
    mutating func startRead(_ asker: Asker, _ request: ReadRequest, _ index: Int) {
        let context = request.context
        let seen = store.truncation(context.set, request.chunk)
        if context.truncation < seen { return refuse(asker, .outdated, index) }
        if isLost(request.chunk, context, index) { return refuse(asker, .damaged, index) }
        if request.readsShard {
            return readDisk(
                ReadUnderWay(
                    asker: asker, request: request, set: index, epoch: nil,
                    through: store.lastPrepared(context.set)))
        }
        let lacksCut = context.cuts.contains { $0.truncation > seen }
        let (epoch, committed, hasLease) = sets[index].readState(now: now)
        if sets[index].isServing, context.epoch == epoch {
            // The masters order the same cut. Who may only read cuts nothing.
            if lacksCut, !context.mayWrite(request.chunk) {
                return refuse(asker, .outdated, index)
            }
            if lacksCut || sets[index].trims[request.chunk] != nil {
                sets[index].trims.hold((asker, request))
                return logCuts(context, request.chunk, index)
            }
            let hasFailed = sets[index].leaseWait.hasFailed
            // The index answers a query for sizes at once, with no later check of the lease.
            if hasLease || request.count > 0 && !hasFailed {
                wantLease(index)
                return readDisk(
                    ReadUnderWay(
                        asker: asker, request: request, set: index, epoch: epoch,
                        through: committed))
            }
            // An idle set keeps a member that its primary cannot reach (C22). After one wait has
            // failed, reads are therefore answered at once, as on a backup.
            guard hasFailed else { return awaitLease(.unread((asker, request)), index) }
            wantLease(index)
        }
        guard let number = request.backupFrom else {
            return refuse(asker, refusal(context, index) ?? .notServing, index)
        }
        guard !sets[index].replica.mayBeDoubted(since: context.epoch) else {
            return refuse(asker, .staleEpoch, index)
        }
        guard mayServeReads(index, from: number) else {
            return refuse(asker, .notServing, index)
        }
        // Only the primary logs cuts. A cut that this replica has only prepared may be committed.
        // The masters then no longer list it, and their record number does not cover it (C13).
        guard !lacksCut, seen == store.appliedTruncation(request.chunk) else {
            return refuse(asker, .notPrimary, index)
        }
        readDisk(
            ReadUnderWay(
                asker: asker, request: request, set: index, epoch: nil, through: committed))
    }

    /// Sets that it serves as their primary, and in which epoch.
    package var served: [(set: SetID, epoch: Epoch)] {
        // A closure would get a copy of all that is here.
        var served: [(set: SetID, epoch: Epoch)] = []
        for index in sets.indices where sets[index].isServing {
            served.append((sets[index].replica.set, sets[index].replica.promised))
        }
        return served
    }
    /// Whether it may answer reads of a set that it serves (C11).
    package func hasLease(_ set: SetID, now: Instant) -> Bool {
        sets.index(of: set).map { sets[$0].replica.hasLease(now: now) } ?? false
    }

    /// Resumes or refuses the reads that wait for the primary's lease, once the wait has ended.
    mutating func wakeReads(_ index: Int) {
        let deadline = sets[index].leaseWait.deadline
        guard deadline != nil || sets[index].leaseWait.hasFailed else { return }
        let hasLease = sets[index].replica.hasLease(now: now)
        let isOver = deadline.map { $0 <= now || !sets[index].isServing } ?? false
        guard hasLease || isOver else { return }
        for waiting in sets[index].leaseWait.end(hasLease: hasLease) {
            switch waiting {
            case .unread(let read): resume(read, hasLease: hasLease, index)
            case .finished(let read, let blocks):
                finishedReads -= 1
                if hasLease, read.epoch == sets[index].replica.promised {
                    replyIfAllowed(read, blocks)
                } else {
                    resume((read.asker, read.request), hasLease: hasLease, index)
                }
            }
        }
    }

    private mutating func resume(_ read: HeldRead, hasLease: Bool, _ index: Int) {
        guard hasLease || read.request.backupFrom != nil else {
            return refuse(read.asker, .notServing, index)
        }
        startRead(read.asker, read.request, index)
    }

    /// Requests the lease, or its renewal.
    private mutating func wantLease(_ index: Int) {
        if sets[index].keepLeaseWanted(now: now) { step(index, .tick) }
    }

    private mutating func awaitLease(_ read: LeaseWait.Read, _ index: Int) {
        sets[index].leaseWait.hold(read, now: now)
        // Requests that are under way serve this read too. Their timer also ends its wait.
        if sets[index].renewsLease(now: now + LeaseWait.limit + Limits.leaseBeacon) { return }
        step(index, .wantLease)
    }

    /// The blocks that one reply can hold if they are well compressed.
    private func blocks(of request: ReadRequest) -> Range<Int> {
        let first = Int(request.block)
        return first..<first + min(Int(request.count), Self.blocksPerRead)
    }
    private static var blocksPerRead: Int { 16 }
    /// Bounds the memory for blocks that wait for a lease. Further ones are read again (S10).
    private static var mostFinishedReads: Int { 32 }

    private mutating func readDisk(_ read: ReadUnderWay) {
        let request = read.request
        if request.count == 0 { return replyStored(read) }
        let tag = pending.add(.read(read))
        let (set, through) = (request.context.set, read.epoch == nil ? read.through : nil)
        let tenant = clients.tenant(of: read.asker, request.context)
        if let pages = read.asker.pages {
            return apply(
                store.read(
                    token: tag, set: set, chunk: request.chunk, block: Int(request.block),
                    pages: pages, through: through, for: tenant))
        }
        apply(
            store.read(
                token: tag, set: set, chunk: request.chunk, blocks: blocks(of: request),
                through: through, for: tenant))
    }

    /// How much there is of each block: the index knows.
    private mutating func replyStored(_ read: ReadUnderWay) {
        let stored = store.stored(
            set: read.request.context.set, chunk: read.request.chunk,
            blocks: Int(read.request.block)..<Limits.blocksPerChunk,
            through: read.epoch == nil ? read.through : nil)
        guard let stored else { return refuse(read.asker, .damaged, read.set) }
        finish(
            read.asker,
            ReadReply(
                status: .done, epoch: sets[read.set].replica.promised, number: read.through,
                blocks: 0, isLast: true, pieces: [], stored: stored))
    }

    /// The bytes are there, or are damaged.
    mutating func finishRead(_ tag: UInt64, _ blocks: [StoredBlock]) {
        let read: ReadUnderWay
        switch pending.take(tag) {
        case .read(let waiting): read = waiting
        case .archiveRead(let asker): return finish(asker, ArchiveReply(blocks))
        case .probe(let probe, let master): return finishProbe(probe, blocks, of: master)
        case .digest(let work): return finishDigest(work, blocks)
        case .rewrite(let rewrite):
            let extent = blocks.first.flatMap { Self.whole(rewrite.request, $0) }
            return write(rewrite, extent)
        case .fold(let basis, let set, let epoch): return finishFold(basis, set, epoch, blocks)
        case .copy(let request, let set, let primary, let epoch):
            return finishCopy(request, blocks, to: primary, epoch, set)
        default: return
        }
        replyIfAllowed(read, blocks)
    }

    private mutating func replyIfAllowed(_ read: ReadUnderWay, _ blocks: [StoredBlock]) {
        if let epoch = read.epoch {
            // Tested after the data was read (C11).
            let state = sets[read.set].readState(now: now)
            guard sets[read.set].isServing, state.epoch == epoch else {
                return refuse(read.asker, .notServing, read.set)
            }
            guard state.hasLease else {
                guard finishedReads < Self.mostFinishedReads else {
                    return awaitLease(.unread((read.asker, read.request)), read.set)
                }
                finishedReads += 1
                return awaitLease(.finished(read, blocks), read.set)
            }
        } else if !read.request.readsShard {
            let first = read.request.backupFrom ?? .none
            guard mayServeReads(read.set, from: first) else {
                return refuse(read.asker, .notServing, read.set)
            }
        }
        reply(read, blocks)
    }

    /// As many whole blocks as fit one frame; the first block in several frames where it must.
    private mutating func reply(_ read: ReadUnderWay, _ blocks: [StoredBlock]) {
        if let copy = clients.takeCopy(of: read.asker) {
            return write(copy, blocks, read.asker)
        }
        var pieces: [Piece] = []
        var size = 0
        var answered: UInt16 = 0
        // A permit for a frozen layer may be that of a clone, and never allows writes (V39).
        let isConfined = !read.request.context.mayWrite(read.request.chunk)
        for block in blocks {
            guard case .pieces(let stored) = isConfined ? block.withoutHiddenBytes : block else {
                break
            }
            let more = stored.reduce(0) { $0 + $1.extent.payload.count }
            let fits =
                size + more <= Limits.framePayload && pieces.count + stored.count <= Self.pieces
            guard fits || answered == 0 else { break }
            size += more
            answered += 1
            pieces += stored
            if !fits { break }
        }
        load.add(bytes: size, now: now)
        let epoch = sets[read.set].replica.promised
        if blocks.first == .lost { return finish(read.asker, Self.loss(of: read.request, epoch)) }
        guard answered > 0 else { return refuse(read.asker, .damaged, read.set) }
        if let narrowed = read.asker.pages.flatMap({ PageRequest.narrow(pieces, to: $0) }) {
            (pieces, answered) = (narrowed, 0)
        }
        var rest = pieces[...]
        while true {
            let page = takePage(&rest)
            let reply = ReadReply(
                status: .done, epoch: epoch, number: read.through, blocks: answered,
                isLast: rest.isEmpty, pieces: page)
            if rest.isEmpty { return finish(read.asker, reply) }
            send(read.asker, reply)
        }
    }

    /// Pieces in one reply.
    private static var pieces: Int { 1_024 }

    /// Takes the pieces of one frame from the front.
    private func takePage(_ rest: inout ArraySlice<Piece>) -> [Piece] {
        var size = 0
        let page = rest.prefix(Self.pieces).prefix { piece in
            size += piece.extent.payload.count
            return size <= Limits.framePayload
        }
        rest = rest.dropFirst(page.count)
        return Array(page)
    }
}
