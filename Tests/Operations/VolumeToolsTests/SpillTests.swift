// The lists and tables that spill to temporary files, compared with arrays and dictionaries.

import Base
import Glibc
import Synchronization
import Testing
import VolumeTools

/// Budgets under which everything spills, the larger collections spill, and nothing does.
private let budgets = [0, 4 << 10, 16 << 20]

private func elements<Source: SpillSequence>(of source: Source) throws -> [Source.Element] {
    var all: [Source.Element] = []
    try source.scanBatches { all += $0 }
    return all
}

/// Some values are longer than a page.
private func value(_ random: inout SeededRandom) -> [UInt8] {
    let count = random.below(random.chance(1, of: 50) ? 700 : 6)
    return (0..<count).map { _ in UInt8(truncatingIfNeeded: random.next()) }
}

@Test("A list behaves like an array, and its sort is stable", arguments: budgets)
func spilledList(memory: Int) throws {
    var random = SeededRandom(seed: 1)
    let list = SpillList<[UInt8]>(SpillSpace(memory: memory))
    var model: [[UInt8]] = []
    for step in 0...1_500 {
        if random.chance(1, of: 100) {
            let count = random.below(80)
            #expect(try list.takeLast(count) == Array(model.suffix(count)))
            model = model.dropLast(count)
        } else {
            model.append(value(&random))
            try list.append(model[model.count - 1])
        }
        guard step % 500 == 0 else { continue }
        let sorted = try list.sorted { $0.count < $1.count }
        #expect(try elements(of: sorted) == model.sorted { $0.count < $1.count })
        #expect(try elements(of: list) == model)
        #expect([list.count, sorted.count] == [model.count, model.count])
    }
    #expect(try list.takeLast(.max) == model)
    #expect(try elements(of: list.sorted { $0.count < $1.count }).isEmpty)
}

@Test("A table behaves like a dictionary, and is read in order", arguments: budgets)
func spilledTable(memory: Int) throws {
    var random = SeededRandom(seed: 2)
    let table = SpillTable<[UInt8]>(SpillSpace(memory: memory))
    var model: [InodeID: [UInt8]] = [:]
    for step in 0..<3_000 as Range<UInt64> {
        let numbers = [0, .max, step, .max - step, random.next(), random.next() % 500]
        let (id, new) = (InodeID(rawValue: numbers[random.below(6)]), value(&random))
        #expect(try table[id] == model[id])
        if random.chance(1, of: 2) {
            try table.set(id, new)
            model[id] = new
        } else {
            #expect(try table.insert(id, new) == (model[id] == nil))
            model[id] = model[id] ?? new
        }
    }
    let rows = try elements(of: table)
    #expect(rows.map(\.id) == model.keys.sorted())
    #expect(try rows.allSatisfy { try model[$0.id] == $0.value && table[$0.id] == $0.value })
    #expect(table.count == model.count)
}

@Test("Only what exceeds the budget needs a file, and large values count with their size")
func spillThreshold() throws {
    struct Opened: Error {}
    let space = SpillSpace(memory: 1 << 20) { throw Opened() }
    let (list, table) = (SpillList<[UInt8]>(space), SpillTable<[UInt8]>(space))
    let large = [UInt8](repeating: 1, count: 100_000)
    for number in 1...10 as ClosedRange<UInt64> {
        try list.append(large)
        for _ in 0..<2 { try table.set(InodeID(rawValue: number), large) }
    }
    #expect(try list.sorted { $0.count < $1.count }.count == 10)
    #expect(throws: Opened.self) { try list.append(large) }
    #expect(throws: Opened.self) { try table.set(InodeID(rawValue: 11), large) }
}

@Test("A temporary file has no name, and its errors give the directory and the remedy")
func spillErrors() throws {
    func failure(_ open: @escaping SpillSpace.Opener) -> String {
        let list = SpillList<[UInt8]>(SpillSpace(memory: 0, open: open))
        do { try list.append(Array(repeating: 1, count: 1_000)) } catch { return "\(error)" }
        return ""
    }
    let (descriptor, directory) = try SpillSpace.unlinkedFile()
    defer { close(descriptor) }
    var status = stat()
    #expect(fstat(descriptor, &status) == 0)
    #expect(status.st_nlink == 0)
    let path = "/proc/self/fd/\(descriptor)"
    let unwritable = failure { (open(path, O_RDONLY), directory) }
    #expect(unwritable.hasPrefix("cannot write a temporary file in \(directory) "))
    let misplaced = failure { try SpillSpace.unlinkedFile(in: path) }
    #expect(misplaced.contains("in \(path) on this host: Not a directory; set TMPDIR"))
}

@Test("A table whose file has lost its pages fails, instead of missing an inode")
func spillDamage() throws {
    let (descriptor, directory) = try SpillSpace.unlinkedFile()
    let isFirst = Atomic(true)
    let space = SpillSpace(memory: 0) {
        try isFirst.exchange(false, ordering: .relaxed)
            ? (descriptor, directory) : SpillSpace.unlinkedFile()
    }
    let table = SpillTable<Bool>(space)
    for number in 1...100 as ClosedRange<UInt64> { try table.set(InodeID(rawValue: number), true) }
    let size = lseek(descriptor, 0, SEEK_END)
    for length in [0, size] { try #require(ftruncate(descriptor, length) == 0) }
    do {
        let value = try table[InodeID(rawValue: 1)]
        Issue.record("the damaged table returned \(String(describing: value))")
    } catch {
        #expect("\(error)".hasPrefix("cannot read a temporary file in \(directory) "))
    }
}

/// Counts its instances, and claims a size of 1 KiB.
private final class Counted: Spillable {
    static let instances = Mutex((now: 0, peak: 0))
    let number: UInt64
    var heapBytes: Int { 1 << 10 }

    init(_ number: UInt64) {
        self.number = number
        Self.instances.withLock { $0 = ($0.now + 1, max($0.peak, $0.now + 1)) }
    }
    convenience init(from reader: inout ByteReader) throws(DecodeError) {
        self.init(try reader.read(UInt64.self))
    }
    deinit { Self.instances.withLock { $0.now -= 1 } }
    func encode(into writer: inout ByteWriter) { writer.write(number) }
}

@Test("Filling, copying and sorting 40 budgets of values holds at most two budgets")
func spilledMemory() throws {
    let budget = 256
    let space = SpillSpace(memory: budget << 10)
    let (table, list) = (SpillTable<Counted>(space), SpillList<Counted>(space))
    var random = SeededRandom(seed: 3)
    for number in 0..<UInt64(40 * budget) {
        try table.set(InodeID(rawValue: random.next()), Counted(number))
    }
    try table.scanBatches { for row in $0 { try list.append(row.value) } }
    var numbers: [UInt64] = []
    try list.sorted { $0.number < $1.number }.scan { numbers.append($0.number) }
    #expect(numbers == Array(0..<UInt64(40 * budget)))
    let peak = Counted.instances.withLock { $0.peak }
    #expect(peak <= 2 * budget)
}
