// The state that a mount process leaves to its successor, in memory that outlives the process
// (decision 0064). It is a table of cells with one record each. The owner of a fact keeps the
// record's `Entry`, and removes the record when the fact ends, so the table needs no compaction.
//
// Invariants:
//  1. The process can be killed between any two instructions. A cell's first word is therefore
//     written last and cleared first, by an atomic store.
//  2. A new version of a record is published before the old one is removed. A successor can find
//     both, and must then assume the worse.
//  3. A record precedes the reply that lets a program rely on its fact.

package import Base
import Platform
import Synchronization

package final class RecoveryLog: @unchecked Sendable {
    /// The place of a record, or of none.
    package struct Entry: Equatable, Sendable {
        package static let none = Entry(cell: 0)
        /// The table had no room for the record.
        fileprivate static let missing = Entry(cell: -1)
        fileprivate let cell: Int32
    }
    private struct State {
        var free: [Int32] = []
        var writer = ByteWriter(capacity: RecoveryLog.cellSize)
    }
    /// The words of cell 0.
    private enum Header: Int {
        /// The number of cells that have ever been used, after those of directories.
        case usedCells
        case missingRecords
        /// The number of processes that have opened the log.
        case processes
    }

    package static let cellSize = 128
    /// Cells 1 to 4,096 hold the names of directories, by inode number. A collision overwrites.
    private static let directoryCells = 4_096

    /// Shared with other processes, but written only by this one, under the lock.
    private let memory: UnsafeMutableRawBufferPointer
    private let state = Locked(State())
    /// The records of the predecessors, until `takeInheritance`.
    private let inheritance: Locked<[(entry: Entry, record: RecoveryRecord)]>
    /// 0 in the process that has created the mount.
    package let generation: UInt64
    package var hasPredecessor: Bool { generation > 0 }

    /// Opens a log. New memory must contain zeros. No predecessor may still be writing to it.
    package init(_ memory: UnsafeMutableRawBufferPointer) throws(DecodeError) {
        self.memory = memory
        let (records, free) = try Self.read(memory)
        inheritance = Locked(records)
        state.withLock { $0.free = free }
        generation = Self.word(.processes, in: memory).pointee.add(1, ordering: .relaxed).oldValue
    }

    /// Whether the memory has all records. If it has not, no process can take over.
    package var isComplete: Bool { header(.missingRecords).pointee.load(ordering: .relaxed) == 0 }

    /// Whether a log that nobody writes to records a lost or an unsynced change, or is unusable.
    package static func hasLosses(_ memory: UnsafeMutableRawBufferPointer) -> Bool {
        guard let (records, _) = try? read(memory) else { return true }
        return records.contains { _, record in
            switch record {
            case .unsynced: true
            case .failures(_, let count, let reported, _): count > reported
            case .losses(let count, _, let failsSync, _): count > 0 || failsSync
            default: false
            }
        }
    }

    private static func read(_ memory: UnsafeMutableRawBufferPointer) throws(DecodeError)
        -> (records: [(entry: Entry, record: RecoveryRecord)], free: [Int32])
    {
        let missing = word(.missingRecords, in: memory).pointee.load(ordering: .acquiring)
        guard missing == 0 else { throw .invalid(field: "missing records", value: missing) }
        let used = word(.usedCells, in: memory).pointee.load(ordering: .acquiring)
        guard used < memory.count / cellSize - directoryCells else {
            throw .invalid(field: "used cells", value: used)
        }
        var (records, free) = ([(entry: Entry, record: RecoveryRecord)](), [Int32]())
        // Reading the cells of a new log would make their pages resident.
        guard word(.processes, in: memory).pointee.load(ordering: .relaxed) > 0 else {
            return (records, free)
        }
        for cell in 1...Int32(directoryCells + Int(used)) {
            let bytes = memory[(Int(cell) * cellSize)...].prefix(cellSize)
            if bytes.first != 0 {
                var reader = ByteReader(Array(bytes))
                records.append((Entry(cell: cell), try RecoveryRecord(from: &reader)))
            } else if cell > directoryCells {
                free.append(cell)
            }
        }
        return (records, free)
    }

    private static func word(_ field: Header, in memory: UnsafeMutableRawBufferPointer)
        -> UnsafeMutablePointer<Atomic<UInt64>>
    {
        (memory.baseAddress! + 8 * field.rawValue).assumingMemoryBound(to: Atomic<UInt64>.self)
    }
    private func header(_ field: Header) -> UnsafeMutablePointer<Atomic<UInt64>> {
        Self.word(field, in: memory)
    }

    /// Returns the records that earlier processes have left, once.
    package func takeInheritance() -> [(entry: Entry, record: RecoveryRecord)] {
        inheritance.withLock { exchange(&$0, with: []) }
    }

    // MARK: Writing

    package func add(_ record: RecoveryRecord) -> Entry {
        state.withLock { state in
            guard let cell = state.free.popLast() ?? nextUnusedCell() else {
                header(.missingRecords).pointee.add(1, ordering: .releasing)
                return .missing
            }
            write(record, to: cell, &state.writer)
            return Entry(cell: cell)
        }
    }

    package func remove(_ entry: Entry) {
        guard entry != .none else { return }
        state.withLock { state in
            if entry == .missing {
                header(.missingRecords).pointee.subtract(1, ordering: .releasing)
            } else {
                publish(0, in: entry.cell)
                if entry.cell > Self.directoryCells { state.free.append(entry.cell) }
            }
        }
    }

    /// Leaves the removal of a record to a sync's report, if there is one.
    package func remove(_ entry: Entry, after report: SyncReport?) {
        if let report { report.records.append(entry) } else { remove(entry) }
    }

    /// Adds, replaces or removes the record of an entry.
    package func set(_ entry: inout Entry, to record: RecoveryRecord?) {
        remove(exchange(&entry, with: record.map(add) ?? .none))
    }

    package func addAlias(node: UInt64, parent: UInt64) -> Entry {
        add(.alias(node: node, parent: parent))
    }

    package func noteDirectory(_ inode: InodeID, at place: NamePlace) {
        let cell = Int32(1 + inode.rawValue % UInt64(Self.directoryCells))
        state.withLock { state in
            publish(0, in: cell)
            write(.directory(inode, place), to: cell, &state.writer)
        }
    }

    private func nextUnusedCell() -> Int32? {
        let cell =
            Self.directoryCells + 1 + Int(header(.usedCells).pointee.load(ordering: .relaxed))
        guard cell < memory.count / Self.cellSize else { return nil }
        header(.usedCells).pointee.add(1, ordering: .releasing)
        return Int32(cell)
    }

    private func write(_ record: RecoveryRecord, to cell: Int32, _ writer: inout ByteWriter) {
        writer.reset()
        record.encode(into: &writer)
        if writer.count < 8 { writer.pad(to: 8) }
        precondition(writer.count <= Self.cellSize, "a recovery record exceeds its cell")
        writer.withBytes { bytes in
            (memory.baseAddress! + Int(cell) * Self.cellSize + 8)
                .copyMemory(from: bytes.baseAddress! + 8, byteCount: bytes.count - 8)
            publish(bytes.loadUnaligned(as: UInt64.self), in: cell)
        }
    }

    /// An exchange, so that no store moves across it in either direction.
    private func publish(_ word: UInt64, in cell: Int32) {
        _ = (memory.baseAddress! + Int(cell) * Self.cellSize)
            .assumingMemoryBound(to: Atomic<UInt64>.self).pointee
            .exchange(word, ordering: .acquiringAndReleasing)
    }
}
