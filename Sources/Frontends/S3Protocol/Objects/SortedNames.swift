// The names of a directory in byte order, packed so that a million of them are cheap.

import Base

/// Names in one buffer.
package struct NameList: Sendable {
    private var bytes: [UInt8] = []
    private var ends: [UInt32] = []

    package init() {}

    package var count: Int { ends.count }
    package var memory: Int { bytes.count + 4 * ends.count }

    private func range(_ index: Int) -> Range<Int> {
        (index == 0 ? 0 : Int(ends[index - 1]))..<Int(ends[index])
    }
    fileprivate subscript(index: Int) -> ArraySlice<UInt8> { bytes[range(index)] }

    package mutating func append(_ name: ArraySlice<UInt8>) {
        bytes += name
        ends.append(UInt32(bytes.count))
    }

    /// Sorts by eight bytes at a time, which are compared as integers. Removes duplicates.
    fileprivate func sorted() -> NameList {
        var order = (0..<count).map { (word: 0 as UInt64, index: $0) }
        var runs = [(range: 0..<count, depth: 0)]
        while let (run, depth) = runs.popLast() {
            for place in run {
                let name = range(order[place].index).dropFirst(depth).prefix(8)
                let word = name.reduce(0 as UInt64) { $0 << 8 | UInt64(bytes[$1]) }
                order[place].word = word << (64 - 8 * name.count)
            }
            order[run].sort { $0.word < $1.word }
            var start = run.lowerBound
            while start < run.upperBound {
                let word = order[start].word
                let end = order[start..<run.upperBound].prefix { $0.word == word }.endIndex
                // A name has no NUL, so names that end within the word are equal.
                if end - start > 1, word & 0xFF != 0 { runs.append((start..<end, depth + 8)) }
                start = end
            }
        }
        var result = NameList()
        result.bytes.reserveCapacity(bytes.count)
        for entry in order { result.appendIfNew(self[entry.index]) }
        return result
    }

    private mutating func appendIfNew(_ name: ArraySlice<UInt8>) {
        if count == 0 || self[count - 1] != name { append(name) }
    }

    /// For a sorted list: the index of the first name that is not below `name`.
    fileprivate func index(from name: ArraySlice<UInt8>) -> Int {
        (0..<count).sortedIndex { self[$0].lexicographicallyPrecedes(name) }
    }

    fileprivate mutating func append(_ indices: Range<Int>, of other: NameList) {
        guard let first = indices.first, let last = indices.last else { return }
        let source = other.range(first).lowerBound..<other.range(last).upperBound
        let shift = UInt32(bytes.count) &- UInt32(source.lowerBound)
        bytes += other.bytes[source]
        ends += other.ends[indices].lazy.map { $0 &+ shift }
    }

    /// The union of two sorted lists. It is fastest if `other` is the shorter one.
    fileprivate func merged(with other: NameList) -> NameList {
        if count < other.count { return other.merged(with: self) }
        if other.count == 0 { return self }
        var result = NameList()
        result.bytes.reserveCapacity(bytes.count + other.bytes.count)
        var done = 0
        for index in 0..<other.count {
            let next = self.index(from: other[index])
            result.append(done..<next, of: self)
            done = next
            if next == count || self[next] != other[index] { result.append(other[index]) }
        }
        result.append(done..<count, of: self)
        return result
    }
}

/// All names that a directory had up to a cookie, within a range of names. It includes names that
/// have been removed since.
package struct SortedNames: Sendable {
    /// New names are collected in `recent`, so that adding a few does not copy all.
    private var base = NameList()
    private var recent = NameList()
    package private(set) var cookie: UInt64 = 0
    private var start: [UInt8] = []
    /// The first name beyond the range; nil if the range has no end.
    package private(set) var end: [UInt8]?

    package init() {}

    package var count: Int { base.count + recent.count }
    package var memory: Int { base.memory + recent.memory }

    package func covers(_ name: [UInt8]) -> Bool {
        !name.lexicographicallyPrecedes(start) && end.map(name.lexicographicallyPrecedes) ?? true
    }

    /// Adds the names that were created up to `cookie`. Beyond `limit` bytes, the range shrinks to
    /// the smallest names from `wanted` on.
    package mutating func add(
        _ names: NameList, upTo cookie: UInt64, wanted: [UInt8], limit: Int
    ) {
        self.cookie = cookie
        recent = recent.merged(with: names.sorted())
        guard recent.count > base.count / 16 || memory > limit else { return }
        (base, recent) = (base.merged(with: recent), NameList())
        guard memory > limit else { return }
        let first = base.index(from: wanted[...])
        var last = end.map { base.index(from: $0[...]) } ?? base.count
        let room = max(1, base.count * limit / base.memory / 2)
        if last - first > room {
            last = first + room
            end = Array(base[last])
        }
        var kept = NameList()
        kept.append(first..<last, of: base)
        (base, start) = (kept, wanted)
    }

    /// Up to `count` names of the range that are not below `first` and start with `prefix`.
    package func names(from first: [UInt8], prefix: [UInt8], count: Int) -> [[UInt8]] {
        var found = [NameList(), NameList()]
        for (place, list) in [base, recent].enumerated() {
            let start = list.index(from: first[...])
            found[place].append(start..<min(start + count, list.count), of: list)
        }
        let all = found[0].merged(with: found[1])
        return (0..<min(count, all.count)).map { Array(all[$0]) }
            .prefix { $0.starts(with: prefix) && covers($0) }
    }
}
