// Finds the blocks to compact (fold). A block qualifies if reading and indexing its extents costs
// more than rewriting it. The set's primary reads the block and writes it as a new record, which
// replaces the extents on every member (decision 0008).
//
// The threshold falls when this disk or another member is short of space; see `foldRuns`.
//
// Invariants:
//  1. The queue is bounded (S10). A block that did not fit or was skipped is found again after the
//     next checkpoint, or sooner if space is short.
//  2. A compaction replaces a block only if the block has not changed since the read
//     (`isUnchanged`).

package import Base
import Blocks

/// A block to compact.
package struct FoldTarget: Hashable, Sendable {
    package var set: SetID
    package var chunk: ChunkID
    package var block: Int
}

/// The version of a block at the time of its read.
package struct FoldBasis: Hashable, Sendable {
    package var target: FoldTarget
    package var newest: RecordNumber
    package var truncation: UInt32
}

/// The blocks that wait for compaction.
struct FoldQueue: Sendable {
    /// The most blocks in the queue.
    static let bound = 4_096
    /// The time between the starts of two compactions.
    static let pause = Interval.milliseconds(2)
    /// The longest time for which a due compaction yields to other disk I/O.
    static let patience = Interval.milliseconds(20)
    /// The pause between two scans of the index while space is short.
    static let lookPause = Interval.milliseconds(100)
    /// On a full disk, new data waits this long for compaction to free space.
    static let hope = Interval.seconds(1)
    /// The most extents that a scan visits in one turn.
    static let step = 1 << 14

    private var targets: [FoldTarget] = []
    private var known: Set<FoldTarget> = []
    /// The index may have candidates that are not in the queue.
    var isIncomplete = true
    var due = Instant.zero
    /// The next slot of the current scan of the index.
    var cursor: Int?
    /// The value of `foldRuns` for the last scan.
    var lookedFor = Int.max
    var nextLook = Instant.zero
    /// The sets in which another member is full, ascending.
    var pressed: [SetID] = []
    /// While the disk is full: the fewest live bytes so far, and the deadline for further progress.
    private var shortage: (least: Int, until: Instant)?
    /// The time at which `isHopeful` expires.
    private(set) var hopeEnds = Instant(nanoseconds: .max)
    /// The time of the next step of a scan.
    var wake = Instant(nanoseconds: .max)
    private(set) var isHopeful = true

    mutating func endShortage() {
        shortage = nil
        hopeEnds = Instant(nanoseconds: .max)
        isHopeful = true
    }
    mutating func watch(living: Int, _ now: Instant) {
        let known = shortage ?? (.max, now)
        if living < known.least {
            shortage = (living, now + Self.hope)
        }
        isHopeful = now < shortage?.until ?? now
        hopeEnds = isHopeful ? shortage?.until ?? now : Instant(nanoseconds: .max)
    }

    var isEmpty: Bool { targets.isEmpty }
    var isFull: Bool { targets.count >= Self.bound }

    mutating func add(_ target: FoldTarget) {
        if isFull {
            isIncomplete = true
        } else if known.insert(target).inserted {
            targets.append(target)
        }
    }
    mutating func next() -> FoldTarget? {
        guard let target = targets.popLast() else { return nil }
        known.remove(target)
        return target
    }
}

extension DiskStore {
    /// The time at which `nextFold` must be called, even without other events.
    package func foldTime(_ now: Instant) -> Instant {
        guard phase == .ready, !folds.isEmpty, takesNumbered(data: Limits.groupAlignment) else {
            return Instant(nanoseconds: .max)
        }
        if isUrgent { return now }
        if now < folds.due { return folds.due }
        return isBusy ? max(now, folds.due + FoldQueue.patience) : now
    }
    private var isBusy: Bool { !reads.jobs.isEmpty || log.isWriting }
    /// Whether writers wait for compaction.
    private var isUrgent: Bool { foldRuns == 0 || !folds.pressed.isEmpty }

    /// The next block to compact; nil if none is due.
    package mutating func nextFold(now: Instant) -> FoldBasis? {
        guard foldTime(now) <= now else { return nil }
        while let target = folds.next() {
            guard let ledger = ledger(target.set), ledger.rotten.isEmpty, ledger.holes.isEmpty,
                let chunk = chunks[target.chunk], chunk.set == target.set,
                wantsFold(chunk.entries(target.block), target.set)
            else { continue }
            folds.due = now + FoldQueue.pause
            return FoldBasis(
                target: target, newest: newest(target.chunk, target.block),
                truncation: truncation(target.set, target.chunk))
        }
        return nil
    }

    /// Whether the compacted extent may be written. On a full disk, it must save space.
    package func takesFold(_ basis: FoldBasis, _ extent: Extent) -> Bool {
        let pile = chunks[basis.target.chunk]?.entries(basis.target.block) ?? []
        let saved = pile.reduce(0) { $0 + $1.place.footprint } - extent.payload.count
        return hasRoom(forData: Limits.framePayload) || saved > Limits.groupAlignment
    }
    /// Notes that a block was skipped, so that a later scan finds it again.
    package mutating func skipFold() { folds.isIncomplete = true }
    package mutating func noteFold() { cleaner.report.folded += 1 }

    /// Whether the block still matches `basis`, and no uncommitted record changes it.
    package func isUnchanged(_ basis: FoldBasis) -> Bool {
        let target = basis.target
        guard let ledger = ledger(target.set), chunks[target.chunk]?.set == target.set,
            newest(target.chunk, target.block) == basis.newest,
            truncation(target.set, target.chunk) == basis.truncation
        else { return false }
        return !ledger.prepared.contains { entry in
            switch entry.record.body {
            case .write(let extent):
                extent.chunk == target.chunk && Int(extent.block) == target.block
            case .trim(let chunk, _, _): chunk == target.chunk
            case .drop(let gone): gone.contains(target.chunk)
            case .nothing: false
            }
        }
    }

    /// Queues the block of a newly committed extent if the block needs compaction.
    mutating func notePile(_ set: SetID, _ extent: Extent) {
        guard phase == .ready, let pile = chunks[extent.chunk]?.entries(Int(extent.block)),
            wantsFold(pile, set)
        else { return }
        folds.add(FoldTarget(set: set, chunk: extent.chunk, block: Int(extent.block)))
    }

    /// Notes whether another member of the set is full.
    package mutating func press(_ set: SetID, _ isPressed: Bool) {
        let place = folds.pressed.sortedIndex(notBelow: { $0 < set })
        let isKnown = place < folds.pressed.count && folds.pressed[place] == set
        if isPressed == isKnown { return }
        if isPressed {
            folds.pressed.insert(set, at: place)
            folds.isIncomplete = true
        } else {
            folds.pressed.remove(at: place)
        }
    }

    /// Scans a part of the index if space is short. Returns the time of the next call.
    mutating func findFolds(_ now: Instant) -> Instant {
        guard phase == .ready else { return Instant(nanoseconds: .max) }
        let runs = folds.pressed.isEmpty ? foldRuns : 0
        if folds.cursor == nil {
            if runs > folds.lookedFor { folds.lookedFor = runs }
            let isPressing = runs < configuration.cleaner.foldRuns && folds.isEmpty
            guard isPressing, runs < folds.lookedFor || folds.isIncomplete else {
                return Instant(nanoseconds: .max)
            }
            if now < folds.nextLook { return folds.nextLook }
            beginLook()
        }
        lookForFolds()
        if folds.cursor != nil { return now }
        // The pause limits scans to a twentieth of the time.
        folds.nextLook =
            now + FoldQueue.lookPause + .microseconds(100) * Int64(chunks.slots.count)
        return Instant(nanoseconds: .max)
    }

    mutating func beginLook() {
        folds.isIncomplete = false
        folds.cursor = 0
        folds.lookedFor = folds.pressed.isEmpty ? foldRuns : 0
    }

    private mutating func lookForFolds() {
        guard var slot = folds.cursor, !folds.isFull else {
            folds.cursor = nil
            return
        }
        var left = FoldQueue.step
        let slots = chunks.slots
        let isDone = slots.visit(from: &slot, &left) { chunk, left in
            lookForFolds(in: chunk, &left)
            if folds.isFull { left = 0 }
        }
        folds.cursor = isDone || folds.isFull ? nil : slot
    }
    private mutating func lookForFolds(in chunk: ChunkState, _ left: inout Int) {
        guard chunk.only == nil else { return }
        for page in chunk.pages {
            left -= 1
            if case .packed(let packed) = page, !packed.head.hasPiles { continue }
            var rest = page.entries[...]
            left -= rest.count
            while let first = rest.first {
                let pile = rest.prefix { $0.block == first.block }
                rest = rest.dropFirst(pile.count)
                guard wantsFold(pile, chunk.set) else { continue }
                folds.add(FoldTarget(set: chunk.set, chunk: chunk.id, block: Int(first.block)))
            }
        }
    }

    /// Whether a block needs compaction: it has too many extents or too many discontiguous runs, or
    /// its partial extents cover the whole block. If space is short, a saving is enough.
    private func wantsFold(_ pile: ArraySlice<ExtentEntry>, _ set: SetID) -> Bool {
        if pile.count < 2 || pile.contains(where: \.isLost) && pile.map(\.layer).showLoss {
            return false
        }
        let runs = folds.pressed.contains(set) ? 0 : foldRuns
        if runs < configuration.cleaner.foldRuns, pile.count > runs + 1, savesSpace(pile) {
            return true
        }
        guard pile.count > min(configuration.cleaner.foldRuns, Limits.foldFull) else {
            return false
        }
        if pile.count > configuration.cleaner.foldRecords { return true }
        let breaks = zip(pile, pile.dropFirst()).count { first, second in
            Int(second.start) != Int(first.start) + Int(first.visible)
        }
        if breaks > configuration.cleaner.foldRuns { return true }
        guard pile.count > Limits.foldFull else { return false }
        var covered = 0
        let parts = pile.filter { $0.visible < UInt32(Limits.block) }
        for entry in parts.sorted(by: { $0.start < $1.start }) {
            if Int(entry.start) > covered { return false }
            covered = max(covered, Int(entry.start) + Int(entry.visible))
        }
        return covered == Limits.block
    }

    /// Whether one extent would take substantially less space than the block's current extents.
    private func savesSpace(_ pile: ArraySlice<ExtentEntry>) -> Bool {
        let (all, stored, visible) = pile.reduce((0, 0, 0)) {
            ($0.0 + $1.place.footprint, $0.1 + Int($1.stored), $0.2 + Int($1.visible))
        }
        let start = pile.reduce(Limits.block) { min($0, Int($1.start)) }
        let end = pile.reduce(0) { max($0, Int($1.start) + Int($1.visible)) }
        let folded = (end - start) * stored / max(1, visible)
        return folded + (all - stored) / pile.count + all / 16 < all
    }
}

extension StoredBlock {
    /// The block as one extent; nil if it is damaged or empty.
    package var folded: Extent? {
        guard case .pieces(let pieces) = self, !pieces.isEmpty else { return nil }
        return try? BlockFold.fold(
            pieces.map { (extent: $0.extent, visible: Int($0.visible)) })
    }

    /// The same content, in extents that have no overwritten or truncated bytes.
    package var withoutHiddenBytes: StoredBlock {
        guard case .pieces(let pieces) = self else { return self }
        var end: UInt32 = 0
        for piece in pieces.sorted(by: { $0.extent.start < $1.extent.start }) {
            guard piece.extent.start >= end, piece.visible == piece.extent.length else {
                return folded.map { .pieces([Piece(extent: $0, visible: $0.length)]) } ?? .damaged
            }
            end = piece.extent.start + piece.extent.length
        }
        return self
    }
}
