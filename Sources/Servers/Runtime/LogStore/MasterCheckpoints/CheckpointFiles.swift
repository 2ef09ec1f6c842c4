// The checkpoints of a master, which alternate between two files on its disk (M15, M16).
//
//   start:  read both manifests -> read the blocks of the newer -> (bad: of the older) -> loaded
//   later:  write the blocks as they come -> write the manifest -> sync -> written
//
// Invariants:
//  1. The newest durable checkpoint is never overwritten while the next one is written.
//  2. A block is valid if it has the hash in its plan, and a manifest if its checksum is right. Any
//     other content of the file belongs to another checkpoint.
//  3. A log segment is released only if it precedes the replay positions of two durable
//     checkpoints, because a replay may start from either.

package import Base

package enum CheckpointOutput: Sendable {
    case disk(DiskEffect)
    /// The blocks of this checkpoint follow. Discard any blocks of a previous `loading`.
    case loading(CheckpointManifest)
    case block([UInt8])
    /// All blocks have been delivered.
    case loaded
    /// No intact checkpoint exists. `wasThere` tells whether a damaged one does.
    case none(wasThere: Bool)
    /// The file of a checkpoint is damaged.
    case damaged(DiskFile)
    /// The checkpoint passed to `finish` is durable.
    case written(CheckpointManifest)
    /// The checkpoint in progress was abandoned for lack of space.
    case full
    /// The result of `read`; empty if the read failed.
    case page(DiskOperation, [UInt8])
    case failed(LogFailure)
}

package struct CheckpointFiles: Sendable {
    private enum Step: Hashable, Sendable { case create, block, manifest, sync }
    private enum Purpose: Hashable, Sendable {
        case readManifest(UInt8)
        case readBlock(UInt8, Int)
        /// The number identifies the `Writer` that issued the operation.
        case write(Step, Int)
        case page
    }
    /// A checkpoint in a file.
    private struct Kept: Sendable {
        var file: UInt8
        var manifest: CheckpointManifest
    }
    private struct Writer: Sendable {
        var number: Int
        var file: UInt8
        var blocks: [CheckpointPlan.Block] = []
        var inFlight = 0
        var manifest: CheckpointManifest?
        /// The start of the file, which is written after all blocks.
        var head: [UInt8] = []
        var released: [UInt32] = []
    }
    /// One sync of a whole checkpoint would delay the log's syncs until the leader resigns (S11).
    private static let blocksPerSync = 16

    private let smallBound: Int
    private var identity = SegmentIdentity(
        cell: CellID(high: 0, low: 0), disk: DiskID(rawValue: 0), generation: 0)
    private var operations: [DiskOperation: Purpose] = [:]
    private var files: [UInt8] = []
    /// The durable, intact checkpoints, newest first.
    private var kept: [Kept] = []
    private var writer: Writer?
    private var writers = 0
    // Startup
    /// The manifests that are being read, by file.
    private var readers: [UInt8: ManifestReader] = [:]
    /// The checkpoints that have not been tried, oldest first.
    private var found: [Kept] = []
    private var wasThere = false
    private var loading: Kept?
    private var nextBlock = 0

    /// A checkpoint with more than `smallBound` blocks gets a large manifest.
    package init(smallBound: Int = CheckpointPlan.smallBound) { self.smallBound = smallBound }

    /// The durable checkpoints, the newest first.
    package var manifests: [CheckpointManifest] { kept.map(\.manifest) }
    package var newestBlockCount: Int { kept.first?.manifest.plan.blocks.count ?? 0 }
    /// The slot of the older one of two durable checkpoints.
    package var olderSlot: Slot? { kept.count == 2 ? kept[1].manifest.plan.slot : nil }
    package var isWriting: Bool { writer != nil }
    /// Whether another block may be added now.
    package var hasRoom: Bool {
        writer.map { $0.inFlight < 2 && $0.manifest == nil } ?? false
    }
    /// Whether the operation was issued here and has not ended.
    package func owns(_ operation: DiskOperation) -> Bool { operations[operation] != nil }

    private mutating func issue(_ purpose: Purpose, _ log: inout SegmentLog) -> DiskOperation {
        let operation = log.newOperation()
        operations[operation] = purpose
        return operation
    }

    // MARK: Start

    /// Looks for the newest checkpoint, once the log is identified.
    package mutating func start(
        _ inventory: DiskInventory, _ log: inout SegmentLog
    ) -> [CheckpointOutput] {
        guard let superblock = log.superblock else { preconditionFailure("no superblock") }
        identity = SegmentIdentity(cell: superblock.cell, disk: superblock.disk, generation: 0)
        for file in inventory.files {
            if case .checkpoint(let number) = file.file { files.append(number) }
        }
        if files.isEmpty { return [.none(wasThere: false)] }
        return files.map { readManifest($0, with: ManifestReader(), &log) }
    }

    private mutating func readManifest(
        _ file: UInt8, with reader: ManifestReader, _ log: inout SegmentLog
    ) -> CheckpointOutput {
        readers[file] = reader
        return .disk(
            .read(
                issue(.readManifest(file), &log), .checkpoint(file), offset: reader.next.offset,
                length: reader.next.length))
    }

    private mutating func manifestRead(
        _ file: UInt8, _ bytes: [UInt8], _ log: inout SegmentLog
    ) -> [CheckpointOutput] {
        guard var reader = readers.removeValue(forKey: file) else { return [] }
        do throws(DecodeError) {
            guard let manifest = try reader.add(bytes, identity) else {
                return [readManifest(file, with: reader, &log)]
            }
            found.append(Kept(file: file, manifest: manifest))
        } catch .version(let format, let found) {
            // The other file must not be loaded in place of a checkpoint of a later release.
            readers = [:]
            return [.failed(.version(format, found: found))]
        } catch {
            wasThere = wasThere || !reader.isBlank
        }
        guard readers.isEmpty else { return [] }
        found.sort { $0.manifest.plan.slot < $1.manifest.plan.slot }
        return loadNext(&log)
    }

    private mutating func loadNext(_ log: inout SegmentLog) -> [CheckpointOutput] {
        loading = found.popLast()
        nextBlock = 0
        guard let loading else { return [.none(wasThere: wasThere)] }
        return [.loading(loading.manifest)] + loadBlock(&log)
    }

    private mutating func loadBlock(_ log: inout SegmentLog) -> [CheckpointOutput] {
        guard let loading else { return [] }
        guard nextBlock < loading.manifest.plan.blocks.count else {
            kept = [loading]
            self.loading = nil
            return [.loaded]
        }
        let length = Int(loading.manifest.plan.blocks[nextBlock].length)
        return [
            .disk(
                .read(
                    issue(.readBlock(loading.file, nextBlock), &log), .checkpoint(loading.file),
                    offset: (nextBlock + 1) * CheckpointManifest.stride, length: length))
        ]
    }

    private mutating func blockRead(
        _ file: UInt8, _ index: Int, _ bytes: [UInt8], _ log: inout SegmentLog
    ) -> [CheckpointOutput] {
        guard let loading, loading.file == file, index == nextBlock else { return [] }
        let block = loading.manifest.plan.blocks[nextBlock]
        guard bytes.count == Int(block.length), ShortHash(of: bytes) == block.hash else {
            return reject(&log)
        }
        nextBlock += 1
        return [.block(bytes)] + loadBlock(&log)
    }

    /// Rejects the checkpoint that is being loaded, and tries the other one.
    package mutating func reject(_ log: inout SegmentLog) -> [CheckpointOutput] {
        guard let bad = loading ?? kept.first else { return [] }
        kept = []
        wasThere = true
        return [.damaged(.checkpoint(bad.file))] + loadNext(&log)
    }

    // MARK: Writing

    /// Begins a checkpoint in the file that does not have the newest one.
    package mutating func begin(_ log: inout SegmentLog) -> [CheckpointOutput] {
        precondition(writer == nil, "one checkpoint is written at a time")
        let file: UInt8 = kept.first?.file == 0 ? 1 : 0
        // The file's old checkpoint is about to be overwritten.
        kept.removeAll { $0.file == file }
        writers += 1
        writer = Writer(number: writers, file: file)
        if files.contains(file) { return [] }
        files.append(file)
        writer?.inFlight = 1
        return [
            .disk(
                .create(
                    issue(.write(.create, writers), &log), .checkpoint(file),
                    size: Limits.groupAlignment))
        ]
    }

    package mutating func add(_ block: [UInt8], _ log: inout SegmentLog) -> [CheckpointOutput] {
        guard let index = writer?.blocks.count else {
            preconditionFailure("no checkpoint is being written")
        }
        writer?.blocks.append(CheckpointPlan.Block(block))
        return write(block[...], asBlock: index, &log)
    }

    private mutating func write(
        _ bytes: ArraySlice<UInt8>, asBlock index: Int, _ log: inout SegmentLog
    ) -> [CheckpointOutput] {
        guard let number = writer?.number, let file = writer?.file else { return [] }
        writer?.inFlight += 1
        let rest = bytes.count % Limits.groupAlignment
        let padding = [UInt8](repeating: 0, count: rest == 0 ? 0 : Limits.groupAlignment - rest)
        return [
            .disk(
                .write(
                    issue(.write(.block, number), &log), .checkpoint(file),
                    offset: (index + 1) * CheckpointManifest.stride,
                    pieces: [bytes, padding[...]].filter { !$0.isEmpty },
                    durable: (index + 1).isMultiple(of: Self.blocksPerSync)))
        ]
    }

    /// The blocks that were added, as a plan.
    package func plan(slot: Slot, entry: ShortHash, head: [UInt8]) -> CheckpointPlan {
        CheckpointPlan(slot: slot, entry: entry, head: head, blocks: writer?.blocks ?? [])
    }

    /// Completes the checkpoint after its last block. A replay will start at `position`, so the
    /// records that it needs must be durable from there on.
    package mutating func finish(
        _ plan: CheckpointPlan, note: [UInt8], position: LogPosition, _ log: inout SegmentLog
    ) -> [CheckpointOutput] {
        let generations = kept.map(\.manifest.start.position.generation) + [position.generation]
        let before = kept.isEmpty ? 0 : generations.min() ?? 0
        let released = log.segments.filter { $0.generation > 0 && $0.generation < before }
        let segments = log.segments.filter { $0.generation >= before }
        writer?.released = released.map(\.number)
        guard plan.blocks.count <= CheckpointPlan.blockBound else { return giveUp(at: .manifest) }
        let manifest = CheckpointManifest(
            plan: plan, note: note, start: LogStart(position: position, segments: segments))
        let (head, tail) = manifest.encode(identity, smallBound: smallBound)
        writer?.manifest = manifest
        writer?.head = head
        var outputs: [CheckpointOutput] = []
        let size = CheckpointManifest.stride
        for offset in stride(from: 0, to: tail.count, by: size) {
            let index = plan.blocks.count + offset / size
            outputs += write(tail[offset...].prefix(size), asBlock: index, &log)
        }
        return outputs + writeManifest(&log)
    }

    package mutating func abandon() {
        if let file = writer?.file { kept.removeAll { $0.file == file } }
        writer = nil
    }

    private mutating func giveUp(at step: Step) -> [CheckpointOutput] {
        // A create that failed leaves no file.
        if step == .create, let file = writer?.file { files.removeAll { $0 == file } }
        abandon()
        return [.full]
    }

    private mutating func writeManifest(_ log: inout SegmentLog) -> [CheckpointOutput] {
        guard let open = writer, open.inFlight == 0, open.manifest != nil else { return [] }
        writer?.inFlight = 2
        let file = DiskFile.checkpoint(open.file)
        return [
            .disk(
                .write(
                    issue(.write(.manifest, open.number), &log), file, offset: 0,
                    pieces: [open.head[...]], durable: false)),
            .disk(.sync(issue(.write(.sync, open.number), &log), file)),
        ]
    }

    private mutating func synced(_ log: inout SegmentLog) -> [CheckpointOutput] {
        guard let done = writer, let manifest = done.manifest else { return [] }
        writer = nil
        kept.insert(Kept(file: done.file, manifest: manifest), at: 0)
        log.release(done.released)
        return [.written(manifest)]
    }

    // MARK: Reading

    /// Reads a part of a block of a durable checkpoint. Returns nil if no such block is kept.
    package mutating func read(
        _ mark: CheckpointMark, block: Int, offset: Int, length: Int, _ log: inout SegmentLog
    ) -> DiskEffect? {
        guard let source = kept.first(where: { $0.manifest.mark == mark }),
            block < source.manifest.plan.blocks.count,
            offset < Int(source.manifest.plan.blocks[block].length)
        else { return nil }
        let rest = Int(source.manifest.plan.blocks[block].length) - offset
        return .read(
            issue(.page, &log), .checkpoint(source.file),
            offset: (block + 1) * CheckpointManifest.stride + offset, length: min(length, rest))
    }

    package mutating func completed(
        _ operation: DiskOperation, _ result: DiskResult, _ log: inout SegmentLog
    ) -> [CheckpointOutput] {
        guard let purpose = operations.removeValue(forKey: operation) else { return [] }
        let bytes = Array(result.content)
        switch purpose {
        case .readManifest(let file): return manifestRead(file, bytes, &log)
        case .readBlock(let file, let index): return blockRead(file, index, bytes, &log)
        case .page: return [.page(operation, bytes)]
        case .write(let step, let number):
            let isCurrent = number == writer?.number
            if case .failed(let why) = result {
                guard why == .noSpace else {
                    return [.failed(.disk(.checkpoint(writer?.file ?? 0), why))]
                }
                return isCurrent ? giveUp(at: step) : []
            }
            guard isCurrent else { return [] }
            if step == .sync { return synced(&log) }
            writer?.inFlight -= 1
            return step == .manifest ? [] : writeManifest(&log)
        }
    }
}
