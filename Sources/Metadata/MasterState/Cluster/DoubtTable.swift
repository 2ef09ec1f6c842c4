// The chunks whose data may not be what was synced (L1 to L5, decision 0077).
//
// An *inquiry* puts the chunks of one set in doubt. The leader checks them, logs a verdict on those
// that are not intact or that a client waits for, and closes the inquiry.
//
// Invariants:
//  1. An intact chunk is listed only while its set has an inquiry.
//  2. An entry ends with the deletion of its chunk, or with its set.
package import Base
package import FileTree

package struct Inquiry: Hashable, Keyed, Coded {
    package let key: SetID
    /// The slot that opened or last widened the inquiry.
    package fileprivate(set) var opened: Slot
    /// The metadata was restored from a dump, which knew of this record.
    package fileprivate(set) var restoredAt: RecordNumber?
    /// The set lacks synced writes, but none up to this record.
    package fileprivate(set) var intactThrough: RecordNumber?

    package func encode(into writer: inout ByteWriter) {
        writer.put(key, opened, restoredAt, intactThrough)
    }
}

extension Inquiry {
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            key: reader.get(), opened: reader.get(), restoredAt: reader.get(),
            intactThrough: reader.get())
    }
}

package struct DoubtTable: Sendable {
    struct Entry: Keyed, Sendable {
        struct Key: Comparable, Sendable {
            let place: LayoutChunk

            static func < (left: Key, right: Key) -> Bool {
                (left.place.set, left.place.chunk) < (right.place.set, right.place.chunk)
            }
        }

        let judged: JudgedChunk

        var key: Key { Key(place: judged.place) }
    }

    package private(set) var inquiries = OrderedTable<Inquiry>()
    /// The chunks that are doubtful or lost, and those that are known to be intact.
    private(set) var failed = OrderedTable<Entry>()
    private(set) var cleared = OrderedTable<Entry>()
    /// Rises with each chunk that fails. It is local to this master.
    package private(set) var revision = 0

    // MARK: Queries

    package var hasFailedChunks: Bool { !failed.isEmpty }
    package var isActive: Bool { !inquiries.isEmpty || !failed.isEmpty }

    private func hasFailedChunks(in set: SetID) -> Bool {
        !failed.isEmpty && Self.entries(of: set, in: failed).contains { _ in true }
    }

    package func failedChunks(in set: SetID) -> [ChunkID] {
        failed.isEmpty ? [] : Self.entries(of: set, in: failed).map(\.judged.place.chunk)
    }

    /// Whether clients need a verdict on each chunk of the set (L2).
    @inline(__always) package func isDoubted(_ set: SetID) -> Bool {
        !inquiries.isEmpty && inquiries.contains(set) || hasFailedChunks(in: set)
    }

    /// Nil unless the chunk is doubtful or lost.
    package func failure(of place: LayoutChunk) -> ChunkVerdict? {
        failed.isEmpty ? nil : failed[Entry.Key(place: place)]?.judged.verdict
    }

    /// The inquiry that has yet to judge the chunk.
    func inquiry(into place: LayoutChunk) -> Inquiry? {
        let key = Entry.Key(place: place)
        return inquiries[place.set].flatMap {
            failed.contains(key) || cleared.contains(key) ? nil : $0
        }
    }

    private static func entries(of set: SetID, in table: OrderedTable<Entry>) -> some Sequence<
        Entry
    > {
        let first = ChunkID(inode: InodeID(rawValue: 0), index: 0, version: 0)
        return table.elements(from: Entry.Key(place: LayoutChunk(chunk: first, set: set))).lazy
            .prefix { $0.judged.place.set == set }
    }

    // MARK: Changes

    /// Opens an inquiry, or widens the open one. Without a number, it finds only deleted data.
    mutating func open(
        _ set: SetID, in slot: Slot, restoredAt: RecordNumber? = nil,
        intactThrough: RecordNumber? = nil
    ) {
        let old = inquiries[set]
        close(set)
        inquiries.insert(
            Inquiry(
                key: set, opened: slot,
                restoredAt: [old?.restoredAt, restoredAt].compactMap(\.self).min(),
                intactThrough: [old?.intactThrough, intactThrough].compactMap(\.self).min()))
    }

    fileprivate mutating func close(_ set: SetID) {
        inquiries.remove(set)
        for entry in Array(Self.entries(of: set, in: cleared)) { cleared.remove(entry.key) }
    }

    fileprivate mutating func record(_ judged: JudgedChunk) {
        let entry = Entry(judged: judged)
        guard judged.verdict == .intact else {
            revision += 1
            return failed.insert(entry)
        }
        failed.remove(entry.key)
        if inquiries.contains(judged.place.set) { cleared.insert(entry) }
    }

    mutating func forget(_ drop: DropOrder) {
        guard !failed.isEmpty else { return }
        for chunk in drop.chunks {
            failed.remove(Entry.Key(place: LayoutChunk(chunk: chunk, set: drop.set)))
        }
    }

    /// Must follow the end of a column, and the loss of a whole set.
    mutating func forget(_ set: SetID) {
        close(set)
        for entry in Array(Self.entries(of: set, in: failed)) { failed.remove(entry.key) }
    }

    // MARK: Checkpoints

    mutating func read(_ item: MetadataItem, _ reader: inout ByteReader) throws(DecodeError) {
        let isOrdered =
            switch item {
            case .inquiry: inquiries.append(try reader.get())
            case .failedChunk: failed.append(Entry(judged: try reader.get()))
            default: cleared.append(Entry(judged: try reader.get()))
            }
        guard isOrdered else { throw .invalid(field: "order of doubts", value: 0) }
    }
}

extension MasterState {
    /// The inquiry that has yet to judge a chunk. A restore puts no later chunk in doubt.
    package func inquiry(into place: LayoutChunk) -> Inquiry? {
        guard let inquiry = doubts.inquiry(into: place) else { return nil }
        let isLater = !place.chunk.isShard && place.chunk.version >= tree.firstTruncation
        return isLater && cluster.set(place.set)?.lacksWrites == false ? nil : inquiry
    }

    package func verdict(on place: LayoutChunk) -> ChunkVerdict {
        doubts.failure(of: place)
            ?? (inquiry(into: place) != nil && tree.isInUse(place) ? .pending : .intact)
    }

    mutating func record(_ verdicts: Verdicts) {
        for judged in verdicts.chunks where judged.verdict != .pending {
            guard let inquiry = inquiry(into: judged.place), inquiry.opened <= verdicts.asOf,
                tree.isInUse(judged.place)
            else { continue }
            doubts.record(judged)
        }
        for set in verdicts.closed {
            if let opened = doubts.inquiries[set]?.opened, opened <= verdicts.asOf {
                doubts.close(set)
            }
        }
    }

    mutating func doubt(_ set: SetID, intactThrough number: RecordNumber) throws(Refusal) {
        try cluster.noteLostWrites(of: set)
        doubts.open(set, in: applied, intactThrough: number)
    }

    mutating func accept(_ files: [InodeID]) {
        for file in files {
            let places = tree.layers(of: file).map(\.place).filter {
                doubts.failure(of: $0) == .doubtful
            }
            for place in places { doubts.record(JudgedChunk(place: place, verdict: .intact)) }
            for set in Set(places.map(\.set)).sorted() { events.note(.lossAccepted, set.rawValue) }
        }
    }

    package var hasHadLosses: Bool { restore.count > 0 || cluster.losses > 0 }

    /// Earlier releases kept no verdicts, so the chunks of their restores and losses are checked.
    mutating func inquireIntoEarlierLosses() {
        guard hasHadLosses else { return }
        for set in cluster.setRecords
        where set.chunks > 0 && !set.configuration.isLost && (restore.count > 0 || set.lacksWrites)
        {
            doubts.open(set.key, in: applied)
        }
    }
}
