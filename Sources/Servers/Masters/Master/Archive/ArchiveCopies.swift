// The two producers of archive records: the copy of the log, and the copy of a checkpoint.

import Base
import Consensus
import MasterState

/// Copies consecutive log entries to the archive. Each round copies up to a target slot.
struct LogCopy: Sendable {
    /// The soft size limit of a record. It leaves room in the request for one more entry.
    private static let recordBytes = Limits.frameData / 4 * 3

    /// The copy starts after this slot.
    let origin: Slot
    var stream = ArchiveStream()
    /// The last slot that was appended to `stream`.
    private(set) var position: Slot
    /// The slot up to which the current round copies, with its log time; nil between rounds.
    private var target: ArchiveProgress?
    /// The end of the last finished round, until a command records it in the masters' log.
    private var reached: ArchiveProgress?
    /// The slot of the last checkpoint. A new chunk starts after it, so that the earlier entries
    /// can be deleted together with the earlier checkpoint.
    private var boundary = Slot.none

    init(after slot: Slot) { (origin, position) = (slot, slot) }

    var isBetweenRounds: Bool { target == nil }

    mutating func beginRound(through slot: Slot, at time: Timestamp, isCheckpoint: Bool = false) {
        if slot > position { target = ArchiveProgress(end: slot, time: time) }
        if isCheckpoint { boundary = slot }
    }

    mutating func produce(for archive: ArchiveID, _ cell: ArchiveContext) {
        guard stream.isIdle, let end = target?.end else { return }
        guard position < end else {
            reached = target.take()
            return
        }
        guard position >= cell.paxos.start else { return }
        let (bytes, last) = LogExcerpt.encode(
            position.next...end, of: cell.paxos, limit: Self.recordBytes)
        let place = ArchivePlace(first: position.next.rawValue)
        stream.append(
            ArchiveRecord(archive: archive, place: place, kind: .entries, content: bytes),
            inNewChunk: position == boundary, now: cell.now)
        position = last
    }

    /// Returns the command that logs a finished round; nil until the archive extends to `origin`.
    mutating func takeResult(_ state: ArchiveState, loans: [ArchiveLoan]) -> ArchiveStep? {
        guard origin <= state.through, var progress = reached.take() else { return nil }
        progress.bytes = stream.takeBytes()
        progress.loans = loans
        return .storedLog(after: origin, progress)
    }
}

/// Writes a checkpoint to the archive. Each step encodes a few items of a copy of the metadata.
struct CheckpointCopy: Sendable {
    var stream = ArchiveStream()
    private var plan: CheckpointPlan
    private let time: Timestamp
    private let smallBound: Int
    /// The checkpoint's encoder; nil once the final record has been appended to `stream`.
    private var encoder: CheckpointEncoder?

    init(_ cell: ArchiveContext, smallBound: Int) {
        self.smallBound = smallBound
        let slot = cell.paxos.delivered
        plan = CheckpointPlan(
            slot: slot, entry: cell.paxos.hash(at: slot), head: cell.masters.bytes)
        (time, encoder) = (cell.logTime, CheckpointEncoder(cell.metadata))
    }

    var slot: Slot { plan.slot }

    mutating func produce(for archive: ArchiveID, now: Instant) {
        guard stream.isIdle else { return }
        let place = ArchivePlace(checkpoint: slot, first: UInt64(plan.blocks.count))
        switch encoder?.advance(items: Limits.checkpointItems) {
        case .more, nil: break
        case .block(let block):
            plan.blocks.append(CheckpointPlan.Block(block))
            stream.append(
                ArchiveRecord(archive: archive, place: place, kind: .block, content: block),
                now: now)
        case .end:
            encoder = nil
            let (kind, content) = conclusion
            stream.append(
                ArchiveRecord(archive: archive, place: place, kind: kind, content: content),
                now: now)
        }
    }

    private var conclusion: (ArchiveRecord.Kind, [UInt8]) {
        guard plan.blocks.count > smallBound else { return (.plan, plan.bytes) }
        var writer = ByteWriter()
        writer.put(plan.mark.root)
        writer.append(CheckpointPlan(slot: slot, entry: plan.entry, head: plan.head).bytes)
        return (.root, writer.bytes)
    }

    /// The command that records the checkpoint, once all of it is stored.
    mutating func takeResult(loans: [ArchiveLoan]) -> ArchiveStep? {
        guard encoder == nil, stream.isIdle else { return nil }
        var progress = ArchiveProgress(end: slot, time: time, bytes: stream.takeBytes())
        progress.loans = loans
        return .storedCheckpoint(progress)
    }
}
