// The names that were removed in volumes and can be restored (V11).
//
// Invariants:
//  1. A row keeps the inode of a file. Without links and holders, clients do not see that inode.
//  2. A directory's row contains a copy of it, and is newer than the rows of its former entries.
//  3. A directory's row is not purged early while those rows need it for their paths.

package import Base

package struct DeletedTable: Sendable {
    private struct Keeper: Keyed, Comparable, Sendable {
        var inode: InodeID
        var row: DeletedKey
        var key: Self { self }
        static func < (left: Self, right: Self) -> Bool {
            left.inode != right.inode ? left.inode < right.inode : left.row < right.row
        }
    }
    private struct Total: Keyed, Sendable {
        var key: VolumeID
        var usage = VolumeUsage.zero
        var weight = VolumeUsage.zero
    }
    private struct EntryCount: Keyed, Sendable {
        var key: InodeID
        var count: Int
    }
    struct BareRow: Keyed, Sendable {
        var key: DeletedKey
    }
    private(set) var rows = OrderedTable<DeletedRow>()
    /// The rows of an earlier log format, which have no details yet.
    private(set) var bareRows = OrderedTable<BareRow>()
    private(set) var order = PurgeOrder()
    private var keepers = OrderedTable<Keeper>()
    private var totals = OrderedTable<Total>()
    private var entryCounts = OrderedTable<EntryCount>()
    /// Consecutive rows share the memory of equal values.
    private var lastDetails = DeletedRow.Details()
    /// The allocated bytes of all deleted files.
    private(set) var storedBytes: UInt64 = 0
    /// When a lack of space last purged data. Only queries read this, and checkpoints omit it.
    package internal(set) var lastReclaim = Timestamp.zero

    package var count: Int { rows.count }
    package func usage(in volume: VolumeID) -> VolumeUsage { totals[volume]?.usage ?? .zero }
    /// The allocated bytes and the number of the rows that have details.
    func weight(in volume: VolumeID) -> VolumeUsage { totals[volume]?.weight ?? .zero }
    func count(in volume: VolumeID) -> UInt64 {
        totals[volume].map { max($0.usage.files, $0.weight.files) } ?? 0
    }
    /// The next volumes that have rows, in ascending order.
    func volumes(after last: VolumeID, limit: Int) -> [VolumeID] {
        Array(totals.elements(from: last).lazy.map { $0.key }.filter { $0 != last }.prefix(limit))
    }
    /// The row to purge first in the volume that keeps the most, if it keeps more than `spared`.
    func firstRow(for shortage: PurgeOrder.Shortage, above spared: UInt64) -> DeletedKey? {
        var largest: (row: DeletedKey?, amount: UInt64) = (nil, spared)
        for total in totals where shortage.amount(of: total.weight) > largest.amount {
            guard let row = order.next(for: shortage, in: total.key) else { continue }
            largest = (row, shortage.amount(of: total.weight))
        }
        return largest.row
    }
    /// Whether a purge would free enough space to be worth the loss.
    package var holdsSpace: Bool { storedBytes >= PurgeOrder.largeSize || !bareRows.isEmpty }
    /// Whether rows of names in this directory exist.
    func hasEntries(in directory: InodeID) -> Bool { entryCounts.contains(directory) }

    /// The first row of the inode, if it has any.
    func row(of inode: InodeID) -> DeletedRow? {
        var found = keepers.elements(from: Keeper(inode: inode, row: .first))
        return found.next().flatMap { $0.inode == inode ? rows[$0.row] : nil }
    }
    /// The oldest row of each volume that has any.
    var oldestRows: [DeletedRow] {
        var (found, next) = ([DeletedRow](), rows.makeIterator())
        while let row = next.next() {
            found.append(row)
            next = rows.elements(from: DeletedKey(volume: row.key.volume, number: .max))
        }
        return found
    }

    mutating func insert(_ row: DeletedRow) {
        var row = row
        if var details = row.details {
            if details.directories == lastDetails.directories {
                details.directories = lastDetails.directories
            }
            if details.origin.client.utf8.elementsEqual(lastDetails.origin.client.utf8) {
                details.origin.client = lastDetails.origin.client
            }
            if details.origin.remover == lastDetails.origin.remover {
                details.origin.remover = lastDetails.origin.remover
            }
            (row.details, lastDetails) = (details, details)
        }
        remove(row.key)
        rows.insert(row)
        if row.details == nil { bareRows.insert(BareRow(key: row.key)) }
        if !row.isRestoredFile { keepers.insert(Keeper(inode: row.inode, row: row.key)) }
        if !hasEntries(in: row.inode) { order.insert(row) }
        countEntries(1, of: row.place.parent)
        addToTotal(row, &+)
    }
    @discardableResult mutating func remove(_ key: DeletedKey) -> DeletedRow? {
        guard let row = rows.remove(key) else { return nil }
        bareRows.remove(key)
        keepers.remove(Keeper(inode: row.inode, row: key))
        order.remove(row)
        countEntries(-1, of: row.place.parent)
        addToTotal(row, &-)
        return row
    }

    private mutating func countEntries(_ change: Int, of directory: InodeID) {
        let count = (entryCounts[directory]?.count ?? 0) + change
        if count == 0 {
            entryCounts.remove(directory)
        } else {
            entryCounts.insert(EntryCount(key: directory, count: count))
        }
        guard count <= 1, let row = row(of: directory) else { return }
        if count == 0 { order.insert(row) } else { order.remove(row) }
    }
    private mutating func addToTotal(_ row: DeletedRow, _ apply: (UInt64, UInt64) -> UInt64) {
        var total = totals.remove(row.key.volume) ?? Total(key: row.key.volume)
        total.usage = total.usage.combined(with: row.usage, apply)
        total.weight = total.weight.combined(with: row.weight, apply)
        storedBytes = apply(storedBytes, row.weight.bytes)
        if total.usage != .zero || total.weight != .zero { totals.insert(total) }
    }
}
