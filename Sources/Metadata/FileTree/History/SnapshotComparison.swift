// The differences between two snapshots of a volume. The work follows the history rows between
// them, not the size of the volume. Each query returns one bounded page.

package import Base

package struct SnapshotComparison: Sendable {
    /// The most rows, entries or chunks that one page visits.
    private static let page = 1_024

    private let old: SnapshotView?
    private let new: SnapshotView

    /// Throws stale if a snapshot was removed, and invalid if they belong to different volumes.
    package init(_ pair: SnapshotPair, of tree: FileTree) throws(FileError) {
        new = try SnapshotView(pair.new, of: tree)
        old = try pair.old.map { (id) throws(FileError) in try SnapshotView(id, of: tree) }
        guard old?.root ?? new.root == new.root else { throw .invalid }
    }

    /// The inodes of the earlier snapshot that changed before the later one. The lists are visited
    /// from the newest, because the removal of a snapshot moves rows to an older list.
    package func inodes(from cursor: HistoryCursor?) -> (inodes: [InodeID], next: HistoryCursor?) {
        guard let old else { return ([new.root], nil) }
        let (first, end) = (min(old.id, new.id), max(old.id, new.id))
        let history = new.tree.history
        let owners = owners(in: first..<end).filter { $0 <= cursor?.snapshot ?? end }
        var (found, visited) = ([InodeID](), 0)
        for owner in owners.sorted(by: >) {
            let start = owner == cursor?.snapshot ? cursor?.inode.rawValue ?? 0 : 0
            var last: InodeID?
            for listing in history.listings(of: owner, from: start) {
                guard listing.owner == owner, let row = history.inodes[listing.row] else { break }
                if visited >= Self.page, row.key.subject != last {
                    return (found, HistoryCursor(snapshot: owner, inode: row.key.subject))
                }
                (visited, last) = (visited + 1, row.key.subject)
                if row.head.from < first, row.key.through < end, new.covers(row.head.volume),
                    !isUnchanged(row.version)
                {
                    found.append(row.version.inode)
                }
            }
        }
        return (found, nil)
    }

    /// The snapshots that can list rows of the volume: its own, and those of enclosing and nested
    /// volumes. A volume that is no longer active may have been one of these.
    private func owners(in range: Range<BarrierNumber>) -> [BarrierNumber] {
        let (volumes, snapshots) = (new.tree.volumes, new.tree.snapshots)
        let enclosing = Set(volumes.enclosing(new.volume))
        func mayOverlap(_ other: Volume) -> Bool {
            other.state != .active || enclosing.contains(other.id) || new.covers(other.parent)
        }
        var found = snapshots.removed.filter { id in
            guard range.contains(id), let hidden = snapshots.entries[id] else { return false }
            return volumes[hidden.snapshot.volume].map(mayOverlap) ?? true
        }
        for entry in volumes.entries where mayOverlap(entry.volume) {
            found += snapshots.ids(of: entry.key).filter { range.contains($0) }
        }
        return found
    }

    /// A clone or a merge thaws a file, which saves a row although nothing has changed.
    private func isUnchanged(_ file: InodeVersion) -> Bool {
        guard file.record.kind == .file, let old, let was = old.version(file.inode),
            let now = new.version(file.inode), was.record.changed == now.record.changed,
            was.record.size == now.record.size
        else { return false }
        let chunks = chunks(of: file.inode, from: 0)
        return chunks.indexes.isEmpty && chunks.next == nil
    }

    /// The entries of a directory that differ, after a cookie.
    package func names(of directory: InodeID, after cookie: UInt64)
        -> (changes: [NameChange], next: UInt64?)
    {
        let (before, after) = (old?.version(directory), new.version(directory))
        let present = [(old, before), (new, after)].compactMap { view, version in
            view.flatMap { view in version.map { (view: view, version: $0) } }
        }
        let directories = present.filter { $0.version.record.kind == .directory }
        let sides = directories.sorted { $0.view.id < $1.view.id }
        guard let later = sides.last, cookie < .max else { return ([], nil) }
        let earlier = sides.count > 1 ? sides[0] : nil
        // An entry of the earlier snapshot differs only if it has a row. Other entries are new.
        let start = max(cookie + 1, earlier?.version.nextCookie ?? 0)
        var candidates: [Dentry] = []
        for row in new.tree.history.names.elements(from: RowKey(directory, cookie + 1, .none)) {
            guard row.key.subject == directory, row.key.position < start,
                candidates.count < Self.page
            else { break }
            if row.key.position != candidates.last?.cookie { candidates.append(row.entry) }
        }
        candidates += later.view.entries(of: later.version, from: start)
            .prefix(Self.page - candidates.count)
        let changes = candidates.compactMap { candidate -> NameChange? in
            let was = before.flatMap { old?.entry(candidate.name, in: $0) }
            let now = after.flatMap { new.entry(candidate.name, in: $0) }
            // A name that was removed and created again is reported at its first cookie.
            let first = min(was?.cookie ?? .max, now?.cookie ?? .max)
            guard was?.inode != now?.inode, first == candidate.cookie else { return nil }
            let place = NamePlace(parent: directory, name: candidate.name)
            return NameChange(place, old: was?.inode, new: now?.inode)
        }
        return (changes, candidates.count < Self.page ? nil : candidates.last?.cookie)
    }

    /// The chunks of a file whose layers or visible lengths differ.
    package func chunks(of file: InodeID, from first: UInt32) -> (indexes: [UInt32], next: UInt32?)
    {
        let (before, after) = (old?.version(file), new.version(file))
        let size = min(max(before?.record.size ?? 0, after?.record.size ?? 0), Limits.fileSize)
        let count = UInt32((size + UInt64(Limits.chunk) - 1) / UInt64(Limits.chunk))
        guard first < count else { return ([], nil) }
        let range = first..<min(count, first + UInt32(Self.page))
        let was = before.flatMap { old?.tops(of: $0, in: range) } ?? [:]
        let now = after.map { new.tops(of: $0, in: range) } ?? [:]
        return (
            range.filter { was[$0] != now[$0] }, range.upperBound < count ? range.upperBound : nil
        )
    }
}
