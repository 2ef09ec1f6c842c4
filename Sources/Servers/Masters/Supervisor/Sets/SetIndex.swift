// An ordered set of replica set identifiers. It never rehashes, so no insertion stalls a turn.

import Base
import FileTree

struct SetIndex: Sequence, Equatable, Sendable {
    private struct Entry: Keyed, Sendable { var key: UInt64 }
    struct Iterator: IteratorProtocol {
        fileprivate let index: SetIndex
        fileprivate var cursor = TableCursor.start

        mutating func next() -> SetID? {
            index.entries.next(&cursor).map { SetID(rawValue: $0.key) }
        }
    }

    private var entries = OrderedTable<Entry>()

    var count: Int { entries.count }
    var isEmpty: Bool { entries.isEmpty }
    func contains(_ set: SetID) -> Bool { entries.contains(set.rawValue) }
    func makeIterator() -> Iterator { Iterator(index: self) }

    mutating func insert(_ set: SetID) { entries.insert(Entry(key: set.rawValue)) }
    mutating func remove(_ set: SetID) { entries.remove(set.rawValue) }
    /// Inserts or removes the set.
    mutating func include(_ set: SetID, if isIncluded: Bool) {
        if isIncluded { insert(set) } else { remove(set) }
    }

    /// The first `limit` identifiers above `last`, in ascending order.
    func ids(after last: SetID, limit: Int) -> [SetID] {
        var found: [SetID] = []
        for entry in entries.elements(from: last.rawValue) where entry.key != last.rawValue {
            guard found.count < limit else { break }
            found.append(SetID(rawValue: entry.key))
        }
        return found
    }

    /// Up to `limit` identifiers after `last`, wrapping around to the lowest one.
    func rotation(after last: SetID, limit: Int) -> [SetID] {
        guard !isEmpty else { return [] }
        var found = ids(after: last, limit: limit)
        for set in self {
            guard found.count < limit, set <= last else { break }
            found.append(set)
        }
        return found
    }

    static func == (left: SetIndex, right: SetIndex) -> Bool { left.elementsEqual(right) }
}
