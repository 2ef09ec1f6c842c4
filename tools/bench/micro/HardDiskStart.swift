// bench store-start --hard-disk: startup and checkpoints of a full, modelled hard disk.
//
// Logging terabytes would take many minutes, so the benchmark encodes the first checkpoint itself
// (FORMATS.md), for files of 64 MiB. The store then starts from it, writes through two
// checkpoint intervals, and is killed just before the next checkpoint, when the replay is longest.
// Times are those of the model plus the store's real processor time.

import Base
import DiskModel
import Glibc
import LogStore

enum HardDiskStart {
    private static let configuration = StoreConfiguration(
        log: StoreStart.configuration.log, index: IndexConfiguration(memory: 1 << 40))

    static func run(stored: Int) {
        var model = ModelledStore(configuration, capacity: UInt64(stored) / 2 * 3 + 1 << 40) {
            Interval(nanoseconds: Int64(seconds(CLOCK_THREAD_CPUTIME_ID) * 1e9))
        }
        model.start()
        var checkpoint = FullCheckpoint(configuration.log)
        checkpoint.write(chunks: stored / Limits.chunk, to: &model)
        start(&model, "first start after an upgrade")
        print(
            "\(model.store.usage.stored / 1_000_000_000) GB in "
                + "\(model.store.taken / UInt64(Limits.segment)) segments, "
                + "\(model.store.indexMemory >> 20) MiB of index")
        do { try write(to: &model, firstSet: UInt64(stored / Limits.chunk + 1)) } catch {
            fatalError("\(error)")
        }
        start(&model, "start after a crash")
    }

    private static func start(_ model: inout ModelledStore, _ title: String) {
        let (began, used) = (model.now, seconds(CLOCK_THREAD_CPUTIME_ID))
        model.start()
        let processor = Int((seconds(CLOCK_THREAD_CPUTIME_ID) - used) * 10)
        print(
            "\(title): \(StoreStart.tenths(Int((model.now - began).nanoseconds / 100_000_000))) s, "
                + "\(model.disk.seeks) seeks, \(model.disk.bytesRead >> 20) MiB read, "
                + "\(StoreStart.tenths(processor)) s of CPU with the model's")
    }

    /// Writes groups of 3 MiB until the third checkpoint begins. Reports on the second.
    private static func write(to model: inout ModelledStore, firstSet: UInt64) throws {
        var writer = try BlockWriter(SetID(rawValue: firstSet), in: &model)
        var (checkpoints, checkpointBytes, logBytes, longest) = (0, 0, 0, Interval.zero)
        for step in 0... {
            let (file, first) = (step / 21, step % 21 * 48)
            let began = model.now
            try writer.write(files: file..<file + 1, blocks: first..<first + 48, to: &model)
            if checkpoints == 2 { longest = max(longest, model.now - began) }
            for case .disk(.write(_, let file, let offset, let pieces, _)) in model.takeOutputs() {
                let bytes = pieces.reduce(0) { $0 + $1.count }
                guard case .checkpoint = file else {
                    if checkpoints == 2 { logBytes += bytes }
                    continue
                }
                if offset == 0 { checkpoints += 1 }
                if checkpoints == 2 { checkpointBytes += bytes }
            }
            if checkpoints == 3 { break }
        }
        let share = StoreStart.tenths(checkpointBytes * 1_000 / (checkpointBytes + logBytes))
        print(
            "checkpoint: \(checkpointBytes >> 20) MiB for \(logBytes >> 20) MiB of log, \(share) % "
                + "of the writes; longest commit \(longest.nanoseconds / 1_000_000) ms")
    }
}

/// Encodes the checkpoint of a disk whose chunks were written one after the other.
private struct FullCheckpoint {
    private static let chunksPerSet = 64
    private static let pagesPerChunk = 32
    private static let pagesPerSegment = 126
    /// The body header of a record, and the distance between records in units of 64 bytes.
    private static let record: (header: UInt64, stride: Int) = (256, 1_032)
    private static let blockSize = 1 << 20

    private let log: LogConfiguration
    private var items = ByteWriter()
    private var blocks = 0
    private var previous: UInt32 = 0

    init(_ log: LogConfiguration) { self.log = log }

    mutating func write(chunks: Int, to model: inout ModelledStore) {
        let none = DiskOperation(rawValue: 0)
        model.perform(.create(none, .checkpoint(0), size: 0))
        items.write(1 as UInt8)
        items.appendZeros(20)
        for segment in 0...UInt32(chunks * Self.pagesPerChunk / Self.pagesPerSegment) {
            model.perform(.create(none, .segment(segment), size: Limits.segment))
            makeRoom(&model)
            items.write(2 as UInt8)
            items.write(segment)
            items.write(UInt64(segment) + 1)
        }
        for set in 1...UInt64(chunks / Self.chunksPerSet + 1) {
            makeRoom(&model)
            add(SetID(rawValue: set))
        }
        for first in stride(from: 0, to: chunks, by: 16) {
            makeRoom(&model)
            add(group: first..<min(chunks, first + 16))
        }
        seal(&model, isLast: true)
    }

    private mutating func add(_ set: SetID) {
        let last = UInt64(Self.chunksPerSet * Limits.blocksPerChunk)
        items.write(3 as UInt8)
        for field in [set.rawValue, last, last] { items.write(field) }
        items.write(false)
        items.write(4 as UInt8)
        let configuration = SetConfiguration(
            set: set, epoch: Epoch(rawValue: 1), primary: log.disk, members: [log.disk])
        EpochStart(configuration: configuration, keepThrough: .none).encode(into: &items)
    }

    /// The varint of 2d encodes a difference d that is not negative.
    private mutating func add(group chunks: Range<Int>) {
        var group = ByteWriter()
        for chunk in chunks {
            let isFirst = chunk == chunks.lowerBound
            group.write(isFirst ? 96 + 2 : 96 + 4 + 2 as UInt8)
            group.writeVarint(2 * UInt64(isFirst ? chunk + 1 : 1))
            group.writeVarint(0)
            if isFirst { group.writeVarint(2 * UInt64(chunk / Self.chunksPerSet + 1)) }
        }
        items.write(16 as UInt8)
        items.writeBytes(group.bytes)
        // Each later extent has all flags, and starts three units after the previous one ends.
        let rest = Array(repeating: [127, 6] as [UInt8], count: 31).flatMap { $0 }
        for chunk in chunks {
            for index in 0..<Self.pagesPerChunk {
                let (segment, position) = (chunk * Self.pagesPerChunk + index)
                    .quotientAndRemainder(dividingBy: Self.pagesPerSegment)
                let number = chunk % Self.chunksPerSet * Limits.blocksPerChunk + index * 32 + 1
                let offset = 128 + position * 32 * Self.record.stride
                var page = ByteWriter(capacity: 96)
                for field in [
                    index, segment, 0, 1 + 32 + 64, 2 * number, 2, 2 * segment, 2 * offset,
                ] {
                    page.writeVarint(UInt64(field))
                }
                page.writeVarint(Self.record.header)
                page.append(rest)
                items.write(12 as UInt8)
                items.write(UInt8(chunk - chunks.lowerBound))
                items.writeBytes(page.bytes)
            }
        }
    }

    private mutating func makeRoom(_ model: inout ModelledStore) {
        if items.count > Self.blockSize - 64 << 10 { seal(&model, isLast: false) }
    }

    private mutating func seal(_ model: inout ModelledStore, isLast: Bool) {
        let checksum = Checksum(of: items.bytes).value
        var header = ByteWriter()
        header.append(Array("MLCP".utf8))
        header.write(3 as UInt16)
        header.write(isLast ? 1 as UInt16 : 0)
        for field in [log.cell.high ^ log.cell.low, log.disk.rawValue, 1] { header.write(field) }
        header.write([UInt32(blocks), UInt32(items.count), previous, checksum])
        header.appendZeros(12)
        header.write(Checksum(of: header.bytes).value)
        model.perform(
            .write(
                DiskOperation(rawValue: 0), .checkpoint(0), offset: blocks * Self.blockSize,
                pieces: [header.bytes[...], items.bytes[...]], durable: true))
        (items, blocks, previous) = (ByteWriter(capacity: Self.blockSize), blocks + 1, checksum)
    }
}
