// The second half of a scrub: the primary of a set compares the copies, some blocks at a time, as
// of one committed record (C18). A member that has not committed it yet answers when it has, and
// takes nothing later into account, so copies that are alike always look alike.
//
//   all alike             on to the next blocks
//   one has no digest     its records are damaged (C17), or the log went on: again, a little later
//   most agree            they are right: the primary writes the block anew as they have it, as a
//                         record of its own, and all are alike again
//   no majority           the copy with the highest record is right: the others lost a write
//   most lack the block   in a cell with volumes, zeros would hide a lower layer (V4): the others
//                         replace the block's records with empty ones
//   neither decides       nothing is changed; an operator must look: the dispute stays in the
//                         status until a later pass finds the copies alike
//
// Invariants:
//  1. What is written anew is the content as of a record after which nothing changed the chunk.
//  2. One comparison is under way at a time. A set whose members keep silent is skipped, because
//     this disk may have left it without being told.

import Base
import LogStore
import Replication
import Wire

/// Blocks whose content is being read for a comparison.
struct DigestWork: Sendable {
    var request: CompareRequest
    var set: Int
    var epoch: Epoch
    var blocks: UInt16
    var newest: [RecordNumber]
    /// Who asked; nil: this disk.
    var asker: DiskID?
}

extension ChunkServerCore {
    private static var compareTimeout: Interval { .seconds(5) }
    private static var comparePause: Interval { .milliseconds(200) }

    /// Starts the next comparison if it is due.
    mutating func compareCopies(_ wall: Timestamp) {
        guard store.isComparing else {
            if scrub.set != nil { scrub.move(to: nil) }
            return
        }
        if let open = scrub.open {
            if !sets[open.set].isServing || sets[open.set].replica.promised != open.epoch {
                compareAgain()
            } else if open.deadline <= now {
                scrub.noteSilence()
            } else {
                return
            }
        }
        guard store.mayCompare(now: now) else { return }
        for _ in 0..<Self.setsPerTurn {
            if let (index, request) = nextComparison() { return begin(request, index) }
            if let set = scrub.set { store.noteCompared(set) }
            guard let next = sets.successor(of: store.comparedThrough) else {
                scrub.move(to: nil)
                return store.endComparison(now: now, wall: wall)
            }
            scrub.move(to: next, chunks: comparable(next) == nil ? [] : store.chunks(of: next))
        }
        store.holdComparison(until: now + .milliseconds(1))
    }

    private mutating func compareAgain() {
        scrub.retry()
        store.holdComparison(until: now + Self.comparePause)
    }

    /// The next blocks of the current set; nil at its end.
    private mutating func nextComparison() -> (Int, CompareRequest)? {
        guard let set = scrub.set, let index = comparable(set) else { return nil }
        while let chunk = scrub.chunk {
            guard let blocks = scrub.nextBlocks(count: store.blockCount(chunk)) else { continue }
            let request = CompareRequest(
                chunk: chunk, first: UInt16(blocks.lowerBound), count: UInt8(blocks.count),
                number: store.committed(set))
            return (index, request)
        }
        return nil
    }

    /// The position of a set, if this disk is its serving primary and it has backups.
    private func comparable(_ set: SetID) -> Int? {
        guard let index = sets.index(of: set), sets[index].isServing,
            sets[index].replica.configuration?.backups.isEmpty == false
        else { return nil }
        return index
    }

    private mutating func begin(_ request: CompareRequest, _ index: Int) {
        let replica = sets[index].replica
        scrub.begin(
            Comparison(
                request: request, set: index, epoch: replica.promised,
                truncation: store.truncation(replica.set, request.chunk),
                deadline: now + Self.compareTimeout))
        store.holdComparison(until: now + Self.compareTimeout)
        for backup in replica.configuration?.backups ?? [] {
            send(.compare(request), to: backup, index)
        }
        digest(request, index, for: nil)
    }

    private mutating func send(_ body: ReplicationBody, to disk: DiskID, _ index: Int) {
        let replica = sets[index].replica
        send(
            ReplicationMessage(
                set: replica.set, sender: self.disk, receiver: disk, epoch: replica.promised,
                body: body))
    }

    // MARK: a member

    /// The primary asks; the answer waits until the record is committed here.
    mutating func takeCompare(
        _ request: CompareRequest, from sender: DiskID, _ epoch: Epoch, _ index: Int
    ) {
        if store.committed(sets[index].replica.set) < request.number {
            scrub.hold(.init(request: request, primary: sender, epoch: epoch), index)
        } else {
            digest(request, index, for: sender)
        }
    }

    /// Every record up to this is committed; what waits for one of them is looked at on the way.
    mutating func commit(through number: RecordNumber, _ index: Int) {
        let set = sets[index].replica.set
        if let held = scrub.release(index, through: number) {
            store.commit(set, through: held.request.number)
            if sets[index].replica.promised == held.epoch {
                digest(held.request, index, for: held.primary)
            }
        }
        store.commit(set, through: number)
    }

    /// Reads what there is, as of now: the record must be the last that is committed.
    private mutating func digest(_ request: CompareRequest, _ index: Int, for asker: DiskID?) {
        let replica = sets[index].replica
        var work = DigestWork(
            request: request, set: index, epoch: replica.promised,
            blocks: UInt16(store.blockCount(request.chunk)), newest: [], asker: asker)
        guard store.committed(replica.set) == request.number,
            mayServeReads(index, from: request.number)
        else { return finish(work, []) }
        work.newest = request.range.map { store.newest(request.chunk, $0) }
        read(request, for: .digest(work), replica.set)
    }

    mutating func finishDigest(_ work: DigestWork, _ blocks: [StoredBlock]) {
        let digests = zip(blocks, work.newest).map { block, newest in
            block.digest.map { BlockDigest(content: $0, newest: newest) }
        }
        finish(work, digests)
    }

    private mutating func finish(_ work: DigestWork, _ digests: [BlockDigest?]) {
        guard sets[work.set].replica.promised == work.epoch else { return }
        let answer = CompareAnswer(request: work.request, blocks: work.blocks, digests: digests)
        if let asker = work.asker {
            send(.compared(answer), to: asker, work.set)
        } else {
            takeCompared(answer, from: disk, work.epoch, work.set)
        }
    }

    // MARK: the verdict

    mutating func takeCompared(
        _ answer: CompareAnswer, from sender: DiskID, _ epoch: Epoch, _ index: Int
    ) {
        guard let open = scrub.open, open.set == index, open.epoch == epoch,
            open.request == answer.request, !open.answers.contains(where: { $0.disk == sender }),
            let members = sets[index].replica.configuration?.members, members.contains(sender)
        else { return }
        guard let open = scrub.add(answer, from: sender), open.answers.count == members.count else {
            return
        }
        let isClear = open.answers.allSatisfy { answer in
            !answer.digests.isEmpty && answer.digests.allSatisfy { $0 != nil }
        }
        guard isClear else { return compareAgain() }
        scrub.finish()
        for (offset, block) in open.request.range.enumerated() {
            let digests = open.answers.compactMap { answer in
                answer.digests[offset].map { (disk: answer.disk, digest: $0) }
            }
            if Set(digests.map { version($0.digest) }).count > 1 { settle(open, block, digests) }
        }
        store.noteCompared(
            bytes: store.storedBytes(open.request.chunk, open.request.range), now: now)
    }

    /// What must be equal on all members; nil for an absent block, where that differs from zeros.
    private func version(_ digest: BlockDigest) -> Checksum? {
        hasVolumes && digest.newest == .none ? nil : digest.content
    }

    /// Copies of a block differ, and the checksums of all are right.
    private mutating func settle(
        _ open: Comparison, _ block: Int, _ digests: [(disk: DiskID, digest: BlockDigest)]
    ) {
        let replica = sets[open.set].replica
        let versions = digests.map { version($0.digest) }
        let newest = digests.map(\.digest.newest).max() ?? .none
        // Where one has the bytes they are not lost.
        let known = digests.filter { $0.digest.content != StoredBlock.lostDigest }
        let last = known.filter { $0.digest.newest == newest }
        var right = known.first { copy in
            versions.count { $0 == version(copy.digest) } * 2 > digests.count
        }
        if right == nil, Set(last.map(\.digest.content)).count == 1 { right = last.first }
        let own = digests.first { $0.disk == disk }?.digest
        let correct = right.flatMap { version($0.digest) }
        let odd = digests.filter { right == nil || version($0.digest) != correct }
        let verdict =
            right == nil
            ? "the correct replica cannot be determined"
            : "the block is rewritten from the majority or from the latest records"
        alarm(
            "set \(replica.set) chunk \(open.request.chunk) block \(block): copies differ at "
                + "record \(open.request.number), on disks "
                + odd.map { "\($0.disk)" }.joined(separator: ", ") + ": " + verdict)
        store.noteDifference(isDisputed: right == nil)
        guard let own, let right else { return }
        var request = open.request
        (request.first, request.count) = (UInt16(block), 1)
        guard correct != nil else {
            for copy in odd {
                request.number = copy.digest.newest
                if copy.disk == disk {
                    distrust(request, open.set)
                } else {
                    send(.distrust(request), to: copy.disk, open.set)
                }
            }
            return
        }
        let rewrite = Rewrite(
            request: request, set: open.set, epoch: open.epoch, truncation: open.truncation,
            newest: own.newest, content: right.digest.content)
        if own.content == right.digest.content {
            read(request, for: .rewrite(rewrite), replica.set)
        } else {
            scrub.awaitContent(of: rewrite)
            send(.copy(request), to: right.disk, open.set)
        }
    }

    mutating func distrust(_ request: CompareRequest, _ index: Int) {
        guard store.newest(request.chunk, Int(request.first)) == request.number else { return }
        let outputs = store.distrust(sets[index].replica.set, request.chunk, block: request.first)
        apply(outputs)
        // A member that still had such a record in its log would send it back.
        for case .damaged(_, _, let number) in outputs { step(index, .loaded(number, .superseded)) }
    }

    mutating func read(_ request: CompareRequest, for waiter: Waiter, _ set: SetID) {
        let tag = pending.add(waiter)
        apply(
            store.read(
                token: tag, set: set, chunk: request.chunk, blocks: request.range, isExact: true))
    }

    /// Sends a block to the primary, which verifies its checksum.
    mutating func finishCopy(
        _ request: CompareRequest, _ blocks: [StoredBlock], to primary: DiskID, _ epoch: Epoch,
        _ index: Int
    ) {
        guard sets[index].replica.promised == epoch,
            let extent = blocks.first.flatMap({ Self.whole(request, $0) })
        else { return }
        send(.copied(request, extent), to: primary, index)
    }

    /// The block as one extent; nil if it is damaged.
    static func whole(_ request: CompareRequest, _ block: StoredBlock) -> Extent? {
        guard case .pieces(let pieces) = block, let content = block.content else { return nil }
        return Extent(
            chunk: request.chunk, block: request.first, start: 0, length: UInt32(content.count),
            codec: .raw, stored: Checksum(of: content),
            pages: stride(from: 0, to: content.count, by: Limits.page).map {
                Checksum(of: content[$0..<$0 + Limits.page]).value
            },
            fileEnd: pieces.map(\.extent.fileEnd).max() ?? 0,
            modified: pieces.map(\.extent.modified).max() ?? .zero, payload: content[...])
    }

    /// Writes a block anew, unless anything changed the chunk since; then the next pass sees it.
    mutating func write(_ rewrite: Rewrite, _ extent: Extent?) {
        let replica = sets[rewrite.set].replica
        let (chunk, block) = (rewrite.request.chunk, Int(rewrite.request.first))
        guard let extent, replica.takesWrites, replica.promised == rewrite.epoch,
            extent.chunk == chunk, Int(extent.block) == block, extent.stored == rewrite.content,
            extent.codec == .raw, Int(extent.length) == Limits.block,
            store.hasRoom(forData: Limits.framePayload), !store.isShort,
            replica.othersFill == .roomy, !store.isChanging(replica.set, chunk),
            store.newest(chunk, block) == rewrite.newest,
            store.truncation(replica.set, chunk) == rewrite.truncation
        else { return }
        let draft = RecordDraft(.write(extent), truncation: rewrite.truncation)
        submit(draft, rewrite.set, for: .rewritten)
    }
}
