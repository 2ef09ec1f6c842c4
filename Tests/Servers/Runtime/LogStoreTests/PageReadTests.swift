// Reads of some pages of a block (S14): their content, their cost, and what they do about damage.

import Base
import LogStore
import Testing

@Suite struct PageReadTests {
    private let set = SetID(rawValue: 1)
    private let epoch = Epoch(rawValue: 1)
    private let chunk = ChunkID(inode: InodeID(rawValue: 5), index: 0, version: 0)
    private let page = Limits.page
    private var random = SeededRandom(seed: 61)
    private var run = StoreRun(TestDisk())
    private var number = RecordNumber.none

    init() throws { try start(.ssd) }

    private mutating func start(_ kind: Medium) throws {
        var disk = TestDisk()
        (disk.isSafe, disk.capacity, disk.kind) = (true, 8 << 20, kind)
        let log = LogRun.configuration(segmentSize: 256 << 10)
        run = StoreRun(disk, StoreConfiguration(log: log, checkpointInterval: 256 << 10))
        run.settle()
        _ = try run.store.adopt(SetModel(set: set).start(epoch, keeping: 0))
    }

    private mutating func extent(_ range: Range<Int> = 0..<Limits.block) -> Extent {
        var writer = ByteWriter(capacity: range.count + 8)
        while writer.count < range.count { writer.write(random.next()) }
        let bytes = writer.bytes.prefix(range.count)
        let sums = (range.lowerBound / page...(range.upperBound - 1) / page).map { index in
            let part = (index * page..<(index + 1) * page).clamped(to: range)
            let skipped = part.lowerBound - range.lowerBound
            return Checksum(of: bytes[skipped..<skipped + part.count]).value
        }
        return Extent(
            chunk: chunk, block: 0, start: UInt32(range.lowerBound), length: UInt32(range.count),
            codec: .raw, stored: Checksum(of: bytes), pages: sums, fileEnd: 0, modified: .zero,
            payload: bytes)
    }

    @discardableResult
    private mutating func log(_ body: RecordBody, commit: Bool = true) throws -> Record {
        number = number.next
        let sequence = RequestNumber(rawValue: number.rawValue)
        let record = Record(
            set: set, epoch: epoch, number: number, session: SessionID(rawValue: 3),
            sequence: sequence, firstUnacked: sequence, truncation: 0, body: body)
        _ = try run.store.prepare(record)
        run.settle()
        if commit { run.store.commit(set, through: number) }
        run.settle()
        return record
    }

    private mutating func request(_ pages: Range<Int>, through: RecordNumber? = nil) {
        run.answers = [:]
        run.take(
            run.store.read(
                token: 1, set: set, chunk: chunk, block: 0, pages: pages, through: through))
    }
    /// The content of the pages in the answer. Nil if the answer has no data.
    private mutating func answer(_ pages: Range<Int>) -> ArraySlice<UInt8>? {
        run.settle()
        guard case .pieces(let pieces)? = run.answers[1]?.first else { return nil }
        var block = [UInt8](repeating: 0, count: Limits.block)
        for piece in pieces {
            #expect(Checksum(of: piece.extent.payload) == piece.extent.stored)
            let (start, count) = (Int(piece.extent.start), Int(piece.visible))
            block.replaceSubrange(start..<start + count, with: piece.extent.payload.prefix(count))
        }
        return block[pages.lowerBound * page..<pages.upperBound * page]
    }
    /// Returns the content of a page, and the bytes that the disk read for it.
    private mutating func read(_ index: Int) -> (content: ArraySlice<UInt8>?, cost: Int) {
        let before = run.disk.bytesRead
        request(index..<index + 1)
        return (answer(index..<index + 1), run.disk.bytesRead - before)
    }
    private func content(_ index: Int, of extent: Extent) -> ArraySlice<UInt8> {
        extent.payload[index * page..<(index + 1) * page]
    }

    @Test("A page costs its own bytes and a header, and a short gap between them")
    mutating func cost() throws {
        let base = extent()
        try log(.write(base))
        for index in 0..<16 {
            let (found, cost) = read(index)
            #expect(found == content(index, of: base))
            #expect(cost <= (index <= 4 ? index + 1 : 1) * page + Limits.sector)
        }
        let delta = extent(9 * page..<10 * page)
        try log(.write(delta))
        for (index, expected) in [(9, delta.payload), (10, content(10, of: base))] {
            let (found, cost) = read(index)
            #expect(found == expected)
            #expect(cost <= page + Limits.sector)
        }
    }

    @Test("Pages match a model through overwrites, truncations and uncommitted records")
    mutating func model() throws {
        var block = [UInt8](repeating: 0, count: Limits.block)
        for step in 1...200 as ClosedRange<UInt32> {
            let unit = random.chance(1, of: 2) ? page : 1
            let start = random.below(Limits.block / unit) * unit
            let commit = random.chance(2, of: 3)
            if random.chance(1, of: 8) {
                try log(.trim(chunk, truncation: step, from: UInt32(start)), commit: commit)
                block.replaceSubrange(start..., with: repeatElement(0, count: block.count - start))
            } else {
                let range = start..<start + (1 + random.below((Limits.block - start) / unit)) * unit
                let written = extent(range)
                try log(.write(written), commit: commit)
                block.replaceSubrange(range, with: written.payload)
            }
            for _ in 0..<4 {
                let first = random.below(16)
                let pages = first..<min(16, first + 1 + random.below(4))
                request(pages, through: number)
                let isRight = answer(pages) == block[first * page..<pages.upperBound * page]
                #expect(isRight, "pages \(pages) at step \(step)")
            }
        }
        #expect(run.damaged.isEmpty)
    }

    @Test("A damaged page or header is reported and repaired", arguments: [9 * 4_096 + 7, -50])
    mutating func damage(offset: Int) throws {
        let base = extent()
        let record = try log(.write(base))
        let place = try #require(run.disk.place(of: Array(base.payload.prefix(32))))
        let byte = try #require(run.disk.files[place.file]?[place.offset + offset])
        run.disk.replace(place.file, place.offset + offset, [byte ^ 1])
        _ = read(9)
        #expect(run.answers[1] == [.damaged] && run.damaged == [record.number])
        _ = try run.store.repair(set, record)
        run.settle()
        let found = read(9).content
        #expect(found == content(9, of: base) && !run.store.hasRot(set))
    }

    @Test("A writer's wrong page checksum does not condemn an intact record")
    mutating func wrongPageChecksum() throws {
        var base = extent()
        base.pages[9] ^= 1
        try log(.write(base))
        _ = read(9)
        #expect(run.answers[1] == [.pieces([Piece(extent: base, visible: base.length)])])
        #expect(!run.store.hasRot(set))
    }

    @Test(
        "After a failed or short read, the whole record is read",
        arguments: [0, 1], [DiskResult.failed(.system(errno: 5)), .bytes([1, 2])])
    mutating func failedRead(part: Int, result: DiskResult) throws {
        let base = extent()
        try log(.write(base))
        request(9..<10)
        let failed = run.pending.remove(at: part)
        run.take(run.store.completed(failed.operation, result, now: run.now))
        let found = answer(9..<10)
        #expect(found == content(9, of: base))
    }

    @Test("A page from a segment that was recycled after its header was read is never returned")
    mutating func recycledSegment() throws {
        let (old, new) = (extent(), extent())
        try log(.write(old))
        request(9..<10)
        try #require(run.pending.count == 2)
        let slow = run.pending.removeLast()
        let original = run.disk.perform(slow)
        #expect(original == .bytes(content(9, of: old)))
        for _ in 0..<200 where run.disk.perform(slow) == original {
            try log(.write(new))
            run.rest(.seconds(1))
        }
        let present = run.disk.perform(slow)
        try #require(present != original)
        // Another file's bytes can have the same checksum: these differ by the CRC's polynomial.
        var foreign = Array(content(9, of: old))
        for (index, mask) in [0xF1, 0x76, 0xEC, 0x05, 0x01].enumerated() {
            foreign[index] ^= UInt8(mask)
        }
        try #require(Checksum(of: foreign).value == old.pages[9])
        run.take(run.store.completed(slow.operation, .bytes(foreign[...]), now: run.now))
        let found = answer(9..<10)
        #expect(found == content(9, of: new) && run.damaged.isEmpty)
    }

    @Test("A compressed extent is read whole", arguments: [30_000, Limits.block])
    mutating func compressed(size: Int) throws {
        var packed = extent()
        (packed.codec, packed.payload) = (.lz4, packed.payload.prefix(size))
        packed.stored = Checksum(of: packed.payload)
        try log(.write(packed))
        let before = run.disk.bytesRead
        request(6..<7)
        run.settle()
        #expect(run.answers[1] == [.pieces([Piece(extent: packed, visible: packed.length)])])
        // The index recognizes compression by the size, which saves the attempt.
        if size < Limits.block { #expect(run.disk.bytesRead - before <= size + Limits.sector) }
    }

    @Test("Abandoned bytes fail the read")
    mutating func lost() throws {
        try log(.write(extent()))
        try log(.write(Extent(lost: chunk, block: 0, start: 0, length: 100)))
        _ = read(0)
        #expect(run.answers[1] == [.lost])
    }

    @Test("A hard disk reads the whole record at once")
    mutating func hardDisk() throws {
        try start(.hdd)
        let base = extent()
        try log(.write(base))
        let (found, cost) = read(9)
        #expect(found == content(9, of: base))
        #expect(cost > Limits.block && cost <= Limits.block + Limits.sector)
    }
}
