// The write-ahead log of one disk (FORMATS.md). Records are appended in memory and written in
// groups, with one durable write per group. Records that are appended during a write join the next
// group. Each group also records how much of the log was durable before it; an idle log writes an
// empty group, the *mark*, for that purpose.
//
//   new -> readingSuperblock -> writingSuperblock -> identified -> syncing -> identifying
//       -> scanning -> ready                       (any of them) -> failed
//
// Invariants:
//  1. The new incarnation is durable before the log reports anything else (S8, C10).
//  2. One group is in flight at a time, so everything before a group is durable when it is written.
//  3. Record numbers and segment generations are never reused. A generation includes the
//     incarnation, and after a torn tail the log resumes in a fresh segment with higher numbers.
//  4. A failed write, sync or create stops the log permanently (S4), unless the cause is a lack of
//     space (SegmentLogSpace).

package import Base

/// The log of a disk, as a state machine over disk effects.
package struct SegmentLog: Sendable {
    private let passing = PassedByAddress()
    enum Phase: Hashable, Sendable {
        case new, readingSuperblock, writingSuperblock, identified, syncing, identifying,
            scanning, ready, failed
    }
    /// What an operation in flight is for.
    enum Purpose: Hashable, Sendable {
        case readSuperblock
        case createSuperblock
        /// Writes this copy of the superblock, and then the later ones.
        case writeSuperblock(copy: Int)
        case syncSegment(file: UInt32)
        case readStart(file: UInt32)
        /// Reads the last page of a segment whose size is not in the inventory.
        case readEnd(file: UInt32)
        case searchSegment(file: UInt32, offset: Int)
        case scan(offset: Int)
        /// Rereads one page of a failed read.
        case salvage(number: Int, page: Int)
        case createSegment(file: UInt32)
        case removeSegment(file: UInt32)
        case group
        case footer(file: UInt32)
        case prewrite(file: UInt32)
        case readFooter
    }
    /// The segment that groups go to.
    struct OpenSegment: Hashable, Sendable {
        var file: UInt32
        var identity: SegmentIdentity
        var link: SegmentLink
        /// Where the next group starts.
        var offset: Int
        /// The segment header has not been written yet.
        var isFresh: Bool
        /// The length of the prefix that was already written, with zeros or in an earlier use.
        var written = Int.max
    }
    struct Queued: Sendable {
        var number: LogNumber
        var kind: LogRecordKind
        var header: [UInt8]
        var payload: ArraySlice<UInt8>
        var checksum: Checksum

        /// The most bytes that the record takes in a group.
        var stride: Int {
            align(length, Limits.recordAlignment) + (isDirect ? Limits.sectorGap : 0)
        }
        var length: Int { bodyStart + payload.count }
        private var bodyStart: Int { RecordFrame.size + header.count }
        /// Whether the payload is aligned to a sector in the segment (FORMATS.md).
        private var isDirect: Bool {
            payload.count >= Limits.largePayload && bodyStart % Limits.recordAlignment == 0
        }
        /// The record's offset in a group whose previous content ends at `end`.
        func start(after end: Int) -> Int {
            let start = align(end, Limits.recordAlignment)
            return isDirect ? align(start + bodyStart, Limits.sector) - bodyStart : start
        }
    }
    struct Group: Sendable {
        var first: LogNumber
        var last: LogNumber
        var end: Int
        var places: [LogPlace]
        /// The headers of its records, one after the other.
        var copies: [ArraySlice<UInt8>]
        /// The offset and the content of the group's write.
        var offset = 0
        var pieces: [ArraySlice<UInt8>] = []
    }

    let configuration: LogConfiguration
    /// Identity and incarnation; nil before `.identified`.
    package internal(set) var superblock: Superblock?
    /// The seal under which the disk encrypts. The superblock records it.
    var seal: DiskSeal?
    /// Every record up to this one survives a power loss.
    package internal(set) var durable = LogNumber.none
    /// The number that the next record gets.
    package internal(set) var nextNumber = LogNumber(rawValue: 1)
    /// The bytes of all groups that this process has written, with their padding.
    package internal(set) var writtenGroupBytes: UInt64 = 0
    var phase = Phase.new
    /// The log is only replayed, and the disk keeps its incarnation.
    var isReadOnly = false
    var capacity: UInt64 = 0
    var operations: [DiskOperation: Purpose] = [:]
    var lastOperation: UInt64 = 0
    var files = SegmentTable()
    /// The times at which recent segments were started, oldest first.
    var begun: [Instant] = []
    /// The writes that failed for lack of space.
    var refusal: Refusal?
    var open: OpenSegment?
    /// Where the log ends while no segment is open.
    var end = LogPosition.start
    var segmentsThisRun: UInt64 = 0
    /// The time to retry a create that failed for lack of space. Until one succeeds, the log is
    /// limited to its existing segments.
    var retryAt: Instant?
    /// The number of segments that the log's owner wants to exist, if there is space.
    var wanted = 0
    var queue: [Queued] = []
    var queued = 0
    var inFlight: Group?
    /// Headers of the last group's records, until a later group has copied them.
    var copies: [ArraySlice<UInt8>] = []
    /// Some durable record is not yet covered by the `syncedThrough` of a later group.
    var isUnmarked = false
    var lastGroup = Instant.zero
    private var markDelay = Limits.markDelay
    var prewriting = Prewriting()
    /// nil if the open segment gets no footer.
    var footer: FooterBuilder?
    var recovery: LogRecovery?

    package init(_ configuration: LogConfiguration) { self.configuration = configuration }

    /// Whether `append` is allowed.
    package var isReady: Bool { phase == .ready }
    /// Whether any record is queued or being written.
    package var isWriting: Bool { inFlight != nil || !queue.isEmpty }
    /// Whether the log has stopped permanently (S4).
    package var hasFailed: Bool { phase == .failed }
    /// The time at which `flush` must be called, even without other events.
    package var wakeTime: Instant {
        let isIdle = phase == .ready && isUnmarked && inFlight == nil && queue.isEmpty
        let mark = isIdle ? lastGroup + markDelay : Instant(nanoseconds: .max)
        let retry = phase == .ready && canGrow ? retryAt : nil
        return min(mark, prewriteTime, retry ?? mark, spaceTime)
    }
    /// The position from which a replay finds all records after `durable`.
    package var position: LogPosition {
        guard let open else { return end }
        if open.isFresh { return open.link.previous }
        return LogPosition(
            generation: open.identity.generation, offset: UInt32(open.offset), number: durable)
    }
    /// Segments with content, ascending by generation.
    package var segments: [LogSegment] { files.live }
    /// The bytes that can still be appended, including those of recycled and future segments.
    package var room: UInt64 {
        guard let size = superblock?.segmentSize, refusal == nil else { return 0 }
        let segments = files.unused - (files.isCreating ? 1 : 0) + max(0, segmentLimit - made)
        let rest = open.map { max(0, size - (inFlight?.end ?? $0.offset)) } ?? 0
        return UInt64(max(0, segments * (size - SegmentHeader.pageSize) + rest - queued))
    }
    /// The bytes written to the segments that are in use.
    var writtenBytes: UInt64 {
        guard let size = superblock?.segmentSize else { return 0 }
        let rest = open.map { size - $0.offset } ?? 0
        return UInt64(max(0, (files.count - files.unused - files.removing) * size - rest))
    }
    /// Bytes that the log may use in all.
    package var totalBytes: UInt64 {
        guard let size = superblock?.segmentSize else { return 0 }
        return UInt64(segmentLimit) * UInt64(size)
    }
    /// The maximum number of segments.
    var segmentLimit: Int {
        guard let size = superblock?.segmentSize else { return 0 }
        return retryAt == nil ? max(made, Int(capacity / UInt64(size))) : made
    }
    /// Whether there is no space for another segment and the last one is half full. The rest is
    /// reserved for essential writes (C20).
    package var isShort: Bool {
        guard let size = superblock?.segmentSize, phase == .ready else { return false }
        if refusal != nil { return true }
        return files.unused == (files.isCreating ? 1 : 0) && (retryAt != nil || !canGrow)
            && open.map { $0.offset > size / 2 } ?? true
    }
    /// Raises the capacity when others have freed space on the file system. The segments may use
    /// `percent` of their own and the `free` bytes, or of `limit` if that is lower.
    package mutating func learn(free: UInt64, limit: UInt64, percent: UInt64) {
        capacity = max(capacity, min(limit, madeBytes + free) / 100 * percent)
    }
    /// The number of existing segments.
    private var made: Int { files.count - (files.isCreating ? 1 : 0) }
    package var madeBytes: UInt64 { UInt64(made) * UInt64(superblock?.segmentSize ?? 0) }
    /// Whether the capacity allows another segment.
    var canGrow: Bool {
        UInt64(files.count + 1) * UInt64(superblock?.segmentSize ?? 0) <= capacity
    }
    private var segmentSize: Int {
        superblock?.segmentSize ?? configuration.segmentSize(on: capacity)
    }
    /// Bytes of records in one group.
    var groupBytes: Int { min(configuration.groupBytes, segmentSize / 4) }
    /// Bytes of record headers in one group, so that the next one can hold their copies.
    var groupHeaderBytes: Int { groupBytes / 4 }

    /// Allocates an operation number for the owner's own I/O on the same disk.
    package mutating func newOperation() -> DiskOperation {
        lastOperation += 1
        return DiskOperation(rawValue: lastOperation)
    }
    /// Whether the log issued this operation and still waits for its result.
    package func owns(_ operation: DiskOperation) -> Bool { operations[operation] != nil }

    mutating func issue(_ purpose: Purpose) -> DiskOperation {
        let operation = newOperation()
        operations[operation] = purpose
        return operation
    }

    mutating func fail(_ failure: LogFailure) -> [LogOutput] {
        phase = .failed
        operations.removeAll()
        queue.removeAll()
        recovery = nil
        return [.failed(failure)]
    }

    /// Appends a record in memory; it is durable when `.durable` names its number (S2).
    /// `header`: at most `Limits.recordHeader`. `payload`: at most `Limits.recordPayload` (and
    /// what fits into a small segment). `checksum`: of the payload, if it is known and verified.
    package mutating func append(
        kind: LogRecordKind, header: [UInt8], payload: ArraySlice<UInt8>,
        checksum: Checksum? = nil
    ) -> LogNumber {
        precondition(phase == .ready || phase == .failed, "append before the log is ready")
        precondition(header.count <= Limits.recordHeader, "record header too long")
        precondition(payload.count <= Limits.recordPayload, "record payload too long")
        let record = Queued(
            number: nextNumber, kind: kind, header: header, payload: payload,
            checksum: checksum ?? Checksum(of: payload))
        precondition(record.stride <= longestRecord, "record too long for the segment size")
        nextNumber = nextNumber.next
        if phase == .ready {
            queue.append(record)
            queued += record.stride
        }
        return record.number
    }

    /// Bytes of the longest record that fits into a segment.
    var longestRecord: Int {
        let copies = max(groupHeaderBytes, RecordFrame.size + Limits.recordHeader)
        let overhead = align(RecordFrame.size + GroupHeader.size + copies, Limits.recordAlignment)
        let footer = align(FooterHeader.size + copies, Limits.groupAlignment)
        return segmentSize - SegmentHeader.pageSize - overhead - footer - Limits.groupAlignment
    }

    /// Makes the mark due at once, because the process is stopping. A group in flight needs no
    /// mark: it confirms its predecessor, and nothing in it has been acknowledged.
    package mutating func expediteMark() { markDelay = .zero }

    /// Writes the next group if none is in flight, or the mark of an idle log if it is due. Call it
    /// at the end of each loop iteration.
    package mutating func flush(now: Instant) -> [LogOutput] {
        let again = writeAgain(now)
        guard phase == .ready else { return again }
        let made = again + giveBack(now) + createAhead(now)
        guard inFlight == nil else { return made }
        if queue.isEmpty {
            guard isUnmarked, now >= lastGroup + markDelay else {
                return made + prewriteIfDue(now: now)
            }
        }
        let copied = copies.reduce(0) { $0 + $1.count }
        let start = align(RecordFrame.size + GroupHeader.size + copied, Limits.recordAlignment)
        var count = 0
        var end = start
        var headers = 0
        var rolls = false
        for record in queue {
            let header = RecordFrame.size + record.header.count
            let next = record.start(after: end) + record.length
            let isFull = next - start > groupBytes || headers + header > groupHeaderBytes
            // The group ends early if some of its records still fit the open segment.
            let fits = hasRoom(
                for: align(next, Limits.groupAlignment), headers: headers + header)
            if count == 0 { rolls = !fits }
            if count > 0 && (isFull || !(fits || rolls)) { break }
            count += 1
            end = next
            headers += header
        }
        let length = align(end, Limits.groupAlignment)
        var outputs = made + makeRoom(for: length, headers: headers, now)
        if phase == .ready, hasRoom(for: length, headers: headers) {
            outputs.append(.disk(writeGroup(count: count, start: start, length: length)))
        } else if queue.isEmpty {
            // There is no room for the mark. Postpone it, or `wakeTime` stays in the past.
            lastGroup = now
        }
        return outputs
    }

    /// Handles the result of a disk operation. Call `flush` at the end of the loop iteration.
    package mutating func completed(
        _ operation: DiskOperation, _ result: DiskResult, now: Instant
    ) -> [LogOutput] {
        guard phase != .failed, let purpose = operations.removeValue(forKey: operation) else {
            return []
        }
        switch purpose {
        case .group:
            if case .failed(let why) = result {
                if refuses(purpose, why, now) { return [] }
                return fail(.disk(.segment(open?.file ?? 0), why))
            }
            return groupDone(now: now)
        case .createSegment(let file):
            return segmentCreated(file, result, now)
        case .footer(let file):
            // A footer is optional: recovery scans a segment that has none.
            if case .failed(let why) = result, why != .noSpace {
                return fail(.disk(.segment(file), why))
            }
            return []
        case .prewrite(let file):
            return prewritten(file, result)
        case .removeSegment(let file):
            if case .failed(let why) = result { return fail(.disk(.segment(file), why)) }
            files.endRemoving(file)
            return []
        case .readSuperblock, .createSuperblock, .writeSuperblock:
            if case .failed(let why) = result, refuses(purpose, why, now) { return [] }
            if case .writeSuperblock = purpose { endRefusal() }
            return superblockStep(purpose, result)
        case .syncSegment, .readStart, .readEnd, .searchSegment, .scan, .salvage, .readFooter:
            return recoveryStep(purpose, result, now: now)
        }
    }

    private mutating func groupDone(now: Instant) -> [LogOutput] {
        guard let group = inFlight else { preconditionFailure("a group ended twice") }
        inFlight = nil
        endRefusal()
        if let open, !group.places.isEmpty { prewriting.lastLength = group.end - open.offset }
        open?.offset = group.end
        open?.isFresh = false
        copies = group.copies
        isUnmarked = !group.places.isEmpty
        lastGroup = now
        if group.places.isEmpty { return [] }
        durable = group.last
        return [.placed(group.places, first: group.first), .durable(through: group.last)]
    }
}
