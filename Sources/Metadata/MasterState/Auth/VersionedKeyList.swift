// The numbers of the valid keys, with a version and the most recent changes (S13).
//
// The list is derived from the key table and is not stored. The remembered changes differ between
// masters, so no replicated decision may depend on them.

import Base

package struct VersionedKeyList: Sendable {
    /// At least this many changes are remembered, and at most twice as many.
    private static let remembered = 1_024

    package private(set) var ids: Set<UInt64> = []
    /// A hash of `ids` that does not depend on their order. It is 0 for the empty list.
    package private(set) var version: UInt64 = 0
    /// Each added or removed key, with the version before that change.
    private var journal: [(base: UInt64, id: UInt64)] = []

    mutating func insert(_ id: UInt64) { if ids.insert(id).inserted { record(id) } }
    mutating func remove(_ id: UInt64) { if ids.remove(id) != nil { record(id) } }

    private mutating func record(_ id: UInt64) {
        if journal.count == 2 * Self.remembered { journal.removeFirst(Self.remembered) }
        journal.append((version, id))
        var mixer = SeededRandom(seed: id)
        let hash: UInt64 = mixer.next()
        version = ids.contains(id) ? version &+ hash : version &- hash
    }

    /// The changes since the list had version `base`; nil if they are not remembered.
    package func changes(since base: UInt64) -> (added: [UInt64], removed: [UInt64])? {
        guard base != version else { return ([], []) }
        guard let first = journal.lastIndex(where: { $0.base == base }) else { return nil }
        let changed = journal[first...].map { $0.id }
        return (changed.filter { ids.contains($0) }, changed.filter { !ids.contains($0) })
    }
}
