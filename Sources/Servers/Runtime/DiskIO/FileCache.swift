// The open files of one disk: a bounded cache that closes the least recently used file first.
//
// Invariants:
//  1. A file that is in use or has unsynced writes stays open. The kernel may forget a write-back
//     error once the last descriptor is closed, so the disk syncs such a file before its eviction.
//  2. The disks of a process share half of its descriptor limit equally; the rest is for sockets.
//  3. No system call runs under `state`, so a hanging disk does not block other disks' lookups.
//  4. The event loop borrows descriptors, but never closes one: that can wait for the disk (S15).

import Base
import Glibc
import LogStore
import Platform

/// Safe to use from any thread.
final class FileCache: Sendable {
    private struct Entry {
        let file: PosixFile
        /// Nil if the event loop must not read the file.
        var asyncDescriptor: Int32?
        /// Whether a thread has tried to get that descriptor.
        var isPrepared = false
        var users = 0
        var lastUse: UInt64 = 0
    }
    private struct State {
        var entries: [DiskFile: Entry] = [:]
        /// Files with unsynced writes, least recently written first.
        var unsynced: [DiskFile] = []
        /// Files whose descriptors the event loop is using.
        var lent: [(name: DiskFile, file: PosixFile)] = []
        /// Files that left the cache while they were lent. The next `trim` closes them.
        var orphans: [PosixFile] = []
        var capacity = 0
        /// Whether the event loop may read files.
        var lends = false
        var clock: UInt64 = 0

        mutating func pin(_ name: DiskFile) -> PosixFile? {
            clock += 1
            entries[name]?.users += 1
            entries[name]?.lastUse = clock
            return entries[name]?.file
        }
        /// Returns the evicted files, which the caller closes by dropping them.
        mutating func evict(downTo count: Int) -> [PosixFile] {
            let pinned = Set(unsynced)
            let idle = entries.filter { $0.value.users == 0 && !pinned.contains($0.key) }
            return idle.sorted { $0.value.lastUse < $1.value.lastUse }
                .prefix(max(0, entries.count - count))
                .compactMap { entries.removeValue(forKey: $0.key)?.file }
        }
        /// Evicts an eighth more than necessary, which amortizes the sort.
        mutating func trim() -> [PosixFile] {
            let evicted = entries.count > capacity ? evict(downTo: capacity - capacity / 8) : []
            return evicted + exchange(&orphans, with: [])
        }
    }
    private static let all = Locked<[FileCache]>([])

    private let folder: DiskDirectory
    let cipher: PageCipher?
    private let limit: Int
    private let state = Locked(State())
    /// Serializes `open(2)` with `forget`, so that an unlinked file never enters the cache.
    private let opening = Locked(())

    /// Keeps at most `limit` idle files open. The cache counts against the process until `close`.
    init(_ folder: DiskDirectory, _ cipher: PageCipher?, limit: Int) {
        (self.folder, self.cipher) = (folder, cipher)
        self.limit = limit
        Self.redistribute { $0.append(self) }
    }
    func close() {
        Self.redistribute { $0.removeAll { $0 === self } }
        _ = state.withLock { exchange(&$0.entries, with: [:]) }
    }

    private static func redistribute(_ change: (inout [FileCache]) -> Void) {
        let files = raiseDescriptorLimit() / 2 / PosixFile.descriptors
        _ = all.withLock { caches in
            change(&caches)
            let share = max(2, files / max(1, caches.count))
            return caches.flatMap { cache in
                cache.state.withLock { state in
                    state.capacity = min(cache.limit, share)
                    return state.trim()
                }
            }
        }
    }
    /// Closes the idle files of all disks, for a process that ran out of descriptors.
    static func closeIdleFiles() {
        for cache in all.withLock({ $0 }) { _ = cache.state.withLock { $0.evict(downTo: 0) } }
    }

    /// Only the thread that carries out a file's changes may use `change` and `create`.
    enum Use { case read, change, create }

    /// Calls `body` with the open file. Throws if the file cannot be opened.
    func with<Value>(
        _ name: DiskFile, for use: Use, _ body: (PosixFile) -> Value
    ) throws(StorageError) -> Value {
        let file = try pin(name, create: use == .create)
        let value = body(file)
        var needsPreparation = false
        _ = state.withLock { state -> [PosixFile] in
            guard state.entries[name]?.file === file else { return [] }
            if state.lends, state.entries[name]?.isPrepared == false {
                state.entries[name]?.isPrepared = true
                needsPreparation = true
            }
            state.entries[name]?.users -= 1
            if use != .read {
                state.unsynced.removeAll { $0 == name }
                if file.needsSync { state.unsynced.append(name) }
            }
            return state.trim()
        }
        if needsPreparation, let descriptor = file.prepareAsyncReads() {
            state.withLock { state in
                guard state.entries[name]?.file === file else { return }
                state.entries[name]?.asyncDescriptor = descriptor
            }
        }
        return value
    }

    /// Starts or ends the loans. A file can be lent once a thread has used it after the start.
    func setLending(_ lends: Bool) { state.withLock { $0.lends = lends } }

    private func pin(_ name: DiskFile, create: Bool) throws(StorageError) -> PosixFile {
        if let file = state.withLock({ $0.pin(name) }) { return file }
        return try opening.withLock { (_) throws(StorageError) in
            if let file = state.withLock({ $0.pin(name) }) { return file }
            var access = DiskAccess.cached
            if case .segment = name { access = folder.access }
            let file = try PosixFile(
                folder.path(of: name), access, create: create,
                encryption: name == .superblock ? nil : cipher.map { ($0, name) })
            state.withLock { state in
                state.entries[name] = Entry(file: file)
                _ = state.pin(name)
            }
            return file
        }
    }

    /// The descriptor of a file that is already open, valid until `endLoans`.
    func lend(_ name: DiskFile) -> Int32? {
        state.withLock { state in
            guard state.lends, let index = state.entries.index(forKey: name),
                let descriptor = state.entries.values[index].asyncDescriptor
            else { return nil }
            state.clock += 1
            state.entries.values[index].lastUse = state.clock
            state.lent.append((name, state.entries.values[index].file))
            return descriptor
        }
    }
    func endLoans() {
        state.withLock { state in
            while let (name, file) = state.lent.popLast() {
                if state.entries[name]?.file !== file { state.orphans.append(file) }
            }
        }
    }

    /// The files that the disk must sync to keep half of the cache evictable.
    var overdue: [DiskFile] {
        state.withLock { state in
            // `Array` could share its storage, which the thread sanitizer takes for a race.
            state.unsynced.dropLast(min(state.capacity / 2, Self.unsyncedLimit)).map { $0 }
        }
    }
    private static let unsyncedLimit = 64

    func needsSync(_ name: DiskFile) -> Bool { state.withLock { $0.unsynced.contains(name) } }

    /// Drops a file after it was unlinked.
    func forget(_ name: DiskFile) {
        _ = opening.withLock { _ in
            state.withLock { state in
                state.unsynced.removeAll { $0 == name }
                return state.entries.removeValue(forKey: name)?.file
            }
        }
    }
}
