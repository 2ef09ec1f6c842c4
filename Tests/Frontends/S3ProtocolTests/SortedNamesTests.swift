// The cached names of a directory against a sorted set.

import Base
import S3Protocol
import Testing

extension SeededRandom {
    /// Names share long prefixes, and end near multiples of the sort's eight bytes.
    fileprivate mutating func name() -> [UInt8] {
        let letters: [UInt8] = [1, 0x2D, 0x61, 0xC3, 0xFF]
        return [UInt8](repeating: 0x61, count: [0, 0, 6, 14][below(4)])
            + (0...below(4)).map { _ in letters[below(letters.count)] }
    }
}

@Suite struct SortedNamesTests {
    @Test("Every query within the covered range matches a sorted set", arguments: [600, 1 << 20])
    func model(limit: Int) {
        for seed in 0..<6 as Range<UInt64> {
            var random = SeededRandom(seed: seed)
            var (names, all) = (SortedNames(), Set<[UInt8]>())
            var wanted = random.chance(1, of: 2) ? [] : random.name()
            for cookie in 1...40 as ClosedRange<UInt64> {
                var added = NameList()
                for _ in 0..<random.below(cookie % 8 == 1 ? 150 : 4) {
                    let name = random.name()
                    added.append(name[...])
                    all.insert(name)
                }
                // The range can shrink only around a name that it covers.
                if case let other = random.name(), cookie % 16 == 0, names.covers(other) {
                    wanted = other
                }
                names.add(added, upTo: cookie, wanted: wanted, limit: limit)
                #expect(names.cookie == cookie && names.covers(wanted) && names.memory <= limit)
                let sorted = all.sorted { $0.lexicographicallyPrecedes($1) }
                for first in [wanted, random.name(), random.name()] where names.covers(first) {
                    let prefix = Array(first.prefix(random.below(3)))
                    let count = 1 + random.below(random.chance(1, of: 2) ? 10 : 1_000)
                    let expected = sorted.drop { $0.lexicographicallyPrecedes(first) }
                        .filter { $0.starts(with: prefix) && names.covers($0) }.prefix(count)
                    let found = names.names(from: first, prefix: prefix, count: count)
                    #expect(found == Array(expected), "seed \(seed), cookie \(cookie)")
                }
            }
            #expect(limit < 1_000 || names.end == nil && names.covers([]))
        }
    }
}
