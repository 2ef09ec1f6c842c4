// The names of a delegated directory whose entries are not in the client's memory.

import Base

/// A Bloom filter. It errs for one name in 12,000 when it holds a million, and for one in 200 when
/// it holds four million. An error costs one query.
package struct NameFilter: Sendable {
    private static let addressBits: UInt64 = 26
    private static let mostAbsent = 4_096

    private var words = [UInt64](repeating: 0, count: 1 << (addressBits - 6))
    /// Names that pass the filter, but that the masters have reported as absent.
    private var absent: Set<[UInt8]> = []

    package init() {}

    private static func bits(_ checksum: UInt32) -> [Int] {
        var random = SeededRandom(seed: UInt64(checksum))
        return (0..<3).map { _ in Int(random.next() >> (64 - addressBits)) }
    }

    /// Adds the name with this CRC32C.
    package mutating func insert(checksum: UInt32) {
        for bit in Self.bits(checksum) { words[bit / 64] |= 1 << UInt64(bit % 64) }
    }
    mutating func insert(_ name: [UInt8]) {
        absent.remove(name)
        insert(checksum: Checksum(of: name).value)
    }
    mutating func noteAbsent(_ name: [UInt8]) {
        if absent.count >= Self.mostAbsent { absent = [] }
        absent.insert(name)
    }

    func mayContain(_ name: [UInt8]) -> Bool {
        Self.bits(Checksum(of: name).value).allSatisfy {
            words[$0 / 64] >> UInt64($0 % 64) & 1 == 1
        }
            && !absent.contains(name)
    }
}

/// The delegated directories that are too large to keep whole. The client knows which names they
/// lack, so it can still create new ones locally.
struct PartialDirectories: Sendable {
    /// Each filter takes 8 MiB.
    static let bound = 4

    var filters: [InodeID: NameFilter] = [:]
    /// While entries are loaded or evicted: the inodes that local calls have used meanwhile.
    var used: Set<InodeID>?
}
