// A checkpoint whose plan exceeds one block. Its own blocks are tiny.

import Base
import LogStore
import Master
import Testing
import Wire

/// A log and its checkpoints. The blocks lie 1 MiB apart, so they are stored by their offsets.
private struct Folder {
    private static let configuration = LogConfiguration(
        cell: CellID(high: 1, low: 2), owner: .master(MasterID(rawValue: 1)),
        disk: DiskID(rawValue: 1), segmentSize: 64 << 10, hasCheckpoints: true)
    private var disk = MemoryDisk()
    var log = SegmentLog(configuration)
    var files = CheckpointFiles()
    var stored: [Int: [UInt8]] = [:]
    private(set) var loaded = 0
    private(set) var unsynced = (now: 0, most: 0)

    mutating func start() {
        (log, files, loaded) = (SegmentLog(Self.configuration), CheckpointFiles(), 0)
        var outputs = log.start(disk.inventory)
        while let output = outputs.popLast() {
            guard case .disk(let effect) = output, let result = disk.perform(effect) else {
                continue
            }
            outputs += log.completed(effect.operation, result, now: .zero).reversed()
        }
        run(files.start(disk.inventory, &log))
    }

    mutating func write(blocks: Int) -> CheckpointPlan {
        run(files.begin(&log))
        for block in 0..<blocks { run(files.add([UInt8(truncatingIfNeeded: block)], &log)) }
        let plan = files.plan(slot: Slot(rawValue: 9), entry: .none, head: [])
        run(files.finish(plan, note: [7], position: .start, &log))
        return plan
    }

    private mutating func run(_ first: [CheckpointOutput]) {
        var outputs = first
        while !outputs.isEmpty {
            switch outputs.removeFirst() {
            case .disk(let effect):
                let result = perform(effect)
                outputs += files.completed(effect.operation, result, &log)
            case .block: loaded += 1
            default: break
            }
        }
    }

    private mutating func perform(_ effect: DiskEffect) -> DiskResult {
        switch effect {
        case .write(_, _, let offset, let pieces, let isDurable):
            stored[offset] = Array(pieces[0])
            unsynced = (isDurable ? 0 : unsynced.now + 1, max(unsynced.most, unsynced.now + 1))
            return .done
        case .read(_, _, let offset, let length):
            guard let bytes = stored[offset] else { return .bytes([]) }
            return .bytes((bytes + [UInt8](repeating: 0, count: length)).prefix(length))
        default: return disk.perform(effect) ?? .done
        }
    }
}

@Suite struct LargeCheckpointTests {
    private static let blocks = 53_000

    @Test("A large checkpoint is synced in parts, and loads only while its manifest is whole")
    func storage() {
        var folder = Folder()
        folder.start()
        let plan = folder.write(blocks: Self.blocks)
        #expect(plan.bytes.count > 1 << 20 && folder.unsynced.most <= 16)
        folder.start()
        #expect(folder.loaded == Self.blocks && folder.files.manifests.map(\.mark) == [plan.mark])
        for offset in [Self.blocks + 1, Self.blocks + 2].map({ $0 << 20 }) {
            var (damaged, cut) = (folder, folder)
            damaged.stored[offset]?[100] ^= 1
            cut.stored[offset] = nil
            for var broken in [damaged, cut] {
                broken.start()
                #expect(broken.loaded == 0 && broken.files.manifests.isEmpty)
            }
        }
    }

    @Test("Transfers and dumps accept a large plan, but no large block")
    func coding() throws {
        let blocks = Array(repeating: CheckpointPlan.Block([1]), count: Self.blocks)
        let plan = CheckpointPlan(slot: Slot(rawValue: 9), entry: .none, blocks: blocks)
        let header = DumpHeader(cell: CellID(high: 1, low: 2), plan: plan, written: .zero)
        #expect(try DumpHeader(decoding: header.bytes) == header)
        func page(of part: CheckpointPart) -> CheckpointMessage {
            .page(header.mark, part, offset: 1 << 20, length: header.plan, [1])
        }
        #expect(try CheckpointMessage(page(of: .plan).frame) == page(of: .plan))
        #expect(throws: DecodeError.self) {
            try CheckpointMessage(page(of: CheckpointPart(rawValue: 0)).frame)
        }
    }
}
