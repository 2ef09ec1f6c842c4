// A set on disks that take their time, with a writer that overwrites the same blocks as fast as it
// is answered, and a disk that is filled meanwhile.
//
// Time goes by in ticks of a quarter of a millisecond; a disk writes one group at a time, as the
// log does; a record whose block was written again is superseded.

import Base
import Replication

/// See the head of this file.
struct PacedSet {
    struct Disk {
        /// Bytes a second, and what each write takes besides; nil: it hangs.
        var rate: Int? = 16 << 20
        var latency = Interval.milliseconds(10)
        var replica: SetReplica
        /// Places of the log: the last, those that are durable, and those on their way.
        var last = 0
        var durable = 0
        var flushing: (through: Int, until: Int)?
        var bytes = 0
        var records: [Record?] = [nil]
    }
    private enum Event {
        case message(ReplicationMessage)
        case loaded(Int, RecordNumber)
    }
    private static let ticksPerSecond = 4_000
    private static let travel = 1
    static let set = SetID(rawValue: 7)

    var disks: [Disk]
    var configuration: SetConfiguration
    private var tick = 1
    private var events: [Int: [Event]] = [:]
    /// By block, the last committed record.
    private var blocks: [Int: RecordNumber] = [:]
    /// Damaged at the primary, and nowhere else to be had.
    var damaged = RecordNumber.none

    // The writer
    var writes = 0
    var blockCount = 1_024
    /// Writes without an answer.
    private var open: Set<UInt64> = []
    private var lastTag: UInt64 = 0
    private static let window = 64
    /// Between two answers.
    private(set) var longestPause = Interval.zero
    private var answeredAt = 0
    private let payload = [UInt8](repeating: 1, count: Limits.block)

    var now: Instant {
        Instant(nanoseconds: Int64(tick) * 1_000_000_000 / Int64(Self.ticksPerSecond))
    }
    static func disk(_ index: Int) -> DiskID { DiskID(rawValue: UInt64(index) + 1) }

    /// Members, which serve, and one disk more.
    init(members: Int) {
        configuration = SetConfiguration(
            set: Self.set, epoch: Epoch(rawValue: 1), primary: Self.disk(0),
            members: (0..<members).map(Self.disk))
        disks = (0...members).map { index in
            Disk(
                replica: SetReplica(
                    set: Self.set, disk: Self.disk(index), incarnation: Incarnation(rawValue: 1),
                    restored: RestoredReplica(
                        starts: [], prepared: .none, committed: .none, damaged: [])))
        }
        for index in 0..<members { step(index, .configure(configuration)) }
        run(seconds: 4, writes: false)
    }

    /// Orders the primary to fill the last disk.
    mutating func fill() {
        step(0, .fill(configuration.epoch, learner: Self.disk(disks.count - 1)))
    }
    var learner: LearnerProgress? { disks[0].replica.learner }

    /// Runs until the learner is ready; says how long that took, nil if it was not in time.
    mutating func fill(within seconds: Int, writes: Bool = true) -> Interval? {
        let start = now
        fill()
        for _ in 0..<seconds * 100 {
            run(ticks: Self.ticksPerSecond / 100, writes: writes)
            if learner?.isReady == true { return now - start }
        }
        return nil
    }

    mutating func run(seconds: Int, writes: Bool = true) {
        run(ticks: seconds * Self.ticksPerSecond, writes: writes)
    }

    private mutating func run(ticks: Int, writes: Bool) {
        for _ in 0..<ticks {
            tick += 1
            for event in events.removeValue(forKey: tick) ?? [] {
                switch event {
                case .message(let message):
                    step(Int(message.receiver.rawValue) - 1, .message(message))
                case .loaded(let index, let number): step(index, .loaded(number, load(number)))
                }
            }
            for index in disks.indices { turn(index) }
            if tick % 20 == 0 {
                for index in disks.indices {
                    if let due = disks[index].replica.deadline, due <= now { step(index, .tick) }
                }
            }
            if writes { write() }
        }
    }

    // MARK: disks

    private mutating func turn(_ index: Int) {
        if let flush = disks[index].flushing, flush.until <= tick {
            disks[index].flushing = nil
            disks[index].durable = flush.through
            step(index, .durable(through: LogNumber(rawValue: UInt64(flush.through))))
        }
        let disk = disks[index]
        guard disk.flushing == nil, disk.durable < disk.last, let rate = disk.rate else { return }
        let ticks = disk.bytes * Self.ticksPerSecond / rate
        let latency = Int(disk.latency.nanoseconds) * Self.ticksPerSecond / 1_000_000_000
        disks[index].flushing = (disk.last, tick + max(1, ticks + latency))
        disks[index].bytes = 0
    }

    private mutating func step(_ index: Int, _ event: ReplicaEvent) {
        for effect in disks[index].replica.step(event, now: now) {
            switch effect {
            case .appendEpoch(let start):
                if start.startsOver { disks[index].records = [nil] }
                place(index, 0)
            case .append(let record):
                disks[index].records.append(record)
                place(index, record.payload.count)
            case .send(let message):
                events[tick + Self.travel, default: []].append(.message(message))
            case .load(let number): events[tick + 2, default: []].append(.loaded(index, number))
            case .answer(let tag, .committed):
                guard open.remove(tag) != nil else { continue }
                writes += 1
                notePause()
            case .commit, .answer, .repaired, .givenUp, .alarm: break
            }
        }
    }

    private mutating func place(_ index: Int, _ bytes: Int) {
        disks[index].last += 1
        disks[index].bytes += bytes
        disks[index].replica.placed(at: LogNumber(rawValue: UInt64(disks[index].last)))
    }

    private func load(_ number: RecordNumber) -> LoadResult {
        guard number != damaged else { return .unavailable }
        guard let record = disks[0].records[Int(number.rawValue)] else { return .unavailable }
        let isLive = blocks[Int(number.rawValue) % blockCount] == number
        return isLive ? .record(record) : .superseded
    }

    /// Drops a chunk; says under which number.
    mutating func drop() -> RecordNumber {
        lastTag += 1
        let chunk = ChunkID(inode: .root, index: 9, version: 0)
        let draft = RecordDraft(
            session: .none, sequence: RequestNumber(rawValue: 0),
            firstUnacked: RequestNumber(rawValue: 0), truncation: 0, body: .drop([chunk]))
        step(0, .write(tag: lastTag, [draft]))
        return disks[0].replica.prepared
    }

    // MARK: the writer

    private mutating func write() {
        var drafts: [WriteDraft] = []
        while open.count < Self.window, disks[0].replica.takesWrites, drafts.count < 16 {
            lastTag += 1
            open.insert(lastTag)
            drafts.append(WriteDraft(tag: lastTag, [draft(lastTag)]))
        }
        guard !drafts.isEmpty else { return }
        let first = disks[0].replica.prepared.rawValue
        step(0, .writes(drafts))
        for number in first + 1...disks[0].replica.prepared.rawValue {
            blocks[Int(number) % blockCount] = RecordNumber(rawValue: number)
        }
    }

    private func draft(_ tag: UInt64) -> RecordDraft {
        let block = Int(tag) % blockCount
        let extent = Extent(
            chunk: ChunkID(inode: .root, index: UInt32(block / 1_024), version: 0),
            block: UInt16(block % 1_024), start: 0, length: UInt32(Limits.block), codec: .raw,
            stored: Checksum(value: 0), pages: [], fileEnd: 0, modified: .zero,
            payload: payload[...])
        return RecordDraft(
            session: SessionID(rawValue: 1), sequence: RequestNumber(rawValue: tag),
            firstUnacked: RequestNumber(rawValue: 1), truncation: 0, body: .write(extent))
    }

    private mutating func notePause() {
        let taken = Int64(tick - answeredAt) * 1_000_000_000 / Int64(Self.ticksPerSecond)
        longestPause = max(longestPause, Interval(nanoseconds: taken))
        answeredAt = tick
    }
    /// Writes in so many seconds, and how long there was none.
    mutating func count(seconds: Int) -> (writes: Int, longest: Interval) {
        let before = writes
        (longestPause, answeredAt) = (.zero, tick)
        run(seconds: seconds)
        notePause()
        return (writes - before, longestPause)
    }
}
