// The names that were removed in volumes and can be restored (V11).
//
// Invariants:
//  1. A row keeps the inode of a file. Without links and holders, clients do not see that inode.
//  2. A directory's row contains a copy of it, and is newer than the rows of its former entries.
//  3. A directory's row is not purged early while those rows need it for their paths.

package import Base

/// The rows and their indexes. Only this file changes them. The functions that also change the tree
/// are static, because the tree contains this value.
package struct DeletedFiles: Sendable {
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
    /// The usage that operators see: the sizes at the removals, but at least the allocated bytes.
    /// The holders of a file may have written more after its removal.
    package func shownUsage(in volume: VolumeID) -> VolumeUsage {
        var shown = usage(in: volume)
        shown.bytes = max(shown.bytes, weight(in: volume).bytes)
        return shown
    }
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

    /// Adds a row from a checkpoint. `kind` is that of its inode. Returns false if it is invalid.
    mutating func restore(_ row: DeletedRow, kind: FileKind?) -> Bool {
        insert(row)
        let copied = row.copy.map { $0.record.kind }
        guard kind != .directory else { return false }
        return row.isRestoredFile
            ? copied.count == 1 && copied[0] != nil : copied == (kind == nil ? [.directory] : [])
    }
    mutating func setDetails(_ details: DeletedRow.Details, of row: DeletedRow) {
        var row = row
        row.details = details
        insert(row)
    }

    private mutating func insert(_ row: DeletedRow) {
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
    @discardableResult private mutating func remove(_ key: DeletedKey) -> DeletedRow? {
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

// MARK: Keeping and purging

extension DeletedFiles {
    /// Records a name that is about to be removed or replaced.
    static func keep(
        _ entry: Dentry, in parent: Int, isReplaced: Bool = false, _ tree: inout FileTree
    ) {
        guard tree.hasVolumes else { return }
        let (slot, directory) = (tree.known(entry), tree.inodes[parent])
        guard !tree.deleted.isDiscarded(slot, tree),
            let volume = tree.volumes.chain(directory.volume).first(where: {
                $0.volume.state == .active
            })?.key, tree.volumes.keepDeletedSeconds(in: volume) > 0
        else { return }
        let (record, context) = (tree.inodes[slot], tree.context)
        tree.volumes.counters.deleted += 1
        var row = DeletedRow(
            key: DeletedKey(volume: volume, number: tree.volumes.counters.deleted),
            time: context.time, place: NamePlace(parent: tree.inodes.id(parent), name: entry.name),
            inode: entry.inode)
        if record.kind == .directory { row.copy = [tree.version(slot)] }
        if record.links == 1 { row.bytes = record.usage.bytes }
        guard context.rules.has(.deletedOrigins) else { return tree.deleted.insert(row) }
        let around = tree.deleted.directories(around: row, tree)
        var details = DeletedRow.Details(owner: record.user, below: around)
        details.origin.isTemporary = row.isTemporary(by: context.remover, of: context.spender, tree)
        (details.origin.session, details.origin.client) = (context.spender, context.client)
        (details.origin.remover, details.origin.isReplaced) = (context.remover, isReplaced)
        details.origin.parentModified = directory.modified
        if !row.isDirectory, record.links > 1 || tree.deleted.row(of: row.inode) != nil {
            details.sharedModified = record.modified
        }
        // A restore or a receive leaves this row only for the paths of earlier deletions.
        if row.isDirectory, tree.volumes.rewriter(of: volume) == context.spender {
            (row.isRestored, details.origin.isTemporary) = (true, true)
        }
        tree.deleted.setDetails(details, of: row)
    }

    /// Whether a claim of the acting session keeps this removal out of the deleted files.
    private func isDiscarded(_ slot: Int, _ tree: FileTree) -> Bool {
        guard let entry = tree.volumes.claims.entries[tree.context.spender] else { return false }
        let record = tree.inodes[slot]
        guard tree.volumes.covers(entry.volume, record.volume) else { return false }
        // Earlier deletions in a directory need its row for their paths.
        if hasEntries(in: tree.inodes.id(slot)) { return false }
        switch entry.claim {
        // The key could as well truncate the file.
        case .clone(_, _, let isSquashed): return !isSquashed || record.user != 0
        // No snapshot has what another client writes during a restore.
        case .rewrite:
            return record.kind == .directory || tree.volumes[entry.volume]?.mirror != nil
                || max(record.born, record.modified) < entry.since
        }
    }

    /// Hides or frees an inode that has lost its last link and its last holder.
    static func dispose(of inode: InodeID, _ tree: inout FileTree) {
        guard tree.hasVolumes, let slot = tree.inodes.find(inode) else {
            return tree.removeInode(inode)
        }
        tree.thaw(slot)
        guard tree.inodes[slot].kind != .directory, tree.deleted.row(of: inode) != nil else {
            return tree.removeInode(inode)
        }
        tree[slot].isHidden = true
        tree.locks.removeAll(of: inode)
        tree.recount(inode)
        weigh(slot, &tree)
    }

    /// Charges the first row of a file with the space that only its rows hold.
    static func weigh(_ slot: Int, _ tree: inout FileTree) {
        guard var row = tree.deleted.row(of: tree.inodes.id(slot)), let old = row.details?.stored
        else { return }
        row.details?.stored = tree.inodes[slot].isHidden ? allocatedBytes(slot, tree) : 0
        if row.details?.stored != old { tree.deleted.insert(row) }
    }

    /// The masters know chunks, but not the blocks in them. The first chunk is allocated before any
    /// write, so that of a sparse file counts only enough to be purged from full disks.
    private static func allocatedBytes(_ slot: Int, _ tree: FileTree) -> UInt64 {
        let record = tree.inodes[slot]
        guard record.flags.contains(.sparse) else { return record.usage.bytes }
        let indexes =
            tree.layout(slot, first: 0, count: .max).chunks.map { $0.chunk.index }
            + tree.layers.references(of: tree.inodes.id(slot)).map { $0.key.index }
        return Set(indexes).sorted().reduce(0) { sum, index in
            let length = UInt64(chunkLength(index, size: record.size))
            return sum + (index == 0 ? min(length, PurgeOrder.largeSize) : length)
        }
    }

    static func purge(_ key: DeletedKey, _ tree: inout FileTree) {
        guard let row = tree.deleted.remove(key), let slot = tree.inodes.find(row.inode),
            tree.inodes[slot].isHidden
        else { return }
        guard tree.deleted.row(of: row.inode) == nil else { return weigh(slot, &tree) }
        tree.removeInode(row.inode)
    }

    /// An operator's purge. The rows that remain keep their paths.
    static func purge(selected keys: [DeletedKey], _ tree: inout FileTree) {
        for key in keys {
            if var row = tree.deleted.rows[key], tree.context.rules.has(.deletedOrigins),
                tree.deleted.hasEntries(in: row.inode)
            {
                row.isRestored = true
                tree.deleted.insert(row)
            } else {
                purge(key, &tree)
            }
        }
    }
}

// MARK: Restoring

extension DeletedFiles {
    /// What the change would add to a volume.
    func usage(of undeletion: Undeletion, _ tree: FileTree) -> VolumeUsage {
        guard case .deleted(let key) = undeletion.source else { return VolumeUsage(files: 1) }
        guard let row = rows[key], !row.isRestoredFile else { return .zero }
        guard let slot = tree.inodes.find(row.inode) else {
            return row.details == nil ? row.usage : VolumeUsage(files: 1)
        }
        return tree.inodes[slot].isHidden ? tree.inodes[slot].usage : .zero
    }

    /// A held orphan is left out, so that the caller gets EBUSY and retries.
    func touched(by undeletion: Undeletion, _ tree: FileTree) -> [InodeID] {
        guard case .deleted(let key) = undeletion.source, let row = rows[key],
            !row.isRestored, let slot = tree.inodes.find(row.inode), tree.inodes[slot].links > 0
        else { return [undeletion.place.parent] }
        return [undeletion.place.parent, row.inode]
    }

    static func undelete(_ undeletion: Undeletion, by session: SessionID, _ tree: inout FileTree)
        throws(FileError) -> Outcome
    {
        let place = undeletion.place
        let parent = try tree.directorySlot(place.parent)
        switch undeletion.source {
        case .directory(let model):
            var version = tree.version(try tree.directorySlot(model))
            version.extended.removeAll { !tree.isAccessList($0.name) }
            version.record.modified = tree.context.time
            version.record = undeletion.directory(like: version.record)
            let slot = try tree.create(like: version, place, by: session)
            return .entry(tree.attributes(slot))
        case .deleted(let key):
            let hasDetails = tree.context.rules.has(.deletedOrigins)
            guard var row = tree.deleted.rows[key], !row.isRestored || row.isDirectory && hasDetails
            else { throw .notFound }
            guard tree.find(place.name, in: parent) == nil else { throw .exists }
            if hasDetails { row.details = row.details(in: tree) }
            guard let slot = try revive(row, at: place, parent, by: session, &tree) else {
                return .retry
            }
            if let time = undeletion.parentModified,
                tree.deleted.row(of: row.place.parent)?.details?.successor == place.parent
            {
                tree[parent].modified = time
            }
            return .entry(tree.attributes(slot))
        }
    }

    /// Returns the slot of the restored object; nil if the change must be repeated later.
    private static func revive(
        _ row: DeletedRow, at place: NamePlace, _ parent: Int, by session: SessionID,
        _ tree: inout FileTree
    ) throws(FileError) -> Int? {
        var mark = row
        mark.isRestored = true
        mark.details?.stored = 0
        if let version = row.copy.first {
            let slot = try tree.create(like: version, place, by: session)
            mark.details?.successor = tree.inodes.id(slot)
            tree.deleted.insert(mark)
            return slot
        }
        guard let slot = tree.inodes.find(row.inode) else { throw .notFound }
        if tree.inodes[slot].isHidden {
            guard reveal(slot, in: tree.inodes[parent].volume, &tree) else { return nil }
        } else {
            // The holder of an orphan may be changing it in its journal.
            guard tree.inodes[slot].links > 0 else { throw .inUse }
            guard tree.inodes[slot].volume == tree.inodes[parent].volume else { throw .crossDevice }
            guard tree.inodes[slot].links < Limits.links else { throw .tooManyLinks }
        }
        mark.copy = [InodeVersion(row.inode, tree.inodes[slot])]
        tree.deleted.remove(row.key)
        if mark.details != nil { tree.deleted.insert(mark) }
        tree.addLink(slot, parent, place.name)
        weigh(slot, &tree)
        return slot
    }

    /// Takes a hidden inode into a volume. Returns false while a truncation or a fence is pending.
    private static func reveal(_ slot: Int, in volume: VolumeID, _ tree: inout FileTree) -> Bool {
        let (file, old) = (tree.inodes.id(slot), tree.inodes[slot].volume)
        guard !tree.awaitsFence(toMoveFrom: old, to: volume) else { return false }
        if old == volume {
            tree.thaw(slot)
        } else if tree.context.rules.has(.deletedOrigins), tree.inodes[slot].kind == .file,
            tree.volumes.setClass(of: old) != tree.volumes.setClass(of: volume)
                || tree.isThawDue(file)
        {
            // The layer workers move frozen chunks to the goal of their file (V12).
            guard tree.chunks.cuts[file] == nil else { return false }
            tree.freeze(slot)
        }
        tree.layers.noteChains(of: file)
        // No snapshot sees the file, but one of its new volume must not claim its chunks.
        tree.setVolume(slot, to: volume)
        tree.history[slot] = Stamps(inode: tree.lastBarrier, content: tree.lastBarrier)
        tree[slot].isHidden = false
        return true
    }
}
