// The replicated state of the metadata archive (decision 0054): its chunks, how far it reaches, and
// the layers that only its last state still needs.
//
// Invariants:
//  1. The chunks contain the newest checkpoint, and every entry from there up to `through`.
//  2. The chunks of one stream are listed in ascending order of their places.
//  3. The state stays empty until the first `start`, so earlier logs replay as they always did.

package import Base
import FileTree

package struct ArchiveChunk: Hashable, Coded {
    package let id: ChunkID
    package let set: SetID
    /// The place of its first record.
    package let place: ArchivePlace

    package func encode(into writer: inout ByteWriter) { writer.put(id, set, place) }
}

extension ArchiveChunk {
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(id: reader.get(), set: reader.get(), place: reader.get())
    }
}

/// A layer that was bypassed or moved in a slot that is not archived yet (A4).
struct PinnedLayer: Keyed, Sendable {
    let key: ChunkID
    let slot: Slot

    func encode(into writer: inout ByteWriter) { writer.put(key, slot) }
}

package struct ArchiveState: Sendable {
    /// The log gets no further chunk while the archive has this many. A checkpoint still does.
    /// From log format 5 on, the log may have this many more than the checkpoints.
    private static let chunkLimit = 8_192
    /// The chunks in the archive's item of a checkpoint. Each further one is an item of its own.
    private static let chunksPerItem = 16_384
    /// Merges pause at this lag, or with this many pinned layers.
    private static let mergeLag = Interval.seconds(30)
    private static let pinLimit = 65_536

    /// Whether this cell, or the one that it was restored from, has started an archive.
    package private(set) var isEnabled = false
    /// Nil until the archive has started, also after a restore.
    package private(set) var id: ArchiveID?
    /// The position of the dump that was loaded last, if that dump had an archive.
    package private(set) var restoredFrom = HistoryPosition()
    package private(set) var through = Slot.none
    /// The last slot with a command that a recovery needs.
    package private(set) var changed = Slot.none
    /// The time of the first such command after `through`.
    private var behindSince: Timestamp?
    /// The slots of the complete checkpoints: at most two, in ascending order.
    package private(set) var checkpoints: [Slot] = []
    /// The size of the newest checkpoint, and of the entries that were stored since.
    package private(set) var checkpointBytes: UInt64 = 0
    package private(set) var logBytes: UInt64 = 0
    package private(set) var chunks: [ArchiveChunk] = []
    package private(set) var loans: [ArchiveLoan] = []
    private(set) var pins = OrderedTable<PinnedLayer>()

    // MARK: Queries

    package var hasPins: Bool { !pins.isEmpty }

    /// The age of the oldest change that is not archived.
    package func lag(at time: Timestamp) -> Interval {
        behindSince.map { max(time - $0, .zero) } ?? .zero
    }

    /// Whether the layer workers get no jobs, which would use space and free none (A3).
    package func pausesMerges(at time: Timestamp) -> Bool {
        lag(at: time) >= Self.mergeLag || pins.count >= Self.pinLimit
    }

    /// The chunks of a checkpoint and of the entries that follow it.
    package func chunks(from checkpoint: Slot) -> [ArchiveChunk] {
        let start = chunks.last { $0.place.isLog && $0.place.first <= checkpoint.next.rawValue }
        return chunks.filter { chunk in
            guard chunk.place.isLog else { return chunk.place.checkpoint == checkpoint }
            return chunk.place.first > checkpoint.rawValue || chunk == start && through > checkpoint
        }
    }

    // MARK: Changes

    /// Sees every command before it is applied.
    mutating func note(_ action: Command.Action, in slot: Slot, at time: Timestamp) {
        guard isEnabled, action.isNeededForRecovery else { return }
        changed = slot
        if behindSince == nil { behindSince = time }
    }

    /// Keeps a chunk, or all shards of its stripe, until the slot is archived.
    mutating func pin(_ chunk: ChunkID, in slot: Slot) {
        if isEnabled { pins.insert(PinnedLayer(key: chunk.pin, slot: slot)) }
    }

    /// Returns the chunks to delete, or nil if the step does not fit the state.
    fileprivate mutating func apply(
        _ step: ArchiveStep, at position: HistoryPosition, _ time: Timestamp, rules: Rules
    ) -> [ArchiveChunk]? {
        guard (id == nil) == (step == .start) else { return nil }
        switch step {
        case .start:
            id = ArchiveID(restores: position.restores, started: time)
            (isEnabled, changed, behindSince) = (true, position.slot, time)
            return []
        case .allocate(let place, let set):
            guard !place.isLog || hasRoomForLog(rules: rules) else { return nil }
            defer {
                chunks.append(ArchiveChunk(id: ChunkID(archivedAt: time), set: set, place: place))
            }
            return removeChunks { [checkpoints] old in
                if old.place.checkpoint == place.checkpoint {
                    return old.place.first >= place.first
                }
                // A new checkpoint replaces an unfinished one.
                return !place.isLog && !old.place.isLog
                    && !checkpoints.contains(old.place.checkpoint)
            }
        case .storedLog(let start, let progress):
            guard !checkpoints.isEmpty, start <= through else { return nil }
            logBytes &+= progress.bytes
            advance(by: progress)
            return []
        case .storedCheckpoint(let progress):
            guard progress.end > checkpoints.last ?? .none else { return nil }
            checkpoints = checkpoints.suffix(1) + [progress.end]
            (checkpointBytes, logBytes) = (progress.bytes, 0)
            advance(by: progress)
            let kept = Set(checkpoints.flatMap(chunks(from:)))
            return removeChunks { !kept.contains($0) }
        }
    }

    private func hasRoomForLog(rules: Rules) -> Bool {
        guard chunks.count >= Self.chunkLimit else { return true }
        let ofLog = chunks.count(where: \.place.isLog)
        return rules.has(.largeCheckpoints) && ofLog < chunks.count - ofLog + Self.chunkLimit
    }

    private mutating func advance(by progress: ArchiveProgress) {
        loans = progress.loans
        guard progress.end > through else { return }
        through = progress.end
        behindSince = through < changed ? progress.time : nil
        for pin in pins where pin.slot <= through { pins.remove(pin.key) }
    }

    private mutating func removeChunks(where isGone: (ArchiveChunk) -> Bool) -> [ArchiveChunk] {
        defer { chunks.removeAll(where: isGone) }
        return chunks.filter(isGone)
    }

    /// Forgets the archive without deleting it (A5). The pins stay until the new archive exists.
    mutating func startOver(from position: HistoryPosition) {
        guard isEnabled else { return }
        self = ArchiveState(isEnabled: true, restoredFrom: position, pins: pins)
    }

    // MARK: Checkpoints of the masters

    var furtherChunks: ArraySlice<ArchiveChunk> { chunks.dropFirst(Self.chunksPerItem) }

    /// Writes everything but the pins and `furtherChunks`.
    func encode(into writer: inout ByteWriter) {
        writer.put(id, restoredFrom, through, changed, behindSince)
        writer.put(checkpoints, checkpointBytes, logBytes)
        writer.put(Array(chunks.prefix(Self.chunksPerItem)), loans)
    }

    mutating func read(_ reader: inout ByteReader, of cluster: ClusterMap) throws(DecodeError) {
        guard !isEnabled else { throw .invalid(field: "second archive", value: 0) }
        self = try ArchiveState(
            isEnabled: true, id: reader.get(), restoredFrom: reader.get(), through: reader.get(),
            changed: reader.get(), behindSince: reader.get(), checkpoints: reader.get(),
            checkpointBytes: reader.get(), logBytes: reader.get(), chunks: reader.get(),
            loans: reader.get())
        for chunk in exchange(&chunks, with: []) { try add(chunk, of: cluster) }
    }

    mutating func add(_ chunk: ArchiveChunk, of cluster: ClusterMap) throws(DecodeError) {
        guard isEnabled, chunk.id.isArchive, cluster.set(chunk.set) != nil else {
            throw .invalid(field: "archive chunk", value: chunk.set.rawValue)
        }
        chunks.append(chunk)
    }

    mutating func readPin(_ reader: inout ByteReader) throws(DecodeError) {
        let pin = try PinnedLayer(key: reader.get(), slot: reader.get())
        guard isEnabled, pins.append(pin) else {
            throw .invalid(field: "pinned layer", value: pin.slot.rawValue)
        }
    }
}

extension MasterState {
    mutating func apply(_ step: ArchiveStep) -> Outcome {
        if case .allocate(_, let set) = step, cluster.set(set) == nil { return .conflict }
        let position = HistoryPosition(restores: restore.count, slot: applied)
        guard let unused = archive.apply(step, at: position, time, rules: rules) else {
            return .conflict
        }
        for chunk in unused { deleteUncounted(LayoutChunk(chunk: chunk.id, set: chunk.set)) }
        return .done
    }

    /// A set counts an archive chunk only while it awaits deletion. The leader replaces the archive
    /// if its set fails, so such a set is as dispensable as an empty one.
    mutating func deleteUncounted(_ place: LayoutChunk) {
        cluster.addChunk(to: place.set)
        tree.release(place)
    }
}

extension Command.Action {
    /// False for the commands of an idle cell. A restore ends all sessions and repeats deletions.
    /// A `checkpoint` counts, because the masters will then discard the entries before it.
    fileprivate var isNeededForRecovery: Bool {
        switch self {
        case .tick, .begin, .archive, .record, .openSession, .confirmDrops, .confirmFences,
            .freeLeases, .freeLease, .freeLocks, .client(_, _, _, .renewSession),
            .client(_, _, _, .closeSession), .sparingTick:
            false
        default: true
        }
    }
}
