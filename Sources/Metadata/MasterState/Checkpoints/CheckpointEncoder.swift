// Encodes the state as the blocks of a checkpoint (M15, FORMATS.md). A checkpoint contains all
// data that is not derived, in a fixed order, so equal states give equal bytes. The encoder works a
// few items at a time on a copy, which shares memory with the live state until that changes.
//
// Invariants:
//  1. An item lies within one block. A block ends before the item that does not fit.
//  2. Block boundaries depend only on the items, not on how many are encoded per call.

import Base
import FileTree

/// The master state's fields of the first item. `TreeDecoder` reads the rest of that item.
struct CheckpointHead: Hashable, Sendable {
    var time: Timestamp
    var applied: Slot
    var round: UInt64
    var master: MasterID
    var lastSession: UInt64
    var lastSet: UInt64
    var lastOrder: UInt64
    var lastScrub: UInt64
}

package struct CheckpointEncoder: Sendable {
    package enum Output: Sendable {
        /// The current block is not full yet.
        case more
        case block([UInt8])
        /// All blocks have been returned.
        case end
    }

    private let state: MasterState
    private var tree: TreeEncoder
    private var writer = MetadataWriter()
    /// The position in the session table, and the unwritten replies of the current session.
    private var cursor = TableCursor.start
    private var replies: ArraySlice<Session.Reply> = []

    package init(_ state: MasterState) {
        self.state = state
        tree = TreeEncoder(state.tree)
    }

    /// Encodes at most `items` items, and stops at the end of a block.
    package mutating func advance(items: Int) -> Output {
        for _ in 0..<items {
            guard writer.stage != nil else {
                guard writer.count > 0 else { return .end }
                return .block(writer.takeBlock(writer.count))
            }
            let start = writer.count
            encodeNext()
            if writer.count > Limits.checkpointBlock {
                precondition(start > 0, "an item is longer than a block")
                return .block(writer.takeBlock(start))
            }
        }
        return .more
    }

    /// Writes one item, or moves on to the next kind.
    private mutating func encodeNext() {
        guard let stage = writer.stage else { return }
        switch stage {
        case .head:
            writer.writeOnce(state) { [tree] in
                $1.encodePosition(into: &$0)
                $0.write($1.scrubs.lastRun)
                tree.encodeHead(into: &$0)
            }
        case .inode, .directory, .name, .target, .attributes, .place, .cuts, .holding, .released,
            .drop, .lock, .reservation, .settings, .volumeCounters, .volume, .label, .lease,
            .conversion, .pendingDirectory, .volumeSnapshot, .inodeRow, .nameRow, .contentRow,
            .frozenChunk, .reference, .deletedName, .volumeSupplement, .snapshotOrigin, .claim,
            .concurrentConversion, .conversionVisit, .linkConflict, .volumeNotes, .volumeStorage,
            .codingSettings, .layerStamp, .stripeGroup, .stripe, .encoding, .scheduleLock,
            .lockClock, .snapshotLock, .ownerQuota, .changeCounters, .changeLog, .changeBlock:
            tree.encodeNext(into: &writer)
        case .session, .reply: encodeSession()
        case .server: writer.walk(state.cluster.servers) { $1.encode(into: &$0) }
        case .disk: writer.walk(state.cluster.disks) { $1.encode(into: &$0) }
        case .diskMedium:
            writer.walk(state.cluster.disks, where: \.hasMediumItem) { $1.encodeMedium(into: &$0) }
        case .set:
            let sets = state.cluster.setTable
            writer.walk(sets.packed) { sets.unpack($1).encode(into: &$0) }
        case .operations:
            writer.writeOnce(state) {
                $1.cluster.encodeServerLists(into: &$0)
                $1.rebalancer.encode(into: &$0)
                $1.scrubs.encode(into: &$0)
                $1.sessions.encodeFences(into: &$0)
            }
        case .load: writer.writeOnce(state.restore.load) { $1.encode(into: &$0) }
        case .loadedSet: writer.walk(state.restore.loadedSets) { $1.encode(into: &$0) }
        case .facts:
            let facts = state.settings.facts
            writer.writeOnce(facts == CellFacts() ? nil : facts) { $1.encode(into: &$0) }
        case .event: writer.walk(state.events.all) { $1.encode(into: &$0) }
        case .key: writer.walk(state.keys.keys) { $1.encode(into: &$0) }
        case .restrictedSession: writer.walk(state.keys.restricted) { $1.encode(into: &$0) }
        case .policy:
            writer.writeOnce(state.policy.isSeeded ? state.policy : nil) { $1.encode(into: &$0) }
        case .expiredKey: writer.walk(state.keys.expiredKeys) { $1.encode(into: &$0) }
        case .archive:
            writer.writeOnce(state.archive.isEnabled ? state.archive : nil) { $1.encode(into: &$0) }
        case .archiveChunk: writer.walk(state.archive.furtherChunks) { $1.encode(into: &$0) }
        case .pinnedLayer: writer.walk(state.archive.pins) { $1.encode(into: &$0) }
        case .discardedSet: writer.walk(state.restore.discarded) { $0.write($1.key) }
        case .absentDisk: writer.walk(state.restore.absent) { $0.write($1.key) }
        case .elections:
            writer.writeOnce(state.elections.isEmpty ? nil : state.elections) { $0.put($1) }
        case .calendar:
            let calendar = state.tree.calendar
            writer.writeOnce(calendar == CellCalendar() ? nil : calendar) { $0.put($1) }
        case .predecessor: writer.walk(state.predecessors.records) { $1.encode(into: &$0) }
        case .inquiry: writer.walk(state.doubts.inquiries) { $0.put($1) }
        case .failedChunk: writer.walk(state.doubts.failed) { $0.put($1.judged) }
        case .clearedChunk: writer.walk(state.doubts.cleared) { $0.put($1.judged) }
        case .copiedKey: writer.writeOnce(state.settings.copiedKey) { $0.write($1) }
        case .notifications:
            writer.writeOnce(state.notifications.isEmpty ? nil : state.notifications) { $0.put($1) }
        case .diskLabel: writer.walk(state.cluster.labels) { $0.put($1) }
        case .keyActivity: writer.walk(state.keys.history.entries) { $0.put($1) }
        case .planThreshold: writer.writeOnce(state.rebalancer.threshold) { $0.write($1) }
        }
    }

    private mutating func encodeSession() {
        if let reply = replies.popFirst() { return writer.write(.reply, reply.encode) }
        guard let session = state.sessions.records.next(&cursor) else {
            return writer.leave(.reply)
        }
        writer.write(.session, session.encode)
        replies = session.replies[...]
    }
}

extension MasterState {
    /// Writes the fields with which both a checkpoint and the digest begin.
    func encodePosition(into writer: inout ByteWriter) {
        writer.write(time)
        writer.write(applied)
        writer.write(leader.round)
        writer.write(leader.master)
        writer.write(sessions.lastSession)
        writer.write(cluster.lastSet)
        writer.write(tree.chunks.lastOrder)
    }
}
