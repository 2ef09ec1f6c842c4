// The sorted names of large directories, shared by all listings of a gateway.
//
// Invariant: each use first adds the entries with later cookies, so the names are complete as of
// that use (G11). Removed names stay until `describe` has found enough of them.

import Base
import Client
import Platform
import S3Protocol

package final class NameCache: Sendable {
    /// Each client key has its own root inode.
    private struct Key: Hashable {
        var client: UInt64
        var directory: InodeID

        init(_ directory: InodeID, _ store: ObjectStore) {
            (client, self.directory) = (store.fileSystem.ownKey?.id ?? 0, directory)
        }
    }
    private struct Entry {
        var names: SortedNames
        var loaded: Instant
        var used: Instant
        /// How often a listing has met a removed name.
        var misses = 0
    }
    private struct State {
        var entries: [Key: Entry] = [:]
        var loaders = 0
    }
    /// A recovery of the metadata can take cookies back, so no entry lasts for ever.
    private static let lifetime = Interval.seconds(600)
    private static let idleTime = Interval.seconds(60)
    private static let entryLimit = 1_024
    /// At most this many threads hold more than `smallLoad` bytes of unsorted names.
    private static let (loaderLimit, smallLoad) = (2, 1 << 20)

    private let state = Monitor(State())
    private let limit: Int
    private let smallest: Int

    /// One directory can take half of `limit` bytes. One with fewer than `smallest` names is read
    /// again at each use.
    package init(limit: Int = 96 << 20, smallest: Int = Limits.directoryPage) {
        (self.limit, self.smallest) = (limit, smallest)
    }

    /// The current names of a directory, in a range that includes `first`.
    func names(of directory: InodeID, from first: [UInt8], in store: ObjectStore) throws
        -> SortedNames
    {
        let (key, now) = (Key(directory, store), BootClock.now())
        let cached = state.withLock { $0.entries[key] }.flatMap {
            $0.names.covers(first) ? $0 : nil
        }
        var entry = cached ?? Entry(names: SortedNames(), loaded: now, used: now)
        var (fresh, cookie, isLoader) = (NameList(), entry.names.cookie, false)
        defer { if isLoader { state.update { $0.loaders -= 1 } } }
        func merge() {
            entry.names.add(fresh, upTo: cookie, wanted: first, limit: limit / 2)
            fresh = NameList()
        }
        try store.readPages(of: directory, after: cookie) { entries in
            for entry in entries { fresh.append(entry.name[...]) }
            cookie = entries[entries.count - 1].cookie
            if fresh.memory > Self.smallLoad, !isLoader {
                try becomeLoader()
                isLoader = true
            }
            if fresh.memory > limit / 8 { merge() }
            return true
        }
        if fresh.count > 0 { merge() }
        if entry.names.count >= smallest { keep(entry, for: key) }
        return entry.names
    }

    private func becomeLoader() throws {
        let isAdmitted = state.wait(atMost: S3Limits.silence) { state -> Bool? in
            guard state.loaders < Self.loaderLimit else { return nil }
            state.loaders += 1
            return true
        }
        guard isAdmitted != nil else {
            throw S3Error(.slowDown, "The gateway is sorting other large directories; try again.")
        }
    }

    private func keep(_ entry: Entry, for key: Key) {
        state.withLock { state in
            state.entries[key] = entry
            state.entries[key]?.used = BootClock.now()
            var memory = state.entries.values.reduce(0) { $0 + $1.names.memory }
            while memory > limit || state.entries.count > Self.entryLimit,
                let oldest = state.entries.min(by: { $0.value.used < $1.value.used })
            {
                memory -= oldest.value.names.memory
                state.entries[oldest.key] = nil
            }
        }
    }

    /// Drops a directory once skipping its removed names has cost as much as reading it again.
    func noteMissing(_ count: Int, in directory: InodeID, of store: ObjectStore) {
        let key = Key(directory, store)
        state.withLock { state in
            guard var entry = state.entries[key] else { return }
            entry.misses += count
            state.entries[key] = entry.misses > entry.names.count / 2 ? nil : entry
        }
    }

    func dropOldEntries() {
        let now = BootClock.now()
        state.withLock { state in
            state.entries = state.entries.filter {
                now - $1.used < Self.idleTime && now - $1.loaded < Self.lifetime
            }
        }
    }
}
