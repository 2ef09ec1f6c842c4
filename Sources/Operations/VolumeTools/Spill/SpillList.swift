// A list that moves to a temporary file when it exceeds its memory budget. It also serves as a
// stack, and sorts by an external merge.

import Base

package final class SpillList<Element: Spillable>: SpillSequence {
    package let space: SpillSpace
    package private(set) var count = 0
    private var file: SpillFile?
    /// The offsets of the blocks in the file. Their elements precede those of `tail`.
    private var blocks: [Int] = []
    private var tail: [Element] = []
    private var tailBytes = 0

    private var blockBytes: Int { max(256, space.memory / 256) }

    package init(_ space: SpillSpace) { self.space = space }

    package func append(_ element: Element) throws {
        tail.append(element)
        tailBytes += element.footprint
        count += 1
        if tailBytes > (file == nil ? space.memory : space.memory / 8) { try flush() }
    }

    /// Removes at most `limit` elements from the end, and returns them in their order.
    package func takeLast(_ limit: Int) throws -> [Element] {
        while tail.count < limit, let file, let offset = blocks.popLast() {
            let block = try file.record(at: offset, as: [Element].self)
            tail.insert(contentsOf: block, at: 0)
            for element in block { tailBytes += element.footprint }
        }
        let taken = Array(tail.suffix(limit))
        tail.removeLast(taken.count)
        for element in taken { tailBytes -= element.footprint }
        count -= taken.count
        return taken
    }

    private func flush() throws {
        let file = try file ?? SpillFile(space)
        self.file = file
        var (start, bytes) = (0, 0)
        for index in tail.indices {
            bytes += tail[index].footprint
            guard bytes >= blockBytes || index == tail.count - 1 else { continue }
            blocks.append(try file.append(Array(tail[start...index])))
            (start, bytes) = (index + 1, 0)
        }
        (tail, tailBytes) = ([], 0)
    }

    package func reader() -> () throws -> Element? { reader(blocks: blocks.indices, then: tail) }

    private func reader(blocks range: Range<Int>, then last: [Element]) -> () throws -> Element? {
        var offsets = blocks[range]
        var (block, last) = ([Element]().makeIterator(), last.makeIterator())
        return { [file] in
            if let element = block.next() { return element }
            guard let file, let offset = offsets.popFirst() else { return last.next() }
            block = try file.record(at: offset, as: [Element].self).makeIterator()
            return block.next()
        }
    }

    // MARK: Sorting

    /// A sorted copy. Equal elements keep their order.
    package func sorted(by precedes: (Element, Element) -> Bool) throws -> SpillList {
        var result = SpillList(space)
        guard file != nil else {
            (result.tail, result.tailBytes) = (tail.sorted(by: precedes), tailBytes)
            result.count = count
            return result
        }
        // A run is a range of blocks whose elements are sorted.
        var runs: [Range<Int>] = []
        try scanBatches(bytes: space.memory) { batch in
            var elements = batch.sorted(by: precedes).makeIterator()
            runs.append(try result.appendRun(merging: [{ elements.next() }], precedes))
        }
        while runs.count > 1 {
            let (source, merged) = (result, SpillList(space))
            runs = try runs.batches(of: max(2, space.memory / blockBytes)).map { group in
                let readers = group.map { source.reader(blocks: $0, then: []) }
                return try merged.appendRun(merging: readers, precedes)
            }
            result = merged
        }
        return result
    }

    private func appendRun(
        merging readers: [() throws -> Element?], _ precedes: (Element, Element) -> Bool
    ) throws -> Range<Int> {
        let first = blocks.count
        // The next element of each reader, in descending order.
        var heads: [(element: Element, reader: Int)] = []
        func advance(_ reader: Int) throws {
            guard let element = try readers[reader]() else { return }
            let index = heads.sortedIndex {
                reader < $0.reader ? !precedes($0.element, element) : precedes(element, $0.element)
            }
            heads.insert((element, reader), at: index)
        }
        for reader in readers.indices { try advance(reader) }
        while let least = heads.popLast() {
            try append(least.element)
            try advance(least.reader)
        }
        try flush()
        return first..<blocks.count
    }
}
