// Recent lookups and writes, as the leader remembers them. This state is not replicated.

import Base

/// Sessions that have just resolved a name and may be about to open the file. They count as
/// holders if the file loses its last name, so that their `open` does not fail (K13).
struct RecentLookups: Sendable {
    /// Most names have one user, which needs no array.
    private struct Users: Sendable {
        let first: SessionID
        /// In ascending order.
        var others: [SessionID] = []

        var all: [SessionID] { [first] + others }

        mutating func insert(_ session: SessionID) {
            guard session != first else { return }
            let index = others.sortedIndex { $0 < session }
            guard index == others.count || others[index] != session else { return }
            // One allocation then holds the first few sessions.
            if others.isEmpty { others.reserveCapacity(7) }
            others.insert(session, at: index)
        }
    }

    /// The interval at which the tables rotate. A lookup is forgotten at the second rotation.
    private static let generation = Interval.seconds(1)
    private static let generationSize = 1 << 17

    private var current: [FileKey: Users] = [:]
    private var previous: [FileKey: Users] = [:]
    private var started = Instant.zero

    mutating func record(_ key: FileKey, by session: SessionID, now: Instant) {
        guard session != .none else { return }
        age(now)
        current[key, default: Users(first: session)].insert(session)
    }

    mutating func sessions(_ key: FileKey, now: Instant) -> [SessionID] {
        age(now)
        return (current[key]?.all ?? []) + (previous[key]?.all ?? [])
    }

    private mutating func age(_ now: Instant) {
        guard now - started >= Self.generation || current.count >= Self.generationSize else {
            return
        }
        previous = now - started < Self.generation * 2 ? current : [:]
        current = [:]
        started = now
    }
}

/// The last writers of files that several sessions have open. A client cannot see from the
/// attributes whether another client wrote just before its own change (K2).
struct RecentWrites: Sendable {
    private struct Entry: Sendable {
        var session: SessionID
        var changed: Timestamp
        /// The change time of the last write by a different session.
        var changedByOther: Timestamp
    }

    private static let capacity = 65_536

    private var entries: [InodeID: Entry] = [:]
    /// The start of the recorded history. Any session may have written before this time.
    private var horizon: Timestamp

    init(since time: Timestamp) { horizon = time }

    mutating func record(_ file: Attributes, by session: SessionID) {
        if entries.count >= Self.capacity {
            self = RecentWrites(since: entries.values.lazy.map(\.changed).reduce(horizon, max))
        }
        entries[file.inode] = Entry(
            session: session, changed: file.changed,
            changedByOther: lastWrite(to: file.inode, notBy: session))
    }

    /// Whether another session may have written to the file since the file had the ctime `time`.
    func isWritten(_ file: Attributes, after time: Timestamp, notBy session: SessionID) -> Bool {
        time < min(file.changed, max(horizon, lastWrite(to: file.inode, notBy: session)))
    }

    private func lastWrite(to inode: InodeID, notBy session: SessionID) -> Timestamp {
        entries[inode].map { $0.session == session ? $0.changedByOther : $0.changed } ?? .zero
    }
}
