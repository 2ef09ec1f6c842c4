// Writes: of clients, and the drops and cuts that the masters order.
//
// A write is checked when it comes, and again when its turn comes: while its set reconciles, or
// has too much under way, it waits in the set's queue (S10).
// Invariants:
//  1. The cuts that a request carries, and the chunk has not seen, are logged before it; each
//     truncation of a chunk is logged once.
//  2. A write is refused for lack of space only before it gets a record number (C20).
//  3. A write whose number was committed before is answered with it, never logged again (C15).
//  4. Nothing of a fenced session gets a number (C16).
//  5. No write gets a number under a permit that is void or expired (V10).

import Base
import LogStore
import Replication
import Wire

/// A client's write that waits for its set.
struct PendingWrite: Sendable {
    var asker: Asker
    var tenant: Tenant
    var request: WriteRequest
    /// Stored bytes.
    var size: Int
    var kind = Kind.write

    enum Kind: Hashable, Sendable {
        case write
        case fill(needsChunk: Bool)
        /// A write to one block, which must exist or be filled first.
        case overlay(fill: Extent?)
    }
}

extension ChunkServerCore {
    mutating func takeWrite(_ frame: Frame, _ asker: Asker) {
        guard phase == .serving else { return send(asker, WriteReply(.notServing)) }
        let fill = frame.kind == .fillRequest ? try? FillRequest(frame) : nil
        // Only the layer worker copies lost blocks.
        let mayLose = fill != nil && clients.hasCellKey(asker)
        guard let request = fill?.write ?? (try? WriteRequest(frame)),
            isWellFormed(request, allowsLoss: mayLose), fill?.hasDistinctBlocks ?? true
        else { return send(asker, WriteReply(.invalid)) }
        let kind = fill.map { PendingWrite.Kind.fill(needsChunk: $0.needsChunk) } ?? .write
        enqueue(request, kind, size: frame.payload.count, asker)
    }

    /// Queues a well-formed write for its set, or refuses it.
    mutating func enqueue(
        _ request: WriteRequest, _ kind: PendingWrite.Kind, size: Int, _ asker: Asker
    ) {
        let chunks = request.extents.lazy.map(\.chunk)
        if let status = clients.refusal(asker, request.context, chunks, .write, fences, now: now) {
            return send(asker, WriteReply(status))
        }
        guard let index = sets.index(of: request.context.set) else {
            reporter.expedite()
            return send(asker, WriteReply(.unknownSet))
        }
        let isFenced = fences.contains(request.context.session)
        if let status = isFenced ? .fenced : refusal(request.context, index) {
            return send(asker, WriteReply(status, sets[index].replica.promised))
        }
        let tenant = clients.tenant(of: asker, request.context)
        guard backlog.hasRoom(for: size, of: tenant), admit(asker) else {
            return send(asker, WriteReply(.busy, sets[index].replica.promised))
        }
        clients.noteUse(
            by: asker, request.context.session,
            bytes: request.extents.reduce(0) { $0 + Int($1.length) })
        let write = PendingWrite(
            asker: asker, tenant: tenant, request: request, size: size, kind: kind)
        sets[index].waiting.append(write, of: tenant)
        backlog.add(write, to: index)
    }

    /// Extents with good checksums, of one chunk if there are cuts: truncation and cuts are said
    /// once for all.
    func isWellFormed(_ request: WriteRequest, allowsLoss: Bool) -> Bool {
        let chunk = request.extents[0].chunk
        return request.extents.allSatisfy {
            ($0.chunk == chunk || request.context.cuts.isEmpty) && ($0.codec != .lost || allowsLoss)
                && isSound(.write($0))
        }
            && request.context.hasSoundCuts
            && request.context.session != .none
            && request.sequence.rawValue < .max - UInt64(request.extents.count)
    }

    /// Why the primary of a set would not take the request; nil if it may wait for its turn.
    func refusal(_ context: ChunkContext, _ index: Int) -> ChunkStatus? {
        let promised = sets[index].replica.promised
        if context.epoch < promised { return .staleEpoch }
        // The masters' order is still on its way here.
        if context.epoch > promised || fences.isOutdated(for: context) { return .notServing }
        return sets[index].replica.isPrimary ? nil : .notPrimary
    }

    // MARK: the queue of a set

    mutating func drainQueues() {
        backlog.retrySpace()
        while let index = backlog.nextReady() {
            // The report says whether the set's writes wait for space.
            reporter.noteChange(index)
            for read in sets[index].trims.takeReads() { startRead(read.asker, read.request, index) }
            drainQueue(index)
        }
    }

    /// Has the writes whose turn has come numbered; small ones together, so that they travel to
    /// the backups in one frame.
    private mutating func drainQueue(_ index: Int) {
        var taken: [WriteDraft] = []
        var (bytes, records) = (0, 0)
        var hasAdvanced = false
        while let write = sets[index].waiting.first {
            bytes += write.size
            records += write.request.extents.count
            if bytes > Limits.frameData || records > ReplicationMessage.records {
                number(&taken, index)
                (bytes, records) = (write.size, write.request.extents.count)
            }
            let isLost = sets[index].replica.isBackup
            let takesWrites = sets[index].replica.takesWrites
            if !isLost, takesWrites, awaitsSpace(write.size, index) {
                // Meanwhile the client's credit runs out.
                backlog.awaitSpace(index)
                break
            }
            guard isLost || (takesWrites && hasCredit(index)) else {
                if takesWrites { backlog.awaitCredit(index, hasAdvanced: hasAdvanced) }
                break
            }
            _ = sets[index].waiting.popFirst()
            backlog.remove(write)
            hasAdvanced = true
            if let status = isLost ? .notPrimary : start(write, index, &taken) {
                finish(write.asker, WriteReply(status, sets[index].replica.promised))
            }
        }
        number(&taken, index)
    }

    mutating func number(_ taken: inout [WriteDraft], _ index: Int) {
        if !taken.isEmpty { step(index, .writes(exchange(&taken, with: []))) }
    }

    /// Whether new data waits: for the cleaner's room, for what folding gives back here or at
    /// another member, or for the word of one that was full.
    private mutating func awaitsSpace(_ bytes: Int, _ index: Int) -> Bool {
        let others = sets[index].replica.othersFill
        let isKnown = sets[index].replica.isFillFresh(now: now)
        if others != .roomy { sets.askWhoIsFull(index, now: now) }
        if store.hasRoom(forData: bytes) {
            return store.isShort || others == .folding || (others == .full && !isKnown)
        }
        return store.fill == .folding && !(others == .full && isKnown)
    }

    /// Takes a write whose turn has come among those to be numbered; the status if that cannot be.
    private mutating func start(
        _ write: PendingWrite, _ index: Int, _ taken: inout [WriteDraft]
    ) -> ChunkStatus? {
        let request = write.request
        let context = request.context
        let set = context.set
        guard !isFenced(context.session, index) else { return .fenced }
        var checked: ChunkID?
        for chunk in request.extents.lazy.map(\.chunk) where chunk != checked {
            if clients.permits.hasLapsed(for: chunk, context, now: now) { return .unpermitted }
            guard context.truncation >= truncation(of: chunk, index) else { return .outdated }
            guard !isLost(chunk, context, index) else { return .invalid }
            checked = chunk
        }
        if case .fill(let needsChunk) = write.kind {
            return startFill(write, needsChunk: needsChunk, index, &taken)
        }
        var drafts: [RecordDraft] = []
        var hasNew = false
        var known = RecordNumber.none
        var sequence = request.sequence
        for extent in request.extents {
            defer { sequence = sequence.next }
            let duplicate = store.duplicate(set, context.session, sequence)
            switch duplicate {
            case .known(let number) where number <= sets[index].replica.committed:
                known = max(known, number)
            case .forgotten: known = max(known, sets[index].replica.committed)
            case .known, .new:
                if duplicate == .new { hasNew = true }
                // The replica knows the ones that are under way.
                drafts.append(
                    RecordDraft(
                        session: context.session, sequence: sequence,
                        firstUnacked: request.firstUnacked, truncation: context.truncation,
                        body: .write(extent)))
            }
        }
        guard !drafts.isEmpty else {
            let epoch = sets[index].replica.promised
            finish(write.asker, WriteReply(status: .done, epoch: epoch, number: known))
            return nil
        }
        // What is under way already has its room.
        let hasRoom =
            store.hasRoom(forData: write.size) && sets[index].replica.othersFill == .roomy
        guard hasRoom || !hasNew else { return .noSpace }
        let chunk = request.extents[0].chunk
        if case .overlay(let fill) = write.kind,
            let status = prepend(fill, to: &drafts, of: request, index, &taken)
        {
            return status
        }
        if context.cuts.contains(where: { $0.truncation > truncation(of: chunk, index) }) {
            number(&taken, index)
            logCuts(context, chunk, index)
        }
        fences.noteWriter(context.session, of: index)
        let tag = pending.add(.write(write.asker, set: index))
        taken.append(WriteDraft(tag: tag, drafts))
        return nil
    }

    /// The end of a record that this core gave to a replica.
    mutating func finishWrite(_ tag: UInt64, _ outcome: WriteOutcome) {
        switch pending.take(tag) {
        case .write(let asker, let index):
            let epoch = sets[index].replica.promised
            switch outcome {
            case .committed(let number):
                finish(asker, WriteReply(status: .done, epoch: epoch, number: number))
            case .notPrimary:
                finish(asker, WriteReply(.notPrimary, epoch))
            }
        case .trim(let cut, let index): finishTrim(cut, index, outcome)
        case .ends(let ends):
            if outcome != .notPrimary { finishEnds(ends) }
        case .drop(let order):
            reporter.finishDrop(order, isDone: outcome != .notPrimary)
        case .folded: if case .committed = outcome { store.noteFold() } else { store.skipFold() }
        case .archiveWrite(let master, let request):
            answerArchiveWrite(request, of: master, outcome == .notPrimary ? .notPrimary : .done)
        default: break
        }
    }

    /// Whether the chunk's set is lost (C29), or the store would ignore a write to the chunk after
    /// a restore: it remembers an earlier drop, or another set has a chunk with this identifier.
    func isLost(_ chunk: ChunkID, _ context: ChunkContext, _ index: Int) -> Bool {
        context.truncation >= chunk.version &+ Limits.loadedTruncations && store.isDropped(chunk)
            || store.isForeign(chunk, to: context.set) || sets[index].replica.isLost
    }

    // MARK: cuts

    /// The highest truncation of a chunk that the serving primary has logged: all it did not log
    /// itself was committed before it served (C8).
    private func truncation(of chunk: ChunkID, _ index: Int) -> UInt32 {
        max(store.appliedTruncation(chunk), sets[index].trims[chunk] ?? 0)
    }

    /// Logs the cuts that the chunk has not seen.
    mutating func logCuts(_ context: ChunkContext, _ chunk: ChunkID, _ index: Int) {
        let unseen = context.cuts.sorted { $0.truncation < $1.truncation }
        for cut in unseen where cut.truncation > truncation(of: chunk, index) {
            logTrim(
                CutOrder(
                    set: context.set, chunk: chunk, truncation: cut.truncation,
                    from: UInt32(cut.size)),
                index)
        }
    }

    private mutating func logTrim(_ cut: CutOrder, _ index: Int) {
        sets[index].trims.begin(cut)
        let trim = RecordBody.trim(cut.chunk, truncation: cut.truncation, from: cut.from)
        submit(RecordDraft(trim, truncation: cut.truncation), index, for: .trim(cut, set: index))
    }

    private mutating func finishTrim(_ cut: CutOrder, _ index: Int, _ outcome: WriteOutcome) {
        sets[index].trims.finish(cut)
        if outcome != .notPrimary { reporter.finishCut(cut) }
        backlog.wake(index)
    }

    // MARK: orders

    /// Drops chunks by order of the masters' log (S6), once the set can take it.
    mutating func carryOut(_ drop: DropOrder) {
        guard let index = sets.index(of: drop.set), sets[index].replica.takesWrites,
            store.takesNumbered(data: 0), reporter.beginDrop(drop.order)
        else { return }
        submit(RecordDraft(.drop(drop.chunks)), index, for: .drop(order: drop.order))
    }

    /// Logs a cut by order of the masters, or confirms one that is committed.
    mutating func carryOut(_ cut: CutOrder) {
        guard let index = sets.index(of: cut.set), sets[index].replica.takesWrites,
            store.takesNumbered(data: 0)
        else { return }
        if truncation(of: cut.chunk, index) < cut.truncation {
            logTrim(cut, index)
        } else if sets[index].trims[cut.chunk] == nil {
            reporter.finishCut(cut)
        }
    }

    /// Finds where files end whose clients are gone (K5). These can begin no more writes: what is
    /// under way is committed before the record that this logs in each set.
    mutating func find(_ ends: [CutOrder]) {
        let new = ends.filter { !reporter.confirmations.hasFound($0) }
        for (set, ends) in Dictionary(grouping: new, by: \.set).sorted(by: { $0.key < $1.key }) {
            // Where records are missing, another member may have them yet.
            guard let index = sets.index(of: set), sets[index].replica.takesWrites,
                store.takesNumbered(data: 0), !store.hasHoles(set)
            else { continue }
            submit(RecordDraft(.nothing), index, for: .ends(ends))
        }
    }
    private mutating func finishEnds(_ ends: [CutOrder]) {
        for var end in ends {
            end.from = store.contentEnd(of: end.chunk, from: end.from)
            reporter.found(end)
        }
    }
}
