// The chunk data of a disk against a plain model: crashes at random points, rot, failing disks.

import Base
import LogStore
import Testing

/// A store with two sets that is cut off again and again.
private struct StoreModel {
    var random: SeededRandom
    var run: StoreRun
    let configuration: StoreConfiguration
    var cleaned: UInt64 = 0
    /// Records that were gone when they were asked for.
    var superseded = 0
    var sets = [SetModel(set: SetID(rawValue: 3)), SetModel(set: SetID(rawValue: 8))]
    /// Log numbers of records on their way: set, number.
    var waiting: [(log: LogNumber, set: Int, number: UInt64)] = []
    var refused = 0
    /// Writes that had found no space when there was some again.
    private var given = 0

    init(seed: UInt64) {
        random = SeededRandom(seed: seed)
        var disk = TestDisk()
        disk.capacity = 2 << 20
        // Every other one cleans whenever there is anything to clean.
        configuration = StoreRun.configuration(cleaning: seed % 2 == 0 ? 100 : 3)
        run = StoreRun(disk, configuration)
        run.settle()
    }

    mutating func newEpoch(_ index: Int, keeping number: UInt64) {
        sets[index].begin(Epoch(rawValue: sets[index].epoch.rawValue + 1), keeping: number)
        waiting.removeAll { $0.set == index && $0.number > number }
        do throws(StoreError) {
            _ = try run.store.adopt(sets[index].start(sets[index].epoch, keeping: number))
        } catch { Issue.record("epoch refused: \(error)") }
    }

    mutating func prepare(_ index: Int) {
        let record = sets[index].next(&random)
        guard run.takes(record) else {
            sets[index].records.removeLast()
            refused += 1
            return
        }
        do throws(StoreError) {
            let log = try run.store.prepare(record)
            waiting.append((log, index, record.number.rawValue))
        } catch { Issue.record("record refused: \(error)") }
    }

    mutating func hear() {
        for entry in waiting where entry.log <= run.durable {
            sets[entry.set].acknowledged = max(sets[entry.set].acknowledged, entry.number)
        }
        waiting.removeAll { $0.log <= run.durable }
    }

    mutating func work(_ steps: Int) {
        for _ in 0..<steps {
            let index = random.below(2)
            switch random.below(40) {
            case 0..<16: prepare(index)
            case 16..<21:
                let open = sets[index].acknowledged - sets[index].committed
                sets[index].committed += UInt64(random.below(Int(open) + 1))
                run.store.commit(
                    sets[index].set, through: RecordNumber(rawValue: sets[index].committed))
            case 21:
                let tail = UInt64(sets[index].records.count) - sets[index].committed
                let kept = sets[index].committed + UInt64(random.below(Int(tail) + 1))
                newEpoch(index, keeping: kept)
            case 22: run.now = run.now + Limits.markDelay
            case 23: check()
            case 24: run.disk.refusesWrites = random.chance(1, of: 3)
            default: _ = run.step()
            }
            run.take(run.store.flush(now: run.now))
            hear()
        }
    }

    mutating func restart() {
        if random.chance(1, of: 6) {
            run.take(run.store.stop())
            for _ in 0..<random.below(30) { _ = run.step() }
            hear()
        }
        if random.chance(1, of: 4) {
            run.disk.kill(during: run.pending, &random)
        } else {
            run.disk.crash(during: run.pending, &random)
        }
        cleaned += run.store.cleaningReport.segments
        run = StoreRun(run.disk, configuration)
        run.settle()
        giveSpace()
        waiting = []
        for index in sets.indices {
            let set = sets[index].set
            let last = run.store.lastPrepared(set).rawValue
            sets[index].goBack(to: run.store.epoch(set))
            if last < sets[index].acknowledged || last > sets[index].records.count {
                Issue.record("set \(set) has \(last), not \(sets[index].acknowledged)")
                return
            }
            if run.store.committed(set).rawValue > sets[index].committed {
                Issue.record("set \(set) committed what was not")
            }
            sets[index].records.removeSubrange(Int(last)...)
            sets[index].acknowledged = last
            if run.store.hasRot(set) { Issue.record("set \(set) has rot") }
            newEpoch(index, keeping: last)
            sets[index].committed = last
            run.store.commit(set, through: RecordNumber(rawValue: last))
        }
        check()
    }

    /// Writes that found no space are tried again when there is some.
    private mutating func giveSpace() {
        guard run.disk.refusesWrites || run.disk.refused > given else { return }
        run.disk.refusesWrites = false
        given = run.disk.refused
        run.now = run.now + .seconds(2)
        run.settle()
    }

    mutating func check() {
        run.settle()
        giveSpace()
        hear()
        for model in sets {
            let committed = run.store.committed(model.set).rawValue
            var damaged = 0
            var fault = difference(
                &run, model, through: committed, prepared: false, damaged: &damaged)
            fault =
                fault
                ?? difference(
                    &run, model, through: model.acknowledged, prepared: true, damaged: &damaged)
            if let fault { Issue.record("set \(model.set): \(fault)") }
            if damaged > 0 { Issue.record("set \(model.set): \(damaged) damaged") }
            for record in model.records.suffix(8) {
                let known = run.store.duplicate(model.set, record.session, record.sequence)
                if known != .known(record.number), known != .forgotten {
                    Issue.record("\(record.number): \(known)")
                }
            }
            if let record = model.records.last {
                let found = run.load(model.set, record.number)
                let isGone = found?.body ?? .nothing == .nothing
                if found?.body != record.body,
                    !isGone || committed < record.number.rawValue || model.leavesMore(record)
                {
                    Issue.record("record \(record.number) was not loaded")
                }
                if case .write = found?.body, found != record {
                    Issue.record("record \(record.number) is another")
                }
            }
        }
        if let failure = run.failure { Issue.record("\(failure)") }
    }

    /// What a copy would get that asks for every committed record, and takes `nothing` for those
    /// that are said to be superseded: it must hold the same as this one.
    mutating func checkCopies() {
        for model in sets {
            let committed = run.store.committed(model.set).rawValue
            var copy = model
            for index in 0..<Int(committed) {
                let record = model.records[index]
                let found = run.load(model.set, record.number)
                copy.records[index].body = found?.body ?? .nothing
                if found?.body ?? .nothing != record.body { superseded += 1 }
                let isKnown = run.store.duplicate(model.set, record.session, record.sequence)
                guard isKnown == .known(record.number) else { continue }
                if found?.session != record.session || found?.sequence != record.sequence {
                    Issue.record("a copy does not know the request of \(record.number)")
                }
            }
            if copy.visible(through: committed) != model.visible(through: committed) {
                Issue.record("a copy of set \(model.set) through \(committed) is another")
            }
        }
    }
}

struct DiskStoreTests {
    @Test("after crashes at random points the store holds what the model holds")
    func randomModel() {
        var refused = 0
        var cleaned: UInt64 = 0
        var superseded = 0
        var isRecycled = false
        for seed in 0..<60 as Range<UInt64> {
            var model = StoreModel(seed: seed)
            for index in model.sets.indices { model.newEpoch(index, keeping: 0) }
            for round in 0..<5 {
                model.work(40 + model.random.below(160))
                let issues = model.run.failure
                model.restart()
                model.check()
                if issues != nil {
                    Issue.record("seed \(seed) round \(round)")
                    return
                }
            }
            model.checkCopies()
            if let excess = model.run.excess() { Issue.record("seed \(seed): \(excess)") }
            refused += model.refused
            cleaned += model.cleaned
            superseded += model.superseded
            isRecycled = isRecycled || model.run.disk.inventory.files.count < 20
        }
        #expect(isRecycled)
        #expect(cleaned > 100 && superseded > 100)
    }

    @Test("dropped chunks give their segments back, for ever")
    func recycling() {
        var random = SeededRandom(seed: 9)
        var disk = TestDisk()
        disk.capacity = 1 << 20
        var run = StoreRun(disk)
        run.settle()
        var model = SetModel(set: SetID(rawValue: 1))
        model.epoch = Epoch(rawValue: 1)
        _ = try? run.store.adopt(model.start(model.epoch, keeping: 0))
        var written = 0
        var refused = 0
        var version: UInt32 = 0
        for turn in 0..<3_000 {
            let names = (0..<100).map {
                ChunkID(inode: InodeID(rawValue: 77 + $0), index: 0, version: version)
            }
            var record = model.next(&random)
            record.body = .write(SetModel.extent(names[random.below(100)], &random))
            if run.takes(record) {
                written += record.payload.count
            } else {
                refused += 1
                record.body = .drop(names)
                version += 1
            }
            #expect(throws: Never.self) { try run.store.prepare(record) }
            run.settle()
            run.store.commit(model.set, through: record.number)
            if turn % 500 == 499 {
                run = StoreRun(run.disk)
                run.settle()
                run.store.commit(model.set, through: record.number)
            }
            #expect(run.failure == nil)
            if run.failure != nil { return }
        }
        #expect(refused >= 2)
        #expect(written > 2 << 20)
        #expect(run.disk.inventory.files.count <= 20)
    }

    @Test("a flipped byte is never read as data, never hides what was acknowledged, and is healed")
    func rot() {
        var random = SeededRandom(seed: 4)
        var disk = TestDisk()
        disk.capacity = 2 << 20
        var run = StoreRun(disk, StoreRun.configuration(interval: 1 << 30))
        run.settle()
        var model = SetModel(set: SetID(rawValue: 1))
        model.epoch = Epoch(rawValue: 1)
        _ = try? run.store.adopt(model.start(model.epoch, keeping: 0))
        for _ in 0..<40 {
            let record = model.next(&random)
            #expect(throws: Never.self) { try run.store.prepare(record) }
            if random.chance(1, of: 2) {
                run.settle()
                run.store.commit(model.set, through: record.number)
            }
        }
        run.settle()
        run.now = run.now + Limits.markDelay
        run.settle()
        var harmed = 0
        for file in run.disk.inventory.files where file.file != .superblock {
            for offset in stride(from: 0, to: file.size, by: 41) {
                var rotten = run.disk
                rotten.rot(file.file, at: offset, mask: 1 << UInt8(random.below(8)))
                var again = StoreRun(rotten, StoreRun.configuration(interval: 1 << 30))
                again.settle()
                harmed += again.store.hasRot(model.set) ? 1 : 0
                if let fault = Self.fault(&again, model) {
                    Issue.record("\(file.file) at \(offset): \(fault)")
                }
            }
        }
        #expect(harmed > 100)
    }

    /// What is wrong with a store on a rotten disk; nil if it admits and heals its damage.
    private static func fault(_ run: inout StoreRun, _ model: SetModel) -> String? {
        let set = model.set
        let last = run.store.lastPrepared(set).rawValue
        if last < model.records.count, !run.store.hasRot(set) { return "lost \(last)" }
        if run.store.epoch(set) == .none {
            return run.store.wasRebuilt || run.store.hasRot(set) || run.store.sets.isEmpty
                ? nil : "epoch lost"
        }
        var damaged = 0
        run.store.commit(set, through: RecordNumber(rawValue: last))
        if let fault = difference(&run, model, through: last, prepared: false, damaged: &damaged) {
            return fault
        }
        if damaged > 0, !run.store.hasRot(set) { return "damage is not listed" }
        // A new epoch, in which a peer sends what is missing.
        var missing = run.store.rot(set).flatMap { $0.lowerBound.rawValue...$0.upperBound.rawValue }
        do throws(StoreError) {
            let next = model.start(Epoch(rawValue: 2), keeping: UInt64(model.records.count))
            _ = try run.store.adopt(next)
            for number in missing {
                _ = try run.store.repair(set, model.records[Int(number) - 1])
            }
            for record in model.records.dropFirst(Int(last)) { _ = try run.store.prepare(record) }
        } catch { return "refused: \(error)" }
        run.settle()
        let all = UInt64(model.records.count)
        run.store.commit(set, through: RecordNumber(rawValue: all))
        missing = run.store.rot(set).flatMap { $0.lowerBound.rawValue...$0.upperBound.rawValue }
        if !missing.isEmpty || run.store.hasRot(set) { return "not healed: \(missing)" }
        damaged = 0
        if let fault = difference(&run, model, through: all, prepared: false, damaged: &damaged) {
            return "after repair: \(fault)"
        }
        return damaged == 0 ? nil : "damaged after repair"
    }

    @Test(
        "whichever operation fails first, the store stops, and a restart has all that was durable")
    func failures() {
        var cleaned: UInt64 = 0
        for failing in 1..<240 {
            var random = SeededRandom(seed: 11)
            var disk = TestDisk()
            disk.capacity = 2 << 20
            disk.failsAt = failing
            var run = StoreRun(disk, StoreRun.configuration(cleaning: 100))
            var model = SetModel(set: SetID(rawValue: 1))
            var logs: [(LogNumber, UInt64)] = []
            run.settle()
            if run.store.isReady {
                model.epoch = Epoch(rawValue: 1)
                _ = try? run.store.adopt(model.start(model.epoch, keeping: 0))
                for _ in 0..<120 {
                    let record = model.next(&random)
                    if let log = try? run.store.prepare(record) {
                        logs.append((log, record.number.rawValue))
                    }
                    run.settle()
                    run.store.commit(model.set, through: record.number)
                }
            }
            cleaned += run.store.cleaningReport.segments
            let isReadError = run.failure == nil
            #expect(run.failure != nil || isReadError)
            let durable = logs.last { $0.0 <= run.durable }?.1 ?? 0
            run.disk.crash(during: run.pending, &random)
            var again = StoreRun(run.disk)
            again.settle()
            #expect(again.failure == nil)
            #expect(again.store.lastPrepared(model.set).rawValue >= durable)
            again.store.commit(model.set, through: again.store.lastPrepared(model.set))
            var damaged = 0
            let fault = difference(
                &again, model, through: again.store.lastPrepared(model.set).rawValue,
                prepared: false, damaged: &damaged)
            #expect(fault == nil && damaged == 0, "effect \(failing)")
        }
        #expect(cleaned > 0)
    }

    @Test("A sync that fails during the start names its segment")
    func failedSyncAtStart() {
        var random = SeededRandom(seed: 11)
        var run = StoreRun(TestDisk(), StoreRun.configuration(cleaning: 100))
        var model = SetModel(set: SetID(rawValue: 1))
        run.settle()
        model.epoch = Epoch(rawValue: 1)
        _ = try? run.store.adopt(model.start(model.epoch, keeping: 0))
        for _ in 0..<60 {
            _ = try? run.store.prepare(model.next(&random))
            run.settle()
        }
        var named: Set<DiskFile> = []
        for count in 1..<40 {
            var disk = run.disk
            disk.fail(after: count)
            var again = StoreRun(disk)
            again.settle()
            guard case .sync(_, let file)? = again.disk.failed, case .segment = file else {
                continue
            }
            #expect(again.failure == .disk(file, .system(errno: 5)))
            named.insert(file)
        }
        #expect(named.count > 1)
    }

    @Test(
        "where the newest checkpoint rots, the older one and the log give the same store",
        arguments: [Limits.cleaningPercent, 100])
    func rottenCheckpoints(cleaning: Int) {
        var random = SeededRandom(seed: 13)
        var disk = TestDisk()
        disk.capacity = 2 << 20
        var run = StoreRun(disk, StoreRun.configuration(interval: 25 << 10, cleaning: cleaning))
        run.settle()
        var model = SetModel(set: SetID(rawValue: 1))
        model.begin(Epoch(rawValue: 1), keeping: 0)
        _ = try? run.store.adopt(model.start(model.epoch, keeping: 0))
        for _ in 0..<260 {
            let record = model.next(&random, chunks: 2)
            #expect(throws: Never.self) { try run.store.prepare(record) }
            run.settle()
            run.store.commit(model.set, through: record.number)
        }
        run.settle()
        #expect((run.store.cleaningReport.segments > 0) == (cleaning == 100))
        let files = run.disk.inventory.files.filter {
            if case .checkpoint = $0.file { true } else { false }
        }
        #expect(files.count == 2)
        for offset in stride(from: 0, to: files[0].size, by: 97) {
            for file in files where offset < file.size {
                var rotten = run.disk
                rotten.rot(file.file, at: offset, mask: 1 << UInt8(random.below(8)))
                var again = StoreRun(rotten, StoreRun.configuration(interval: 1 << 30))
                again.settle()
                #expect(!again.store.hasRot(model.set) && !again.store.wasRebuilt)
                #expect(again.store.lastPrepared(model.set).rawValue == 260)
                again.store.commit(model.set, through: RecordNumber(rawValue: 260))
                #expect(again.store.usage == run.store.usage)
                if offset % (97 * 8) == 0 {
                    var damaged = 0
                    let fault = difference(
                        &again, model, through: 260, prepared: false, damaged: &damaged)
                    #expect(fault == nil && damaged == 0)
                }
            }
        }
    }

    @Test("a clean stop leaves nothing to replay")
    func cleanStop() {
        var random = SeededRandom(seed: 12)
        var run = StoreRun(TestDisk(), StoreRun.configuration(interval: 1 << 30))
        run.settle()
        var model = SetModel(set: SetID(rawValue: 1))
        model.epoch = Epoch(rawValue: 1)
        _ = try? run.store.adopt(model.start(model.epoch, keeping: 0))
        for _ in 0..<100 { _ = try? run.store.prepare(model.next(&random)) }
        run.settle()
        run.store.commit(model.set, through: RecordNumber(rawValue: 100))
        run.take(run.store.stop())
        run.settle()
        #expect(run.isStopped)
        var again = StoreRun(run.disk)
        again.settle()
        // The commit was in no later record: only the checkpoint has it.
        #expect(again.store.committed(model.set).rawValue == 100)
        #expect(again.store.usage == run.store.usage)
        #expect(again.store.history(model.set) == run.store.history(model.set))
    }
}
