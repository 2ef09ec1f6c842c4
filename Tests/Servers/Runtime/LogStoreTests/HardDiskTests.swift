// Startup, checkpoints and reads on a modelled hard disk. All times are virtual.

import Base
import DiskModel
import LogStore
import Testing

private let set = SetID(rawValue: 1)
private let none = DiskOperation(rawValue: 0)

private func started(
    segment: Int, _ change: (inout StoreConfiguration) -> Void = { _ in }
) -> ModelledStore {
    var configuration = StoreConfiguration(log: LogRun.configuration(segmentSize: segment))
    change(&configuration)
    var model = ModelledStore(configuration, capacity: 64 << 30)
    model.start()
    return model
}

extension ModelledStore {
    fileprivate mutating func checkpoint() {
        take(store.stop())
        settle()
    }
    /// The segments that were read or synced since the outputs were last taken.
    fileprivate mutating func visitedSegments() -> Set<UInt32> {
        var segments: Set<UInt32> = []
        for case .disk(let effect) in takeOutputs() {
            switch effect {
            case .read(_, .segment(let number), _, _), .sync(_, .segment(let number)):
                segments.insert(number)
            default: break
            }
        }
        return segments
    }
    fileprivate mutating func request(_ token: Int, _ chunk: ChunkID, _ blocks: Range<Int>) {
        take(store.read(token: UInt64(token), set: set, chunk: chunk, blocks: blocks))
    }
    /// For each answered request, whether it returned all its data.
    fileprivate mutating func answers() -> [(token: Int, isIntact: Bool)] {
        takeOutputs().compactMap { output in
            guard case .read(let token, let blocks) = output else { return nil }
            return (Int(token), !blocks.contains(.damaged) && !blocks.contains(.pieces([])))
        }
    }
    /// The files whose first block cannot be read.
    fileprivate mutating func unreadable(_ files: Range<Int>, _ writer: BlockWriter) -> [Int] {
        for file in files { request(file, writer.chunk(file), 0..<1) }
        settle()
        let intact = Set(answers().filter(\.isIntact).map(\.token))
        return files.filter { !intact.contains($0) }
    }
}

@Suite struct StartupTests {
    /// 3,000 files in 500 segments or more, of which the last ten files follow the checkpoint.
    private func filled() throws -> (ModelledStore, BlockWriter) {
        var model = started(segment: 32 << 10)
        var writer = try BlockWriter(set, size: 3_000, in: &model)
        try writer.write(files: 0..<2_990, blocks: 0..<1, to: &model)
        model.checkpoint()
        try writer.write(files: 2_990..<3_000, blocks: 0..<1, to: &model)
        return (model, writer)
    }

    @Test("A start visits only the segments after the checkpoint, and the free ones")
    func visitsFewSegments() throws {
        var (model, writer) = try filled()
        model.start()
        #expect(model.store.taken >= 400 * 32 << 10)
        #expect(model.visitedSegments().count < 16)
        model.store.commit(set, through: model.store.lastPrepared(set))
        #expect(model.unreadable(0..<3_000, writer).isEmpty)
    }

    @Test(
        "A start finds a lost segment, and the scrub a foreign one (S5)", arguments: [false, true])
    func findsDamageLater(isLost: Bool) throws {
        var (model, writer) = try filled()
        guard
            case .bytes(let other) = model.perform(
                .read(none, .segment(9), offset: 0, length: 32 << 10))
        else { return }
        model.perform(.write(none, .segment(20), offset: 0, pieces: [other], durable: true))
        if isLost { model.perform(.remove(none, .segment(30))) }
        model.start()
        let lost = model.store.damaged
        #expect((lost > 0) == isLost)
        model.store.scrub(ScrubOrder(run: 1, isPaused: false), now: model.now)
        while !model.store.isComparing {
            model.take(model.store.scrub(now: model.now, wall: .zero))
            model.settle()
            model.wait(.seconds(1))
        }
        let found = model.store.damaged
        #expect(found > lost && found < 20)
        #expect(model.unreadable(0..<2_990, writer).count == found)
    }

    @Test("A disk of an earlier release is visited in full once")
    func confirmsAfterUpgrade() throws {
        var (model, _) = try filled()
        guard
            case .bytes(let bytes) = model.perform(
                .read(none, .superblock, offset: 0, length: 4_092))
        else { return }
        var page = ByteWriter()
        page.append(bytes.prefix(72))
        page.appendZeros(4_020)
        page.write(Checksum(of: page.bytes).value)
        let copies = Array(repeating: page.bytes[...], count: 4)
        model.perform(.write(none, .superblock, offset: 0, pieces: copies, durable: true))
        model.start()
        #expect(model.visitedSegments().count > 400)
        model.settle()
        model.start()
        #expect(model.visitedSegments().count < 16)
    }

    @Test(
        "The older checkpoint finds the end of the log in segments that it lists as old",
        arguments: [0, 1] as [UInt8])
    func distrustsOlderCheckpoint(damaged: UInt8) throws {
        var model = started(segment: 32 << 10)
        var writer = try BlockWriter(set, size: 3_000, in: &model)
        try writer.write(files: 0..<400, blocks: 0..<1, to: &model)
        model.checkpoint()
        try writer.drop(files: 0..<20, in: &model)
        model.checkpoint()
        // These reuse the segments that the last checkpoint freed.
        try writer.write(files: 400..<410, blocks: 0..<1, to: &model)
        let last = model.store.lastPrepared(set)
        model.perform(.write(none, .checkpoint(damaged), offset: 0, pieces: [[0]], durable: true))
        for _ in 0..<2 {
            model.start()
            #expect(model.store.lastPrepared(set) == last && !model.store.hasRot(set))
        }
        model.store.commit(set, through: last)
        #expect(model.unreadable(20..<410, writer).isEmpty)
    }

    @Test("A start finds the log in a new segment that took the number of a lost one")
    func reusesLostNumber() throws {
        var model = started(segment: 32 << 10)
        var writer = try BlockWriter(set, size: 3_000, in: &model)
        try writer.write(files: 0..<400, blocks: 0..<1, to: &model)
        model.checkpoint()
        model.perform(.remove(none, .segment(5)))
        model.start()
        #expect(model.visitedSegments().count > 30)
        try writer.write(files: 400..<460, blocks: 0..<1, to: &model)
        let last = model.store.lastPrepared(set)
        model.start()
        #expect(model.store.lastPrepared(set) == last && !model.store.lacksRecords(set))
        model.store.commit(set, through: last)
        #expect(model.unreadable(400..<460, writer).isEmpty)
    }

    @Test("A short file of unknown size is removed, and a complete one is reused")
    func measuresFreeFiles() {
        var model = started(segment: 32 << 10)
        model.perform(.create(none, .segment(0), size: 8 << 10))
        model.perform(.create(none, .segment(1), size: 32 << 10))
        model.start()
        model.settle()
        var removed: [DiskFile] = []
        for case .disk(.remove(_, let file)) in model.takeOutputs() { removed.append(file) }
        #expect(removed == [.segment(0)])
    }
}

@Suite struct LargeIndexTests {
    @Test("Large checkpoints take less than 5 % of the writes, even while files are deleted")
    func interval() throws {
        var model = started(segment: 256 << 10) {
            $0.checkpointInterval = 64 << 10
            $0.largeCheckpoint = 0
        }
        var writer = try BlockWriter(set, size: 4_000, in: &model)
        try writer.write(files: 0..<20_000, blocks: 0..<1, to: &model)
        model.checkpoint()
        _ = model.takeOutputs()
        for step in 0..<200 {
            let first = step * 50
            try writer.write(files: 20_000 + first..<20_050 + first, blocks: 0..<1, to: &model)
            try writer.drop(files: step * 10..<step * 10 + 10, in: &model)
            model.wait(.seconds(20))
        }
        var (checkpoints, all) = (0, 0)
        for case .disk(.write(_, let file, _, let pieces, let durable)) in model.takeOutputs() {
            let bytes = pieces.reduce(0) { $0 + $1.count }
            if case .checkpoint = file { checkpoints += bytes } else if !durable { continue }
            all += bytes
        }
        #expect(checkpoints > 0 && checkpoints * 20 < all)
    }

    @Test("A checkpoint is synced in steps of at most 8 MiB")
    func steps() throws {
        var model = started(segment: 256 << 20)
        // Long histories of epochs are the quickest way to a large checkpoint.
        let members = (1...5).map { DiskID(rawValue: $0) }
        for set in 1...2_000 as ClosedRange<UInt64> {
            for epoch in 1...70 as ClosedRange<UInt64> {
                let configuration = SetConfiguration(
                    set: SetID(rawValue: set), epoch: Epoch(rawValue: epoch), primary: members[0],
                    members: members)
                _ = try model.store.adopt(
                    EpochStart(configuration: configuration, keepThrough: .none))
            }
            model.settle()
        }
        _ = model.takeOutputs()
        model.checkpoint()
        var syncs: [Bool] = []
        for case .disk(.write(_, .checkpoint, _, _, let durable)) in model.takeOutputs() {
            syncs.append(durable)
        }
        #expect(syncs.count > 8 && syncs.split(separator: true).allSatisfy { $0.count < 8 })
    }

    @Test("The default memory limit follows the capacity and the host, and is at least 1 GiB")
    func memoryLimit() {
        func limit(_ index: IndexConfiguration, terabytes: UInt64, host: UInt64) -> Int {
            var store = DiskStore(StoreConfiguration(log: LogRun.configuration(), index: index))
            _ = store.start(
                DiskInventory(files: [], capacity: terabytes << 40, hostMemory: host << 30))
            return store.indexLimit >> 30
        }
        let shared = IndexConfiguration(sharedBy: 12)
        #expect(limit(shared, terabytes: 20, host: 512) == 10)
        #expect(limit(shared, terabytes: 20, host: 96) == 4)
        #expect(limit(shared, terabytes: 20, host: 8) == 1)
        #expect(limit(shared, terabytes: 1, host: 512) == 1)
        #expect(limit(IndexConfiguration(memory: 3 << 30), terabytes: 20, host: 512) == 3)
    }
}

@Suite struct ReadOrderTests {
    /// Files of 64 MiB. `run` blocks of one file are adjacent in the log.
    private func filled(files: Int, run: Int = 1_024) throws -> (ModelledStore, BlockWriter) {
        var model = started(segment: 256 << 20)
        var writer = try BlockWriter(set, in: &model)
        for first in stride(from: 0, to: Limits.blocksPerChunk, by: run) {
            try writer.write(files: 0..<files, blocks: first..<first + run, to: &model)
        }
        // An idle log writes zeros ahead of itself for a while.
        for _ in 0..<40 {
            model.wait(.seconds(1))
            model.settle()
        }
        _ = model.takeOutputs()
        return (model, writer)
    }

    /// Each stream asks for 256 KiB at a time, and refills its window when half of it is left.
    @Test(
        "Eight streams reach 60 % of the sequential rate, and no request waits 1.5 s",
        arguments: [(8, 1_024, false), (16, 1_024, true), (8, 16, false)])
    func streams(windowMiB: Int, run: Int, isScrubbing: Bool) throws {
        var (model, writer) = try filled(files: 8, run: run)
        let (window, requests) = (windowMiB * 4, Limits.blocksPerChunk / 4)
        var sent = [[Instant]](repeating: [], count: 8)
        var answered = [Int](repeating: 0, count: 8)
        if isScrubbing { model.store.scrub(ScrubOrder(run: 1, isPaused: false), now: model.now) }
        let (began, seeks) = (model.now, model.disk.seeks)
        var longest = Interval.zero
        repeat {
            for (token, isIntact) in model.answers() {
                #expect(isIntact)
                answered[token % 8] += 1
                longest = max(longest, model.now - sent[token % 8][token / 8])
            }
            for file in 0..<8 where sent[file].count - answered[file] <= window / 2 {
                for index in sent[file].count..<min(requests, answered[file] + window) {
                    sent[file].append(model.now)
                    model.request(index * 8 + file, writer.chunk(file), index * 4..<index * 4 + 4)
                }
            }
            if isScrubbing { model.take(model.store.scrub(now: model.now, wall: .zero)) }
        } while answered.contains { $0 < requests } && model.step()
        #expect(answered.allSatisfy { $0 == requests })
        let rate = 8 * Limits.chunk * 1_000_000 / Int((model.now - began).nanoseconds / 1_000)
        let percent = rate * 100 / model.disk.bytesPerSecond
        print(
            "window \(windowMiB) MiB, runs of \(run) blocks, scrub \(isScrubbing): "
                + "\(percent) %, "
                + "\(model.disk.seeks - seeks) seeks, "
                + "longest wait \(longest.nanoseconds / 1_000_000) ms")
        #expect(percent >= 60 && longest < .milliseconds(1_500))
    }

    @Test("A stream that always asks for more does not starve a read behind the arm")
    func starvation() throws {
        var (model, writer) = try filled(files: 2)
        var next = 0
        func ask() {
            model.request(1, writer.chunk(1), next..<next + 4)
            next += 4
        }
        for _ in 0..<64 { ask() }
        model.request(0, writer.chunk(0), 0..<1)
        var overtaken = 0
        while model.step() {
            let tokens = model.answers().map(\.token)
            if tokens.contains(0) { break }
            overtaken += tokens.count
            for _ in tokens where next < Limits.blocksPerChunk { ask() }
        }
        #expect(overtaken <= 52)
    }

    @Test("Requests share a disk read, and a bad sector fails only the request that needs it")
    func joins() throws {
        var (model, writer) = try filled(files: 1)
        func askAll() -> Int {
            let before = model.disk.bytesRead
            for token in 0..<60 {
                model.request(token, writer.chunk(0), token % 20..<token % 20 + 1)
            }
            model.settle()
            return (model.disk.bytesRead - before) / Limits.block
        }
        #expect(askAll() <= 21)
        #expect(model.answers().count(where: \.isIntact) == 60)
        model.badSector = (.segment(0), 10 * Limits.block)
        _ = askAll()
        #expect(model.answers().count(where: \.isIntact) == 57 && model.store.damaged == 1)
    }
}
