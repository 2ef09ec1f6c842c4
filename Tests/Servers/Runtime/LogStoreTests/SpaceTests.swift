// What a disk takes of its file system, says of its space, and does when there is none.

import Base
import LogStore
import Testing

@Suite struct SpaceTests {
    private static let segment = 256 << 10

    @Test(
        "What is overwritten or deleted goes back to the file system within a minute",
        arguments: [(60, true), (60, false), (600, true), (600, false)])
    func givesBack(count: Int, inOrder: Bool) throws {
        var blocks = Blocks(segment: Self.segment, capacity: 64 << 20)
        var random = SeededRandom(seed: UInt64(count))
        for block in 0..<count { try blocks.mustWrite(block) }
        let before = blocks.run.store.cleaningReport
        for written in 0..<2_000 {
            try blocks.mustWrite(inOrder ? written % count : random.below(count))
        }
        let after = blocks.run.store.cleaningReport
        #expect(after.moved - before.moved < (after.appended - before.appended) * 5 / 4)
        if inOrder { #expect(after.moved == before.moved) }
        blocks.commit()
        #expect(blocks.run.excess() == nil)
        #expect(blocks.wrong() == nil)
        blocks.restart(Self.segment)
        #expect(blocks.wrong() == nil)
        #expect(blocks.run.excess() == nil)
        for index in 0...(count - 1) / blocks.perChunk { try blocks.drop(index) }
        #expect(blocks.run.excess() == nil)
        #expect(blocks.run.store.living == 0)
        // The open one, and the next if that is half full.
        #expect(blocks.run.store.taken <= UInt64(2 * Self.segment))
    }

    @Test("While data is overwritten in order, no more than the bound is taken at any time")
    func alwaysBounded() throws {
        var blocks = Blocks(segment: Self.segment, capacity: 256 << 20)
        for written in 0..<2_400 {
            try blocks.mustWrite(written % 300)
            let bound = blocks.run.store.living * 3 / 2 + UInt64(8 * Self.segment)
            if blocks.run.store.taken > bound {
                Issue.record("\(blocks.run.store.taken) of \(bound) bytes after \(written) writes")
                return
            }
        }
    }

    @Test("A disk takes data until as much lives there as it said it could hold")
    func capacity() throws {
        var blocks = Blocks(segment: Self.segment, capacity: 24 << 20)
        let usable = blocks.run.store.usable
        #expect(usable > 18 << 20)
        while blocks.write(blocks.blocks.count) {}
        blocks.commit()
        #expect(blocks.run.store.fill == .full || blocks.run.store.fill == .folding)
        #expect(blocks.run.store.usable == blocks.run.store.living)
        #expect(blocks.run.store.living > usable / 100 * 98)
        for chunk in 0..<2 { try blocks.drop(chunk) }
        blocks.run.rest(.seconds(1))
        #expect(blocks.run.store.usable > blocks.run.store.living)
    }

    @Test("A log gives back what is released, unless it began as many segments lately")
    func logs() {
        var run = LogRun()
        run.settle()
        func fill() {
            for _ in 0..<40 { _ = run.append(1, [], zeros(9_000)) }
            run.settle()
        }
        fill()
        let files = run.disk.files.count
        #expect(files > 6)
        run.log.release(run.log.segments.dropLast().map(\.number))
        run.settle()
        #expect(run.disk.files.count == files)
        // They are written again.
        fill()
        #expect(run.disk.files.count <= files + 1)
        run.log.release(run.log.segments.dropLast().map(\.number))
        run.now = run.now + .seconds(20)
        run.settle()
        // The superblock, the segment that was open, where the log went on, and the next.
        #expect(run.disk.files.count <= 4)
    }

    @Test("Segments fit the disk where no size was given")
    func segmentSizes() {
        func size(
            _ capacity: UInt64, _ owner: DiskOwner = LogRun.owner, given: Int? = nil
        ) -> Int {
            LogConfiguration(
                cell: LogRun.cell, owner: owner, disk: LogRun.disk, segmentSize: given
            ).segmentSize(on: capacity) >> 20
        }
        #expect(size(1 << 30, given: Limits.segment) == 256)
        #expect(size(32 << 20) == 4 && size(1 << 30) == 4 && size(2_600 << 20) == 8)
        #expect(size(31 << 30) == 16 && size(64 << 30) == 64 && size(256 << 30) == 256)
        #expect(size(16 << 40) == 256)
        #expect(size(16 << 40, .master(MasterID(rawValue: 1))) == 64)
        var disk = TestDisk()
        disk.capacity = 40 << 20
        var run = StoreRun(
            disk,
            StoreConfiguration(
                log: LogConfiguration(
                    cell: LogRun.cell, owner: LogRun.owner, disk: LogRun.disk)))
        run.settle()
        #expect(run.store.superblock?.segmentSize == 4 << 20)
    }

    @Test("A write that finds no space fills the disk and stops nothing; with space it goes on")
    func noSpace() throws {
        var blocks = Blocks(segment: Self.segment, capacity: 32 << 20)
        for block in 0..<200 { try blocks.mustWrite(block) }
        blocks.commit()
        blocks.run.disk.refusesWrites = true
        let isLogged = blocks.log(3)
        #expect(isLogged)
        let known = blocks.run.durable
        for _ in 0..<3 { blocks.run.rest(.seconds(1)) }
        #expect(blocks.run.disk.refused >= 3 && blocks.run.durable == known)
        // Others can take its sets: nothing fails, nothing more comes, and what there is waits.
        #expect(blocks.run.store.fill == .roomy && blocks.run.store.isShort)
        #expect(!blocks.run.store.takesNumbered(data: 1))
        #expect(blocks.run.store.usable == blocks.run.store.living)
        for _ in 0..<10 { blocks.run.rest(.seconds(1)) }
        #expect(blocks.run.failure == nil && blocks.run.store.fill == .full)
        #expect(!blocks.run.store.hasRoom(forData: 1))
        #expect(blocks.run.store.usable == blocks.run.store.living)
        // What is there can be read.
        let found = blocks.run.read(blocks.set, blocks.chunk(1), 0..<1)
        var count = 0
        if case .pieces(let pieces)? = found?.first { count = pieces.count }
        #expect(count == 1)
        blocks.run.disk.refusesWrites = false
        blocks.run.rest(.seconds(2))
        #expect(blocks.run.durable > known && blocks.run.store.fill == .roomy)
        for block in 0..<100 { try blocks.mustWrite(block) }
        #expect(blocks.wrong() == nil)
        blocks.restart(Self.segment)
        #expect(blocks.wrong() == nil)
    }
}
