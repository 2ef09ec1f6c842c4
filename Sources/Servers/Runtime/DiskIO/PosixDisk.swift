// Carries out the effects of a disk's log on a folder (DiskEffects.swift has the contract).
//
// Changes wait in a lane for each file. A few threads take lanes in turn; a lane's thread carries
// out all that waits in it, with one sync for all of it, and reports. Large writes are cut into
// parts that several threads write at once. Reads have threads of their own, which start
// on demand; the store has already ordered them. Small reads may go through an `AsyncReader`.
//
// Invariants:
//  1. A lane is carried out by one thread at a time, in the order of issue (contract 1).
//  2. After a write, sync or create failed, nothing more is carried out and every operation fails
//     with the same failure; the file is never synced again (S4). Want of space is no failure of
//     the disk: whoever asked decides what becomes of it (contract 5).
//  3. Each operation is answered once.
//  4. The error of a sync that only serves to evict a file is never lost: it stops the disk, or,
//     for want of space, fails the file's next sync.
//  5. Every superblock of an encrypted disk has its seal. The next start would otherwise take the
//     other files for damaged ones.

package import Base
import Glibc
package import LogStore
package import Logging
import Platform

/// The door to one disk. Safe from any thread.
package final class PosixDisk: Sendable {
    /// Hears how an operation ended.
    package typealias Completion = @Sendable (DiskOperation, DiskResult) -> Void

    /// Threads for changes: one write of a large group each.
    private static let changeThreads = 4
    /// Operations of one lane that share a sync.
    private static let batch = 64
    /// A lone durable write up to this size needs no separate sync.
    private static let smallWrite = 64 << 10

    private enum Job {
        case lane(DiskFile, [DiskEffect])
        case part(SplitWrite)
    }
    private struct Changes {
        /// Files with changes that wait or are being carried out.
        var lanes: [DiskFile: [DiskEffect]] = [:]
        /// Files whose lane no thread has taken.
        var ready: [DiskFile] = []
        var parts: [SplitWrite] = []
        var isClosing = false
    }
    private struct Reads {
        var waiting: [DiskEffect] = []
        /// Reads that wait or are being carried out.
        var outstanding = 0
        /// The first thread starts with the disk, so that reads never depend on a new one.
        var threads = 1
        var mostThreads = 1
        var isClosing = false
    }
    private struct Files {
        /// Files whose eviction sync found no space (invariant 4).
        var unreported: Set<DiskFile> = []
        var failure: DiskFailure?
        /// When it was last said that there is no space.
        var saidFull = 0
    }
    /// Seconds before that is said again.
    private static let fullPause = 60

    /// What was there at the start.
    package let inventory: DiskInventory
    let folder: DiskDirectory
    let cache: FileCache
    let stalls: Monitor<StallDetector>
    let clock: @Sendable () -> Instant
    private let completion: Completion
    private let logger: Logger
    private let changes = Monitor(Changes())
    private let reads = Monitor(Reads())
    private let files = Monitor(Files())
    private let pool = StagingBuffers()
    private let threads = Monitor<[NamedThread]>([])

    /// Opens a folder, making it where it is not there. `capacity` bounds what may be used, in
    /// bytes. `completion` is called on the disk's threads, once for each operation.
    /// `openFiles` bounds the cache of open files, as does the descriptor limit of the process.
    /// With a `key`, a new disk is encrypted; an existing one stays as it is.
    package init(
        folder path: String, capacity: UInt64? = nil, openFiles: Int = 1_024,
        mayBeReadOnly: Bool = false, key: StorageKey? = nil, logger: Logger,
        clock: (@Sendable () -> Instant)? = nil, completion: @escaping Completion
    ) throws(StorageError) {
        folder = try DiskDirectory(path, mayBeReadOnly: mayBeReadOnly)
        let encryption = try DiskEncryption.open(path, with: key)
        var found = try folder.inventory(limit: capacity)
        found.seal = encryption?.seal
        inventory = found
        cache = FileCache(folder, encryption?.cipher, limit: openFiles)
        let stalls = Monitor(StallDetector())
        let clock = clock ?? { @Sendable in BootClock.now() }
        self.stalls = stalls
        self.clock = clock
        self.completion = { operation, result in
            stalls.withLock { $0.ended(at: clock()) }
            completion(operation, result)
        }
        self.logger = logger
        tune(for: inventory.kind)
        if folder.access == .cached {
            logger.notice("\(path): no O_DIRECT here; writing through the page cache")
        }
        do throws(ThreadError) {
            let reader = try NamedThread(starting: "disk-read") { self.read() }
            threads.withLock { $0 = [reader] }
            let writers = try NamedThread.start(upTo: Self.changeThreads, "disk-write") {
                self.change()
            }
            threads.withLock { $0 += writers }
        } catch {
            close()
            throw .noThread(error.description)
        }
    }

    /// Chooses the threads and the asynchronous reads that suit a medium. It does no I/O.
    package func tune(for medium: Medium) {
        // A hard disk has one arm; the second thread only keeps it busy between reads.
        reads.withLock { $0.mostThreads = medium == .hdd ? 2 : 8 }
        cache.setLending(medium == .ssd && folder.allowsAsyncReads)
    }

    package var space: FileSystemSpace { folder.space }

    /// Whether a file of the host lies on one of this disk's devices.
    package func sharesDevice(with path: String) -> Bool {
        var (own, other) = (stat(), stat())
        return fstat(folder.directory.number, &own) == 0 && stat(path, &other) == 0
            && Hardware.overlap(UInt64(own.st_dev), UInt64(other.st_dev))
    }

    /// Why the disk must stop, if its directory was removed, moved or unmounted.
    package var disappearance: String? {
        guard folder.hasVanished else { return nil }
        return "\(folder.path) was removed, moved or unmounted while it was in use"
    }

    var hasFailed: Bool { files.withLock { $0.failure != nil } }

    /// Starts an operation. Operations on one file take effect in the order of the calls.
    package func perform(_ effect: DiskEffect) {
        stalls.withLock { $0.began(at: clock()) }
        if case .read = effect { return enqueue(read: effect) }
        if case .write(_, .superblock, _, let pieces, _) = effect, inventory.seal != nil {
            let written = try? Superblock.newest(in: Array(pieces.joined()))
            precondition(written?.seal == inventory.seal, "a superblock lacks the seal of its disk")
        }
        let file = effect.file
        changes.change { changes in
            precondition(!changes.isClosing, "a closed disk")
            let isTaken = changes.lanes[file] != nil
            if !isTaken { changes.ready.append(file) }
            changes.lanes[file, default: []].append(effect)
            return isTaken ? 0 : 1
        }
    }
    /// Carries out what was started, then ends the threads and lets the folder go. Blocks; not
    /// for the threads that call `completion`.
    package func close() {
        changes.withLock { $0.isClosing = true }
        changes.wakeAll()
        reads.withLock { $0.isClosing = true }
        reads.wakeAll()
        let running = threads.withLock { threads in
            defer { threads = [] }
            return threads
        }
        for thread in running { thread.join() }
        cache.close()
        folder.release()
    }
}

// The threads.
extension PosixDisk {
    func enqueue(read effect: DiskEffect) {
        var needsThread = false
        reads.change { reads in
            precondition(!reads.isClosing, "a closed disk")
            reads.waiting.append(effect)
            reads.outstanding += 1
            needsThread = reads.threads < min(reads.outstanding, reads.mostThreads)
            if needsThread { reads.threads += 1 }
            return 1
        }
        guard needsThread else { return }
        if let thread = try? NamedThread(starting: "disk-read", { self.read() }) {
            threads.withLock { $0.append(thread) }
        } else {
            // The running threads serve the read.
            reads.withLock { $0.threads -= 1 }
        }
    }
    private func read() {
        while true {
            let effect: DiskEffect?? = reads.wait { reads in
                if !reads.waiting.isEmpty { return .some(reads.waiting.removeFirst()) }
                return reads.isClosing ? .some(nil) : nil
            }
            guard case .read(let operation, let file, let offset, let length)? = effect ?? nil
            else { return }
            let result = read(file, offset, length)
            let isSurplus = reads.withLock { reads -> Bool in
                reads.outstanding -= 1
                guard reads.threads > reads.mostThreads else { return false }
                reads.threads -= 1
                return true
            }
            completion(operation, result)
            if isSurplus { return }
        }
    }
    private func read(_ file: DiskFile, _ offset: Int, _ length: Int) -> DiskResult {
        let outcome = with(file, for: .read) {
            .success($0.read(at: offset, length: length, pool: pool))
        }
        switch outcome {
        case .success(let result): return result
        case .failure(let failure): return .failed(failure)
        }
    }

    private func change() {
        while true {
            let job: Job?? = changes.wait { changes in
                if let part = changes.parts.popLast() { return .some(.part(part)) }
                if !changes.ready.isEmpty { return .some(Self.takeLane(&changes)) }
                // A lane that is being carried out may still ask for help with its parts.
                return changes.isClosing && changes.lanes.isEmpty ? .some(nil) : nil
            }
            switch job ?? nil {
            case .part(let part):
                part.help(pool)
            case .lane(let file, let effects):
                carryOut(effects, on: file)
                release(file)
                syncOverdueFiles()
            case nil:
                return
            }
        }
    }
    /// Makes files evictable. It takes their lanes, so that no write runs beside the sync.
    private func syncOverdueFiles() {
        for file in cache.overdue {
            let isFree = changes.withLock { changes in
                guard changes.lanes[file] == nil else { return false }
                changes.lanes[file] = []
                return true
            }
            guard isFree else { continue }
            // Another thread takes over the lane that this one has just released.
            changes.change { $0.ready.isEmpty ? 0 : 1 }
            if cache.needsSync(file) {
                let outcome = sync(file)
                if case .failure(.noSpace) = outcome {
                    files.withLock { _ = $0.unreported.insert(file) }
                }
                finish([], outcome, "sync", file)
            }
            release(file)
        }
    }
    private static func takeLane(_ changes: inout Changes) -> Job {
        let file = changes.ready.removeFirst()
        guard let lane = changes.lanes[file] else { preconditionFailure("a ready lane is empty") }
        changes.lanes[file] = Array(lane.dropFirst(batch))
        return .lane(file, Array(lane.prefix(batch)))
    }
    private func release(_ file: DiskFile) {
        // This thread looks for a lane next, so that nobody else needs to be woken for it.
        let isClosing = changes.withLock { changes in
            if changes.lanes[file]?.isEmpty ?? true {
                changes.lanes[file] = nil
            } else {
                changes.ready.append(file)
            }
            return changes.isClosing
        }
        if isClosing { changes.wakeAll() }
    }
}

// The operations.
extension PosixDisk {
    private func carryOut(_ effects: [DiskEffect], on file: DiskFile) {
        /// Operations that are done with the next sync.
        var unsynced: [DiskOperation] = []
        for effect in effects {
            switch effect {
            case .create(let operation, _, let size):
                sync(file, &unsynced)
                finish([operation], create(file, size: size), "create", file)
            case .write(let operation, _, let offset, let pieces, let durable):
                let alone =
                    effects.count == 1 && durable
                    && !files.withLock { $0.unreported.contains(file) }
                let result = write(file, offset: offset, pieces: pieces, alone: alone)
                if case .success(let isDurable) = result, durable, !isDurable {
                    unsynced.append(operation)
                } else {
                    finish([operation], result.map { _ in }, "write", file)
                }
            case .sync(let operation, _):
                unsynced.append(operation)
            case .remove(let operation, _):
                sync(file, &unsynced)
                remove(operation, file)
            case .read:
                preconditionFailure("a read in a lane")
            }
        }
        sync(file, &unsynced)
    }

    private func finish(
        _ operations: [DiskOperation], _ result: Result<Void, DiskFailure>, _ call: String,
        _ file: DiskFile
    ) {
        if case .failure(let failure) = result {
            if failure == .noSpace { tellFull(call, file) } else { fail(failure, call, file) }
        }
        for operation in operations {
            switch result {
            case .success: completion(operation, .done)
            case .failure(let failure): completion(operation, .failed(failure))
            }
        }
    }
    private func tellFull(_ call: String, _ file: DiskFile) {
        let now = time(nil)
        let isNews = files.withLock { files in
            guard now >= files.saidFull + Self.fullPause else { return false }
            files.saidFull = now
            return true
        }
        if isNews { logger.error("\(call) of \(folder.path(of: file)): the file system is full") }
    }
    private func fail(_ failure: DiskFailure, _ call: String, _ file: DiskFile) {
        let isFirst = files.withLock { files in
            defer { files.failure = files.failure ?? failure }
            return files.failure == nil
        }
        guard isFirst, case .system(let number) = failure else { return }
        let error = StorageError.system(call: call, path: folder.path(of: file), errno: number)
        logger.critical("the disk stops: \(error)")
    }

    private func create(_ file: DiskFile, size: Int) -> Result<Void, DiskFailure> {
        with(file, for: .create) { open in
            files.withLock { _ = $0.unreported.remove(file) }
            let failure = open.reset(size: size)
            if failure != 0 {
                // A part of a file would be taken for one at the next start.
                unlink(folder.path(of: file))
                cache.forget(file)
            }
            return result(failure != 0 ? failure : open.sync(folder: folder.folder(of: file)))
        }
    }
    /// Success tells whether the write is durable already.
    private func write(
        _ file: DiskFile, offset: Int, pieces: [ArraySlice<UInt8>], alone: Bool
    ) -> Result<Bool, DiskFailure> {
        with(file, for: .create) { open in
            let length = pieces.reduce(0) { $0 + $1.count }
            guard length > Limits.diskWrite else {
                let isDurable =
                    alone && length <= Self.smallWrite && !open.needsSync
                if !isDurable { open.markDirty() }
                let failure = open.write(
                    pieces, from: 0, length: length, at: offset, durable: isDurable, pool: pool)
                return result(failure).map { isDurable }
            }
            open.markDirty()
            let split = SplitWrite(open, offset: offset, pieces: pieces, length: length)
            let helpers = min(split.count, Self.changeThreads) - 1
            changes.change { changes in
                for _ in 0..<helpers { changes.parts.append(split) }
                return helpers
            }
            return result(split.finish(pool)).map { false }
        }
    }
    private func sync(_ file: DiskFile, _ operations: inout [DiskOperation]) {
        guard !operations.isEmpty else { return }
        let isLost = files.withLock { $0.unreported.remove(file) != nil }
        finish(operations, sync(file).flatMap { result(isLost ? ENOSPC : 0) }, "sync", file)
        operations = []
    }
    private func sync(_ file: DiskFile) -> Result<Void, DiskFailure> {
        with(file, for: .change) { result($0.sync(folder: folder.folder(of: file))) }
    }
    private func remove(_ operation: DiskOperation, _ file: DiskFile) {
        if let failure = files.withLock({ $0.failure }) {
            return completion(operation, .failed(failure))
        }
        let path = folder.path(of: file)
        guard unlink(path) == 0 || errno == ENOENT else {
            return completion(operation, .failed(.system(errno: errno)))
        }
        cache.forget(file)
        files.withLock { _ = $0.unreported.remove(file) }
        let isDurable = fsync(folder.folder(of: file).number) == 0
        completion(operation, isDurable ? .done : .failed(.system(errno: errno)))
    }

    private func with<Value>(
        _ file: DiskFile, for use: FileCache.Use, _ body: (PosixFile) -> Result<Value, DiskFailure>
    ) -> Result<Value, DiskFailure> {
        if let failure = files.withLock({ $0.failure }) { return .failure(failure) }
        do { return try cache.with(file, for: use, body) } catch {
            return .failure(DiskFailure(error.code))
        }
    }
    private func result(_ number: Int32) -> Result<Void, DiskFailure> {
        number == 0 ? .success(()) : .failure(DiskFailure(number))
    }
}

extension DiskFailure {
    fileprivate init(_ number: Int32) {
        self = number == ENOSPC || number == EDQUOT ? .noSpace : .system(errno: number)
    }
}

extension DiskEffect {
    fileprivate var file: DiskFile {
        switch self {
        case .create(_, let file, _), .write(_, let file, _, _, _), .sync(_, let file),
            .read(_, let file, _, _), .remove(_, let file):
            file
        }
    }
}
