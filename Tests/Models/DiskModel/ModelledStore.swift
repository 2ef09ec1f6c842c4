// A store on a modelled hard disk, in virtual time. Files keep the written pieces without copying
// them, and all records share one payload, so terabytes of log cost only their headers.

package import Base
package import LogStore

package struct ModelledStore {
    private struct File {
        var size: Int
        /// In the order of issue; later writes lie over earlier ones.
        var writes: [(range: Range<Int>, pieces: [ArraySlice<UInt8>])] = []
    }

    package var store: DiskStore
    package private(set) var disk = HardDisk()
    package private(set) var now = Instant.zero
    /// Reads that include this byte fail.
    package var badSector: (file: DiskFile, offset: Int)?
    private let configuration: StoreConfiguration
    private let capacity: UInt64
    /// Reads the processor time. The time that the store takes in `step` is added to `now`.
    private let processor: () -> Interval
    private var files: [DiskFile: File] = [:]
    private var pending: ArraySlice<(done: Instant, effect: DiskEffect)> = []
    private var outputs: [StoreOutput] = []

    /// An empty disk. Call `start` next.
    package init(
        _ configuration: StoreConfiguration, capacity: UInt64,
        processor: @escaping () -> Interval = { .zero }
    ) {
        self.configuration = configuration
        self.capacity = capacity
        self.processor = processor
        store = DiskStore(configuration)
    }

    /// Kills the running store, and runs a new one until it is ready. Resets the disk's counters.
    package mutating func start() {
        (store, disk, pending, outputs) = (DiskStore(configuration), HardDisk(), [], [])
        now = disk.completion(ofListing: files.count, at: now)
        let found = files.keys.sorted().map { file in
            if case .segment = file {
                return DiskFileSize(file: file, size: DiskFileSize.unmeasured)
            }
            return DiskFileSize(file: file, size: files[file]?.size ?? 0)
        }
        take(store.start(DiskInventory(files: found, capacity: capacity, kind: .hdd)))
        while !store.isReady { precondition(step(), "the start does not end") }
    }

    /// Issues the disk effects. `takeOutputs` returns them later with the other outputs.
    package mutating func take(_ new: [StoreOutput]) {
        for output in new {
            switch output {
            case .disk(let effect): pending.append((disk.completion(of: effect, at: now), effect))
            case .failed(let failure): preconditionFailure("the store failed: \(failure)")
            default: break
            }
        }
        outputs += new
    }
    package mutating func takeOutputs() -> [StoreOutput] {
        defer { outputs = [] }
        return outputs
    }

    /// Ends the turn, and completes the next disk operation. Returns false if there is none.
    package mutating func step() -> Bool {
        if store.isReady { take(store.flush(now: now)) }
        guard let (done, effect) = pending.popFirst() else { return false }
        let result = perform(effect)
        now = max(now, done)
        let began = processor()
        let new = store.completed(effect.operation, result, now: now)
        now = now + Interval(nanoseconds: processor().nanoseconds - began.nanoseconds)
        take(new)
        return true
    }
    package mutating func settle() { while step() {} }
    package mutating func wait(_ interval: Interval) { now = now + interval }

    /// Applies an effect to the files at once, and at no cost.
    @discardableResult package mutating func perform(_ effect: DiskEffect) -> DiskResult {
        switch effect {
        case .create(_, let file, let size): files[file] = File(size: size)
        case .write(_, let file, let offset, let pieces, _):
            let range = offset..<pieces.reduce(offset) { $0 + $1.count }
            guard var content = files.removeValue(forKey: file) else {
                return .failed(.system(errno: 2))
            }
            content.writes.removeAll { $0.range.clamped(to: range) == $0.range }
            content.writes.append((range, pieces))
            content.size = max(content.size, range.upperBound)
            files[file] = content
        case .sync: break
        case .read(_, let file, let offset, let length): return read(file, offset..<offset + length)
        case .remove(_, let file): files[file] = nil
        }
        return .done
    }

    private func read(_ name: DiskFile, _ wanted: Range<Int>) -> DiskResult {
        guard let file = files[name] else { return .failed(.system(errno: 2)) }
        if let badSector, badSector.file == name, wanted.contains(badSector.offset) {
            return .failed(.system(errno: 5))
        }
        let range = wanted.clamped(to: 0..<file.size)
        var bytes = [UInt8](repeating: 0, count: range.count)
        for write in file.writes where write.range.overlaps(range) {
            var offset = write.range.lowerBound
            for piece in write.pieces {
                let common = (offset..<offset + piece.count).clamped(to: range)
                if !common.isEmpty {
                    let start = common.lowerBound - range.lowerBound
                    bytes.replaceSubrange(
                        start..<start + common.count,
                        with: piece.dropFirst(common.lowerBound - offset).prefix(common.count))
                }
                offset += piece.count
            }
        }
        return .bytes(bytes[...])
    }
}

/// Writes incompressible blocks to one set of a `ModelledStore`.
package struct BlockWriter {
    package let set: SetID
    private var number = RecordNumber.none
    private let payload: ArraySlice<UInt8>
    private let checksum: Checksum
    private let pages: [UInt32]

    /// Creates the set. Each block has `size` bytes.
    package init(_ set: SetID, size: Int = Limits.block, in model: inout ModelledStore) throws {
        self.set = set
        var random = SeededRandom(seed: set.rawValue)
        let bytes = (0..<size).map { _ in UInt8(truncatingIfNeeded: random.next()) }
        payload = bytes[...]
        checksum = Checksum(of: bytes)
        pages = stride(from: 0, to: size, by: Limits.page).map {
            Checksum(of: bytes[$0..<min($0 + Limits.page, size)]).value
        }
        let disk = model.store.superblock?.disk ?? .none
        let configuration = SetConfiguration(
            set: set, epoch: Epoch(rawValue: 1), primary: disk, members: [disk])
        _ = try model.store.adopt(EpochStart(configuration: configuration, keepThrough: .none))
    }

    package func chunk(_ file: Int) -> ChunkID {
        ChunkID(inode: InodeID(rawValue: set.rawValue << 32 | UInt64(file)), index: 0, version: 0)
    }

    /// Writes blocks of files, and runs the disk until they are committed.
    package mutating func write(
        files: Range<Int>, blocks: Range<Int>, to model: inout ModelledStore
    ) throws {
        for file in files {
            for block in blocks {
                let extent = Extent(
                    chunk: chunk(file), block: UInt16(block), start: 0,
                    length: UInt32(payload.count), codec: .raw, stored: checksum, pages: pages,
                    fileEnd: 0, modified: .zero, payload: payload)
                try prepare(.write(extent), in: &model)
            }
        }
        commit(in: &model)
    }

    package mutating func drop(files: Range<Int>, in model: inout ModelledStore) throws {
        for file in files { try prepare(.drop([chunk(file)]), in: &model) }
        commit(in: &model)
    }

    private mutating func prepare(_ body: RecordBody, in model: inout ModelledStore) throws {
        number = number.next
        let request = RequestNumber(rawValue: number.rawValue)
        _ = try model.store.prepare(
            Record(
                set: set, epoch: Epoch(rawValue: 1), number: number,
                session: SessionID(rawValue: 9), sequence: request, firstUnacked: request,
                truncation: 0, body: body))
    }

    private func commit(in model: inout ModelledStore) {
        model.store.commit(set, through: number)
        while model.store.committed(set) < number { precondition(model.step(), "the log is stuck") }
    }
}
