// Extended read-ahead, its memory, and the choice of a replica.

import Base
import ClientPure
import Testing

private func at(_ seconds: Int64) -> Instant { .zero + .seconds(seconds) }
private func number(_ value: UInt64) -> RecordNumber { RecordNumber(rawValue: value) }

@Suite struct ExtendedReadAheadTests {
    private let step = 128 << 10
    private let size: UInt64 = 1 << 40

    @Test("Eight stalled streams share the budget, and each requests 4 MiB at a time")
    func eightStreams() {
        var budget = ReadAheadBudget(bound: 48 << 20)
        var streams = [ReadAhead](repeating: ReadAhead(), count: 8)
        var batches = [Int](repeating: 0, count: 8)
        for read in 0..<2_000 {
            // The streams start one after another, so the first ones must give memory back.
            for index in 0..<min(read / 200 + 1, 8) {
                let share = budget.resize(
                    UInt64(index), wanted: streams[index].demand,
                    outstanding: streams[index].outstanding, at: .zero)
                let offset = UInt64((read - index * 200) * step)
                let ahead = streams[index].note(
                    offset: offset, count: step, size: size, share: share ?? 0)
                streams[index].noteWait(.milliseconds(10), now: .zero)
                batches[index] = ahead.first?.count ?? batches[index]
            }
            #expect(streams.reduce(0) { $0 + $1.outstanding } <= budget.used)
            #expect(budget.used <= 48 << 20)
            if read == 199 { #expect(batches[0] == 8 << 20) }
        }
        #expect(batches == [Int](repeating: 4 << 20, count: 8))
        #expect(budget.expire(at: at(9)) == [])
        #expect(budget.expire(at: at(10)) == Array(0..<8) && budget.used == 0)
    }

    @Test("The standard windows of many streams share one bound, and grow again when it has room")
    func standardWindows() {
        var streams = Array(repeating: ReadAhead(), count: 100)
        var total: UInt64 { streams.reduce(0) { $0 + $1.standardBytes } }
        for round in 0..<20 {
            if round == 10 { streams.removeFirst(96) }
            for index in streams.indices {
                let others = total - streams[index].standardBytes
                _ = streams[index].note(
                    offset: UInt64(round * step), count: step, size: size, others: others)
                #expect(total <= ReadAhead.standardTotal)
            }
        }
        #expect(streams.allSatisfy { $0.standardBytes > ReadAhead.standard / 2 })
    }

    @Test("Only a stream that stalls or mostly waits extends its window, and only meanwhile")
    func demand() {
        var stream = ReadAhead()
        var offset: UInt64 = 0
        var now = Instant.zero
        func read(_ count: Int, taking wait: Interval, working: Interval = .milliseconds(1)) {
            for _ in 0..<count {
                now = now + wait + working
                _ = stream.note(offset: offset, count: step, size: size, share: .max)
                stream.noteWait(wait, now: now)
                offset += UInt64(step)
            }
        }
        read(200, taking: .microseconds(100))
        #expect(stream.demand == 0)
        read(3, taking: ReadAhead.stall)
        #expect(stream.demand == ReadAhead.largest - ReadAhead.standard)
        read(2_000, taking: .microseconds(100))
        #expect(stream.demand == 0)
        read(2_000, taking: .microseconds(100), working: .microseconds(50))
        #expect(stream.demand == ReadAhead.largest - ReadAhead.standard)
        // A large window does not make a distant read sequential.
        offset += 3 << 20
        read(1, taking: ReadAhead.stall)
        #expect(stream.isRandom && stream.demand == 0)
    }

    @Test("The block cache leaves reserved memory to read-ahead")
    func reservation() {
        let attributes = Attributes(inode: .root, kind: .file, mode: 0)
        let tag = CacheTag(truncation: 0, attributes: attributes)
        var cache = BlockCache(bound: 10 * BlockCache.overhead)
        func fill() {
            for block in 0..<20 as Range<UInt32> {
                cache.insert(.root, FileBlock(rawValue: block), tag: tag, content: [])
            }
        }
        fill()
        cache.reserve(7 * BlockCache.overhead)
        #expect(cache.count == 3)
        fill()
        #expect(cache.count == 3)
        cache.reserve(0)
        fill()
        #expect(cache.count == 10)
    }
}

@Suite struct ReplicaChoiceTests {
    private let set = SetID(rawValue: 7)
    private let disk = DiskID(rawValue: 2)

    @Test("500 sessions spread evenly over three replicas")
    func spread() {
        var counts = [0, 0, 0]
        for session in 1...500 as ClosedRange<UInt64> {
            let session = SessionID(rawValue: session * 3)
            counts[ReplicaChoice.index(session: session, set: set, count: 3)] += 1
        }
        #expect(counts.allSatisfy { (130...200).contains($0) })
    }

    @Test("Only slow reads lead to a choice, which is renewed and never lowers its record")
    func lifeCycle() {
        var choice = ReplicaChoice()
        #expect(choice.isDue(set, at: at(1)) == nil)
        choice.observe(set, number: number(1), latency: .milliseconds(1))
        #expect(choice.isDue(set, at: at(1)) == false)
        choice.observe(set, number: number(1), latency: .milliseconds(200))
        #expect(choice.isDue(set, at: at(1)) == true)
        let attempt = choice.begin(set)
        choice.observe(set, number: number(9))
        choice.finish(attempt, of: set, backup: (disk, number(5)), at: at(1))
        #expect(choice.backup(of: set, at: at(2))?.number == number(9))
        for _ in 0..<20 { choice.observe(set, number: number(9), latency: .zero) }
        #expect(choice.isDue(set, at: at(5)) == false && choice.isDue(set, at: at(6)) == true)
        #expect(choice.backup(of: set, at: at(11)) == nil)
        choice.reject(disk, of: set, at: at(2))
        #expect(choice.backup(of: set, at: at(2)) == nil)
    }

    @Test("Only a fast stream takes turns among the replicas, until the file changes")
    func fastStream() throws {
        var choice = ReplicaChoice()
        func turns(at now: Instant) -> [DiskID?] {
            [0, 15, 16, 32].map { choice.partner(of: set, for: $0, at: now)?.disk }
        }
        // A hard disk delivers 25 MiB in 100 ms.
        for step in 0..<100 as Range<Int64> {
            choice.noteReceived(1 << 20, at: at(1) + .milliseconds(4 * step))
            #expect(choice.beginSpread(set, at: at(1) + .milliseconds(4 * step)) == nil)
        }
        choice.noteReceived(ReplicaChoice.fastStream.bytes, at: at(2))
        let begun = choice.beginSpread(set, at: at(2))
        let attempt = try #require(begun)
        #expect(choice.beginSpread(set, at: at(2)) == nil)
        choice.addPartner(disk, number: number(4), attempt, of: set)
        choice.observe(set, number: number(6))
        #expect(turns(at: at(2)) == [nil, nil, disk, nil])
        #expect(choice.partner(of: set, for: 16, at: at(2))?.number == number(6))
        #expect(turns(at: at(3)) == [nil, nil, nil, nil])
        choice.reject(disk, of: set, at: at(2))
        #expect(turns(at: at(2)) == [nil, nil, nil, nil])
        choice.invalidate()
        _ = choice.beginSpread(set, at: at(2))
        choice.addPartner(disk, number: number(4), attempt, of: set)
        #expect(turns(at: at(2)) == [nil, nil, nil, nil])
    }

    @Test("A change of the file drops a choice, and one that is being made")
    func invalidation() {
        var choice = ReplicaChoice()
        choice.finish(choice.begin(set), of: set, backup: (disk, number(4)), at: at(1))
        #expect(choice.backup(of: set, at: at(1))?.disk == disk)
        let old = choice.begin(set)
        choice.invalidate()
        #expect(choice.backup(of: set, at: at(1)) == nil)
        _ = choice.begin(set)
        choice.finish(old, of: set, backup: (disk, number(5)), at: at(1))
        #expect(choice.backup(of: set, at: at(1)) == nil)
    }
}

@Test("Old record numbers are dropped, but not before the masters have them")
func boundedRecordNumbers() {
    let (read, written) = (SetID(rawValue: 1), SetID(rawValue: 2))
    var numbers = CommittedNumbers()
    numbers.learn(read, number(3), asked: at(2))
    numbers.wrote(written, number(9))
    for _ in 0..<3 { numbers.forgetOldest() }
    #expect(numbers.number(of: read, heard: at(1)) == nil)
    numbers.announced(numbers.toAnnounce)
    numbers.forgetOldest()
    numbers.learn(written, number(4), asked: at(2))
    #expect(numbers.number(of: written, heard: at(1)) == number(9))
}
