// The names that were removed in volumes and can be restored (V11).
//
// Invariants:
//  1. A row keeps the inode of a file. Without links and holders, clients do not see that inode.
//  2. A directory's row contains a copy of it, and is newer than the rows of its former entries.

package import Base

struct DeletedRow: Keyed, Coded {
    var key: DeletedKey
    var time: Timestamp
    var place: NamePlace
    var inode: InodeID
    /// The size of the file, if this was its last link.
    var bytes: UInt64
    /// One element for a directory, otherwise none.
    var directory: [InodeVersion]
    /// The directory was created again. Its row still provides the paths of its former entries.
    var isRestored = false

    var usage: VolumeUsage { isRestored ? .zero : VolumeUsage(bytes: bytes, files: 1) }

    init(key: DeletedKey, time: Timestamp, place: NamePlace, inode: InodeID) {
        (self.key, self.time, self.place, self.inode) = (key, time, place, inode)
        (bytes, directory) = (0, [])
    }
    func encode(into writer: inout ByteWriter) {
        writer.put(key, time, place, inode, bytes, directory, isRestored)
    }
    init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            key: reader.get(), time: reader.get(), place: reader.get(), inode: reader.get())
        (bytes, directory, isRestored) = try (reader.get(), reader.get(), reader.get())
    }
}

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
        var usage: VolumeUsage
    }
    private(set) var rows = OrderedTable<DeletedRow>()
    private var keepers = OrderedTable<Keeper>()
    private var totals = OrderedTable<Total>()

    package var count: Int { rows.count }
    package func usage(in volume: VolumeID) -> VolumeUsage { totals[volume]?.usage ?? .zero }

    /// A row of the inode, if it has any.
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
        remove(row.key)
        rows.insert(row)
        keepers.insert(Keeper(inode: row.inode, row: row.key))
        addToTotal(row, &+)
    }
    @discardableResult mutating func remove(_ key: DeletedKey) -> DeletedRow? {
        guard let row = rows.remove(key) else { return nil }
        keepers.remove(Keeper(inode: row.inode, row: key))
        addToTotal(row, &-)
        return row
    }
    private mutating func addToTotal(_ row: DeletedRow, _ apply: (UInt64, UInt64) -> UInt64) {
        let volume = row.key.volume
        let total = Total(key: volume, usage: usage(in: volume).combined(with: row.usage, apply))
        if total.usage == .zero { totals.remove(volume) } else { totals.insert(total) }
    }
}
