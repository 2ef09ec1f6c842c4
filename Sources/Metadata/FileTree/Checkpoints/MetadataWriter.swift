// The item stream of a checkpoint (M15, FORMATS.md) and the digest of a state. The file tree
// and the master state write their items to the same stream.

package import Base

/// The tags of checkpoint items, in the order in which the items appear. Entries follow their
/// directory, and replies follow their session.
package enum MetadataItem: UInt8, Comparable {
    case head = 1
    case inode, directory, name, target, attributes, place, cuts, session, reply, holding
    case server, disk, set, operations, released, drop, load, loadedSet, lock, reservation, settings
    case facts, event, key, restrictedSession, policy, expiredKey, planThreshold
    case volumeCounters, volume, label, lease, conversion, pendingDirectory, volumeSnapshot
    case inodeRow, nameRow, contentRow, frozenChunk, reference, deletedName
    case volumeSupplement, snapshotOrigin, claim
    case archive, pinnedLayer, discardedSet
    case concurrentConversion, conversionVisit, linkConflict
    case predecessor
    case volumeNotes, calendar, absentDisk, elections, archiveChunk
    case volumeStorage, codingSettings, layerStamp, stripeGroup, stripe, encoding
    case diskMedium
    case inquiry, failedChunk, clearedChunk
    case scheduleLock, lockClock, snapshotLock
    case keyActivity, copiedKey
    case ownerQuota, changeCounters, changeLog, changeBlock
    case notifications, diskLabel

    package static func < (left: Self, right: Self) -> Bool { left.rawValue < right.rawValue }
}

/// Writes the items of a checkpoint, one per call, and tracks the position.
package struct MetadataWriter: Sendable {
    /// The kind of item that is being written; nil after the last.
    package private(set) var stage: MetadataItem?
    private var cursor = TableCursor()
    private var arrayIndex = 0
    private var writer = ByteWriter()

    package init(from stage: MetadataItem = .head) { self.stage = stage }

    /// The number of buffered bytes.
    package var count: Int { writer.count }

    /// Removes and returns the first `count` buffered bytes.
    package mutating func takeBlock(_ count: Int) -> [UInt8] {
        var bytes = writer.bytes
        writer = ByteWriter(capacity: stage == nil ? 0 : bytes.count + (4 << 10))
        writer.append(bytes[count...])
        bytes.removeSubrange(count...)
        return bytes
    }

    package mutating func write(_ item: MetadataItem, _ encode: (inout ByteWriter) -> Void) {
        writer.write(item.rawValue)
        encode(&writer)
    }

    /// Moves on to the kind of item that follows `item`.
    package mutating func leave(_ item: MetadataItem) {
        arrayIndex = 0
        cursor = TableCursor()
        stage = MetadataItem(rawValue: item.rawValue + 1)
    }

    /// Writes the next element of a table, or moves on if there is none.
    package mutating func walk<Element>(
        _ table: OrderedTable<Element>, _ encode: (inout ByteWriter, Element) -> Void
    ) {
        guard let stage else { return }
        guard let element = table.next(&cursor) else { return leave(stage) }
        write(stage) { encode(&$0, element) }
    }

    /// The same, but it writes nothing for an element that `isWanted` rejects.
    package mutating func walk<Element>(
        _ table: OrderedTable<Element>, where isWanted: (Element) -> Bool,
        _ encode: (inout ByteWriter, Element) -> Void
    ) {
        guard let stage else { return }
        guard let element = table.next(&cursor) else { return leave(stage) }
        if isWanted(element) { write(stage) { encode(&$0, element) } }
    }

    /// Writes the next element of an array, or moves on if there is none.
    package mutating func walk<Element>(
        _ array: some RandomAccessCollection<Element>, _ encode: (inout ByteWriter, Element) -> Void
    ) {
        guard let stage else { return }
        guard arrayIndex < array.count else { return leave(stage) }
        let element = array[array.index(array.startIndex, offsetBy: arrayIndex)]
        write(stage) { encode(&$0, element) }
        arrayIndex += 1
    }

    /// Writes the only item of its kind, if it exists, and moves on.
    package mutating func writeOnce<Value>(
        _ value: Value?, _ encode: (inout ByteWriter, Value) -> Void
    ) {
        guard let stage else { return }
        if let value { write(stage) { encode(&$0, value) } }
        leave(stage)
    }
}

/// A chain of SHA-256 over pieces of 64 KiB, so that the state is never in memory twice.
package struct DigestSum {
    private var writer = ByteWriter(capacity: 80 << 10)

    package init() {}

    package mutating func add(_ write: (inout ByteWriter) -> Void) {
        write(&writer)
        if writer.count >= 64 << 10 { fold() }
    }
    private mutating func fold() {
        let digest = Digest(sha256: writer.bytes)
        writer = ByteWriter(capacity: 80 << 10)
        writer.append(digest.bytes)
    }
    package mutating func finish() -> Digest { Digest(sha256: writer.bytes) }
}
