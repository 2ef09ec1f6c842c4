// One page of a listing: prefix, delimiter, marker and limit, applied to keys in ascending order.

package struct ListingPage<Item: Sendable>: Sendable {
    package let prefix: [UInt8]
    private let delimiter: [UInt8]
    private let limit: Int
    package private(set) var items: [(key: [UInt8], item: Item)] = []
    package private(set) var commonPrefixes: [[UInt8]] = []
    /// The last key or common prefix of the page.
    package private(set) var last: [UInt8]?
    /// The smallest key that can still be added. It need not be UTF-8.
    package private(set) var next: [UInt8]
    /// Whether an entry was found beyond the limit.
    package private(set) var isTruncated = false

    /// The page starts after `marker`. With `includesMarker`, it starts at that key.
    package init(
        prefix: [UInt8] = [], delimiter: [UInt8] = [], marker: [UInt8] = [],
        includesMarker: Bool = false, limit: Int
    ) {
        (self.prefix, self.delimiter, self.limit, next) = (prefix, delimiter, limit, prefix)
        guard !marker.isEmpty, !marker.lexicographicallyPrecedes(prefix) else { return }
        next = commonPrefix(of: marker).map(Self.end) ?? marker + (includesMarker ? [] : [0])
    }

    package var count: Int { items.count + commonPrefixes.count }
    package var isDone: Bool { isTruncated || limit == 0 }
    /// The entries that are still needed, including the one that proves a truncation.
    package var room: Int { limit - count + 1 }

    /// A bound above all keys with this prefix, and below all later keys. UTF-8 has no 0xFF.
    private static func end(of prefix: [UInt8]) -> [UInt8] { prefix + [0xFF] }

    /// Whether the page can still take a key that starts with `path`.
    package func wants(keysBelow path: [UInt8]) -> Bool {
        !isDone && next.lexicographicallyPrecedes(Self.end(of: path))
    }

    /// The part of a key up to the first delimiter after the prefix.
    package func commonPrefix(of key: [UInt8]) -> [UInt8]? {
        guard !delimiter.isEmpty, key.starts(with: prefix) else { return nil }
        let found = (prefix.count..<key.count).first { key[$0...].starts(with: delimiter) }
        return found.map { Array(key[..<($0 + delimiter.count)]) }
    }

    /// Adds a key or its common prefix, unless the page does not want it. Equal keys are allowed.
    /// `item` may be nil if the key has a common prefix.
    package mutating func add(_ key: [UInt8], _ item: Item?) {
        guard !isDone, key.starts(with: prefix), !key.lexicographicallyPrecedes(next) else {
            return
        }
        guard count < limit else {
            isTruncated = true
            return
        }
        if let common = commonPrefix(of: key) {
            commonPrefixes.append(common)
            (last, next) = (common, Self.end(of: common))
        } else if let item {
            items.append((key, item))
            (last, next) = (key, key)
        }
    }

    /// The names in the directory `path` that can lead to wanted keys: all from `first` on, and the
    /// `directories` before it. A directory's keys sort after its name and a slash, so `a` precedes
    /// `a-b` as a name, but follows it as a directory.
    package func names(in path: [UInt8]) -> (directories: [[UInt8]], first: [UInt8]) {
        let first = next.starts(with: path) ? Array(next[path.count...]) : []
        let length = first.firstIndex(of: .slash).map { $0 + 1 } ?? first.count
        let ends = (0..<min(length, 256)).dropFirst().filter { first[$0] <= .slash }
        return (ends.map { Array(first[..<$0]) }, first)
    }
}
