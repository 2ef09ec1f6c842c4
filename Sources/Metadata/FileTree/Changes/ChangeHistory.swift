// The histories of changes of all volumes, and their bounds (H3, H4).
//
// Invariants:
//  1. The records of all volumes share one ascending sequence of numbers.
//  2. A change of a volume is missing only if its number is at most that volume's `dropped`, or a
//     later record of the same write has replaced it.

package import Base

/// The history of one volume, without its full blocks.
struct ChangeLog: Keyed, Sendable {
    struct Signature: Hashable, Sendable {
        var session: SessionID
        var author: Author?
    }
    /// An offset never changes. Most records use the same definition as the one before.
    struct Definitions<Subject: Hashable & Sendable>: Sendable {
        var offsets: [Subject: Int] = [:]
        private var recent: (subject: Subject, offset: Int)?

        mutating func find(_ subject: Subject) -> Int? {
            if recent?.subject != subject { recent = offsets[subject].map { (subject, $0) } }
            return recent?.offset
        }
    }
    /// `VolumeID.none` has no records. Its `dropped` stands for removed volumes.
    let key: VolumeID
    var retention = ChangeRetention.off
    /// The volume that has taken the files of this one, which is removed.
    var heir: VolumeID?
    var dropped: UInt64 = 0
    /// The time from which the history is complete; zero if it is since the volume's creation.
    var completeSince = Timestamp.zero
    /// The block that takes new records, and the offsets of its definitions that are still valid.
    var open: ChangeBlock
    var directories = Definitions<InodeID>()
    var origins = Definitions<Signature>()
    /// The sizes of the full blocks, and of those among them that only a rewrite has filled.
    fileprivate(set) var sealedBytes = 0
    fileprivate var rewriteBytes = 0

    init(_ volume: VolumeID) { (key, open) = (volume, ChangeBlock(in: volume)) }

    var size: Int { sealedBytes + open.size }
}

package struct ChangeHistory: Sendable {
    /// A block is closed from this size on if a rewrite begins or ends.
    private static let smallBlock = 4 << 10

    private(set) var logs = OrderedTable<ChangeLog>()
    private(set) var sealed = OrderedTable<ChangeBlock>()
    /// When the cell's first history began, which tells its numbers from those of another cell.
    private(set) var birth = Timestamp.zero
    /// The number of the last change.
    private(set) var last: UInt64 = 0
    package private(set) var size = 0
    /// Includes every directory that an open block defines above the root of its volume.
    var outer: Set<InodeID> = []
    /// No block expires before this time. It is derived, and any earlier time is valid too.
    private var nextExpiry = Timestamp.zero

    var isEmpty: Bool { logs.isEmpty }
    package func retention(of volume: VolumeID) -> ChangeRetention {
        logs.read(volume) { $0.retention } ?? .off
    }
    package func size(of volume: VolumeID) -> Int { logs[volume]?.size ?? 0 }

    /// The blocks of a volume that have records after a number, in order.
    func blocks(of log: ChangeLog, after number: UInt64) -> some Sequence<ChangeBlock> {
        let rest = sealed.elements(from: ChangeBlock.Key(volume: log.key, last: number &+ 1))
        return sequence(state: (rest: rest, isDone: false)) { state in
            guard !state.isDone else { return nil }
            if let block = state.rest.next(), block.volume == log.key { return block }
            state.isDone = true
            return log.open.key.last > number ? log.open : nil
        }
    }

    // MARK: Records

    /// Advances `last` for a new record. The caller adds the record to the open block of the
    /// returned log, and passes that to `finish`.
    mutating func begin(in volume: VolumeID, at time: Timestamp, isRewrite: Bool) -> ChangeLog? {
        let taken = logs.update(volume) {
            $0.retention.isOn ? exchange(&$0, with: .init(volume)) : nil
        }
        guard case var log?? = taken else { return nil }
        last += 1
        if log.size == 0 { nextExpiry = .zero }
        // A block expires as a whole, so it must not span much of the retention.
        let span = Interval.seconds(Int64(min(log.retention.seconds, 8 * 86_400))) / 8
        let isTurn = log.open.isRewrite != isRewrite && log.open.size >= Self.smallBlock
        if isTurn || !log.open.accepts(last, at: time, span: span) { seal(&log) }
        size -= log.open.size
        return log
    }

    /// Returns whether the record has begun a block, after which `trim` is due.
    mutating func finish(_ log: consuming ChangeLog) -> Bool {
        size += log.open.size
        let isNewBlock = log.open.count == 1
        var log = consume log
        logs.update(log.key) { swap(&$0, &log) }
        return isNewBlock
    }

    /// Ends the definitions of a directory that has a new name or new permissions, and with it
    /// those of the directories below it. `around` are the volumes that contain it.
    mutating func outdate(_ directory: InodeID, in around: [VolumeID]) {
        for volume in outer.remove(directory) == nil ? around : logs.map(\.key) {
            logs.update(volume) {
                if $0.directories.offsets[directory] != nil { $0.directories = .init() }
            }
        }
    }

    /// Accounts for a change that gets no record.
    mutating func skip(in volume: VolumeID, at time: Timestamp) {
        last += 1
        logs.update(volume) { [last] in
            ($0.dropped, $0.completeSince) = (last, max($0.completeSince, time))
        }
    }

    private mutating func seal(_ log: inout ChangeLog) {
        let block = exchange(&log.open, with: ChangeBlock(in: log.key))
        (log.directories, log.origins) = (.init(), .init())
        guard !block.isEmpty else { return }
        sealed.insert(block.compacted)
        log.sealedBytes += block.size
        if block.isRewrite { log.rewriteBytes += block.size }
    }

    // MARK: Bounds

    /// Drops the oldest blocks of a volume until another one fits within `limit`, and those of the
    /// largest histories until the cell's fit.
    mutating func trim(_ volume: VolumeID, to limit: UInt64) {
        while let log = logs[volume], log.sealedBytes > 0,
            UInt64(log.sealedBytes + ChangeBlock.fullSize) > min(limit, log.retention.bytes)
        {
            dropBlock(of: volume)
        }
        while size > ChangeRetention.sizes.upperBound,
            let largest = logs.max(by: { $0.size < $1.size })?.key
        {
            dropBlock(of: largest)
        }
    }

    /// The records of rewrites displace at most a quarter of the others, so that a restore does
    /// not erase the account of the damage that it repairs.
    private mutating func dropBlock(of volume: VolumeID, sparesOthers: Bool = true) {
        guard var log = logs[volume] else { return }
        nextExpiry = .zero
        if log.sealedBytes == 0 { seal(&log) }
        let isRewriteDue = sparesOthers && log.rewriteBytes > log.sealedBytes / 4
        let own = sealed.elements(from: ChangeBlock.Key(volume: volume, last: 0))
        if let block = own.first(where: { $0.isRewrite || !isRewriteDue }), block.volume == volume {
            sealed.remove(block.key)
            (size, log.sealedBytes) = (size - block.size, log.sealedBytes - block.size)
            if block.isRewrite { log.rewriteBytes -= block.size }
            log.dropped = max(log.dropped, block.key.last)
            log.completeSince = max(log.completeSince, block.end)
        }
        logs.insert(log)
    }

    /// Drops the blocks that have exceeded their time. Each block gets its whole time again after a
    /// jump of the clock.
    fileprivate mutating func expire(at time: Timestamp, afterJump jump: Timestamp) {
        guard time >= nextExpiry else { return }
        var next = Timestamp.latest
        for volume in logs.map(\.key) {
            while let log = logs[volume],
                let oldest = blocks(of: log, after: 0).first(where: { _ in true })
            {
                let term = Interval.seconds(Int64(log.retention.seconds))
                guard time - max(oldest.end, jump) >= term else {
                    next = min(next, oldest.end + term)
                    break
                }
                dropBlock(of: volume, sparesOthers: false)
            }
            if size(of: volume) == 0 { discardIfInherited(volume) }
        }
        nextExpiry = next
    }

    // MARK: Settings

    /// `isNew`: the volume has had no change yet.
    mutating func set(
        _ retention: ChangeRetention, of volume: VolumeID, at time: Timestamp, isNew: Bool
    ) {
        if logs.isEmpty { birth = time }
        if !retention.isOn {
            clear(volume)
            for inner in inherited(by: volume) { discardIfInherited(inner) }
        }
        var log = logs[volume] ?? ChangeLog(volume)
        let wasOn = exchange(&log.retention, with: retention).isOn
        logs.insert(log)
        nextExpiry = .zero
        // The changes between these two events are missing, so every earlier position is invalid.
        if !isNew, wasOn != retention.isOn { skip(in: volume, at: time) }
    }

    /// Ends the history of a volume. If the enclosing one keeps a history, the records stay for its
    /// readers until they expire.
    mutating func remove(_ volume: VolumeID, from parent: VolumeID) {
        for id in inherited(by: volume) + [volume] {
            // Nothing keeps its definitions current any more.
            logs.update(id) { ($0.heir, $0.directories) = (parent, .init()) }
            if !retention(of: parent).isOn || size(of: id) == 0 || logs.count > 2 * Limits.volumes {
                discardIfInherited(id)
            }
        }
    }

    private func inherited(by volume: VolumeID) -> [VolumeID] {
        logs.filter { $0.heir == volume }.map(\.key)
    }

    /// The readers of the heir must learn of the loss.
    private mutating func discardIfInherited(_ volume: VolumeID) {
        guard let heir = logs[volume]?.heir else { return }
        clear(volume)
        guard let log = logs.remove(volume) else { return }
        var outer = logs[heir] ?? ChangeLog(heir)
        outer.dropped = max(outer.dropped, log.dropped)
        if log.retention.isOn { outer.completeSince = max(outer.completeSince, log.completeSince) }
        logs.insert(outer)
    }

    private mutating func clear(_ volume: VolumeID) {
        while size(of: volume) > 0 { dropBlock(of: volume, sparesOthers: false) }
    }

    // MARK: Checkpoints

    /// Writes at most one item.
    func encodeNext(into writer: inout MetadataWriter) {
        switch writer.stage {
        case .changeCounters: writer.writeOnce(isEmpty ? nil : self) { $0.put($1.birth, $1.last) }
        case .changeLog: writer.walk(logs) { $1.encode(into: &$0) }
        default: writer.walk(sealed) { $1.encode(into: &$0) }
        }
    }

    /// Reads one item. Returns false if it is invalid.
    mutating func read(_ item: MetadataItem, _ reader: inout ByteReader) throws(DecodeError) -> Bool
    {
        switch item {
        case .changeCounters:
            (birth, last) = try (reader.get(), reader.get())
            return last < 1 << 62
        case .changeLog:
            let log = try ChangeLog(from: &reader)
            size += log.size
            outer.formUnion(log.directories.offsets.keys)
            return log.open.volume == log.key && log.open.key.last <= last && log.retention.isValid
                && (log.open.size == 0 || !log.open.isEmpty) && logs.append(log)
        default:
            let block = try ChangeBlock(from: &reader)
            size += block.size
            let counted: Void? = logs.update(block.volume) {
                $0.sealedBytes += block.size
                if block.isRewrite { $0.rewriteBytes += block.size }
            }
            let next = logs[block.volume].flatMap { $0.open.isEmpty ? nil : $0.open.first }
            return counted != nil && !block.isEmpty && block.key.last < next ?? last + 1
                && sealed.append(block)
        }
    }
}

extension ChangeLog: Coded {
    func encode(into writer: inout ByteWriter) {
        writer.put(key, heir, retention, dropped, completeSince, open)
        writer.writeList(directories.offsets.sorted { $0.value < $1.value }) {
            $0.put($1.key, UInt32($1.value))
        }
        writer.writeList(origins.offsets.sorted { $0.value < $1.value }) {
            $0.put($1.key.session, $1.key.author, UInt32($1.value))
        }
    }
    init(from reader: inout ByteReader) throws(DecodeError) {
        self.init(try reader.get())
        heir = try reader.get()
        (retention, dropped, completeSince) = try (reader.get(), reader.get(), reader.get())
        open = try reader.get()
        for _ in 0..<(try reader.readCount(bound: ChangeBlock.fullSize)) {
            let directory: InodeID = try reader.get()
            directories.offsets[directory] = Int(try reader.read(UInt32.self))
        }
        for _ in 0..<(try reader.readCount(bound: ChangeBlock.fullSize)) {
            let signature = try Signature(session: reader.get(), author: reader.get())
            origins.offsets[signature] = Int(try reader.read(UInt32.self))
        }
    }
}

extension FileTree {
    package mutating func expireChanges(at time: Timestamp) {
        let jump = volumes.counters.clockJump
        if !changes.isEmpty { changes.expire(at: time, afterJump: jump) }
    }

    /// A history does not count against the volume's metadata limit, but takes at most a quarter
    /// as much again.
    mutating func trimChanges(of volume: VolumeID) {
        let limit = volumes.metadataLimit(of: volume) / 4
        changes.trim(volume, to: limit)
    }

    mutating func keepChanges(of id: VolumeID, _ retention: ChangeRetention) throws(Refusal) {
        guard changes.retention(of: try active(id).id) != retention else { return }
        let time = context.time
        changes.set(retention, of: id, at: time, isNew: false)
        trimChanges(of: id)
        let bounds = retention.isOn ? "\(retention.seconds)s and \(retention.bytes)" : "off"
        note(.volumeChanged, of: id, remarks: ["changes to \(bounds)"])
    }
}
