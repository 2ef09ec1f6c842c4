// The last use of each client key, and the addresses from which it has been used.
//
// Invariant: only live and renewable keys have an entry.

package import Base
import FileTree

package struct KeyHistory: Sendable {
    struct Entry: Keyed, Coded {
        var last: KeyActivity
        /// Digests of the addresses, oldest first.
        var addresses: [UInt64] = []
        var key: UInt64 { last.key }

        func encode(into writer: inout ByteWriter) { writer.put(last, addresses) }
    }
    /// A key that more hosts share reports the earliest ones as new again.
    fileprivate static let addressLimit = 4_096

    private(set) var entries = OrderedTable<Entry>()

    private static func digest(_ address: String) -> UInt64 {
        Digest(sha256: Array(address.utf8)).bytes.prefix(8).reduce(0) { $0 << 8 | UInt64($1) }
    }

    package func lastUse(of key: UInt64) -> KeyActivity? { entries[key]?.last }

    package func hasAddress(_ address: String, for key: UInt64) -> Bool {
        entries[key]?.addresses.contains(Self.digest(address)) ?? false
    }

    /// Returns whether the address is new for the key.
    mutating func record(_ use: KeyActivity) -> Bool {
        let isNew = !hasAddress(use.address, for: use.key)
        var addresses = entries[use.key]?.addresses ?? []
        if isNew {
            addresses = addresses.suffix(Self.addressLimit - 1) + [Self.digest(use.address)]
        }
        entries.insert(Entry(last: use, addresses: addresses))
        return isNew
    }

    mutating func forget(_ key: UInt64) { entries.remove(key) }

    mutating func read(_ reader: inout ByteReader) throws(DecodeError) {
        let entry: Entry = try reader.get()
        guard entries.append(entry) else { throw .invalid(field: "key activity", value: entry.key) }
    }
}

extension KeyHistory.Entry {
    init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(last: reader.get(), addresses: reader.get(atMost: KeyHistory.addressLimit))
    }
}
