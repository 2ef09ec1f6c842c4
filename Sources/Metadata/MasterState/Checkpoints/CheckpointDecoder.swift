// Rebuilds the state from the blocks of a checkpoint. The input is untrusted: for any bytes, the
// decoder either throws or returns a state to which commands can be applied.
//
// Invariants:
//  1. Derived data, such as the index of nonces, is recomputed and never read.
//  2. Keys ascend strictly, so equal states and equal bytes imply each other.

package import Base
import FileTree

/// Builds a state from blocks, in their order.
package struct CheckpointDecoder: Sendable {
    /// Both are nil until the head is read. `finish` moves the tree into the state.
    private var state: MasterState?
    private var tree: TreeDecoder?
    private var stage = MetadataItem.head
    /// The session that the following replies belong to.
    private var session = SessionID.none

    package init() {}

    /// Reads the next block. After an error, the decoder yields no state.
    package mutating func add(_ block: ArraySlice<UInt8>) throws(DecodeError) {
        var reader = ByteReader(block)
        // Moved out and back, so that the tables have one owner while they change.
        var (state, tree) = (self.state, self.tree)
        (self.state, self.tree) = (nil, nil)
        while reader.remaining > 0 {
            let tag = try reader.read(UInt8.self)
            guard let item = MetadataItem(rawValue: tag), follows(item, state != nil) else {
                throw .invalid(field: "checkpoint item", value: UInt64(tag))
            }
            stage = item
            if item == .head {
                (state, tree) = try readHead(&reader)
            } else {
                try read(item, &reader, &state!, &tree!)
            }
        }
        (self.state, self.tree) = (state, tree)
    }

    /// Whether the item may follow the previous one.
    private func follows(_ item: MetadataItem, _ hasHead: Bool) -> Bool {
        switch item {
        case .head: !hasHead
        case .directory: hasHead && stage <= .name
        case .session: hasHead && stage <= .reply
        case .name: stage == .name || stage == .directory
        case .reply: stage == .reply || stage == .session
        case .operations: hasHead && stage < .operations
        default: hasHead && stage <= item
        }
    }

    private func readHead(_ reader: inout ByteReader) throws(DecodeError) -> (
        MasterState, TreeDecoder
    ) {
        let head = CheckpointHead(
            time: try reader.readTimestamp(), applied: try reader.read(),
            round: try reader.read(), master: try reader.read(),
            lastSession: try reader.read(), lastSet: try reader.read(),
            lastOrder: try reader.read(), lastScrub: try reader.read())
        let tree = try TreeDecoder(
            from: &reader, lastSession: head.lastSession, lastOrder: head.lastOrder)
        guard head.time <= Timestamp(nanoseconds: .max / 2) else {
            throw .invalid(field: "time", value: 0)
        }
        return (MasterState(head), tree)
    }

    private mutating func read(
        _ item: MetadataItem, _ reader: inout ByteReader, _ state: inout MasterState,
        _ tree: inout TreeDecoder
    ) throws(DecodeError) {
        switch item {
        case .head: break
        case .inode, .directory, .name, .target, .attributes, .place, .cuts, .holding, .released,
            .drop, .lock, .reservation, .settings, .volumeCounters, .volume, .label, .lease,
            .conversion, .pendingDirectory, .volumeSnapshot, .inodeRow, .nameRow, .contentRow,
            .frozenChunk, .reference, .deletedName, .volumeSupplement, .snapshotOrigin, .claim,
            .concurrentConversion, .conversionVisit, .linkConflict, .volumeNotes, .volumeStorage,
            .codingSettings, .layerStamp, .stripeGroup, .stripe, .encoding, .scheduleLock,
            .lockClock, .snapshotLock, .ownerQuota, .changeCounters, .changeLog, .changeBlock:
            try tree.read(item, &reader)
        case .session:
            session = try state.sessions.readSession(&reader)
            tree.add(session)
        case .reply: try state.sessions.readReply(&reader, of: session)
        case .server: try state.cluster.readServer(&reader)
        case .disk: try state.cluster.readDisk(&reader)
        case .diskMedium: try state.cluster.readMedium(&reader)
        case .set: try state.cluster.readSet(&reader)
        case .operations:
            try state.cluster.readServerLists(&reader)
            try state.rebalancer.read(&reader)
            try state.scrubs.read(&reader)
            try state.sessions.readFences(&reader)
        case .load: try state.restore.readLoad(&reader)
        case .loadedSet: try state.restore.readSet(&reader, of: state.cluster)
        case .facts: try state.settings.readFacts(&reader)
        case .event: try state.events.read(&reader)
        case .key: try state.keys.readKey(&reader)
        case .restrictedSession: try state.keys.readRestrictedSession(&reader, state.sessions)
        case .policy: try state.settings.readPolicy(&reader)
        case .expiredKey: try state.keys.readExpiredKey(&reader)
        case .copiedKey: state.settings.copiedKey = try reader.read(UInt64.self)
        case .notifications: state.notifications = try reader.get()
        case .diskLabel: try state.cluster.readLabel(&reader)
        case .keyActivity: try state.keys.history.read(&reader)
        case .archive: try state.archive.read(&reader, of: state.cluster)
        case .archiveChunk: try state.archive.add(reader.get(), of: state.cluster)
        case .pinnedLayer: try state.archive.readPin(&reader)
        case .discardedSet: try state.restore.readDiscardedSet(&reader)
        case .absentDisk: try state.restore.readAbsentDisk(&reader)
        case .elections: state.elections = try reader.get()
        case .calendar: state.tree.calendar = try reader.get()
        case .predecessor: try state.predecessors.read(&reader, state.sessions)
        case .inquiry, .failedChunk, .clearedChunk: try state.doubts.read(item, &reader)
        case .planThreshold: try state.rebalancer.readThreshold(&reader)
        }
    }

    /// Returns the state, if it is complete and consistent.
    package consuming func finish() throws(DecodeError) -> MasterState {
        guard var state, var tree else { throw .truncated }
        let calendar = state.tree.calendar
        state.tree = try tree.finish()
        state.tree.calendar = calendar
        state.tree.codesSmallChunks = state.rules.has(.safeDefaults)
        if let load = state.restore.load { state.tree.setRestoreCount(load.count) }
        for (set, count) in tree.chunks.sorted(by: { $0.key < $1.key }) {
            guard let record = state.cluster.set(set), record.chunks >= count else {
                throw .invalid(field: "chunks of a set", value: set.rawValue)
            }
        }
        state.indexOrders()
        return state
    }
}
