// Determines where a removed name was, and whether it was a program's temporary file (V14, V15).

import Base

extension FileTree {
    /// The live or deleted directories around a row, innermost first.
    func directories(around row: DeletedRow) -> [Attributes] {
        let (outer, live) = ancestry(of: row)
        var found = outer.flatMap { $0.copy }.map { $0.record.attributes(of: $0.inode) }
        var next = live
        while let slot = inodes.find(next) {
            found.append(attributes(slot))
            if next == .root { break }
            next = InodeID(rawValue: inodes[slot].place)
        }
        return found
    }

    /// The rows of the deleted directories around a row, innermost first, and the live directory
    /// that contained the last of them.
    func ancestry(of row: DeletedRow) -> (rows: [DeletedRow], live: InodeID) {
        var (rows, parent) = ([DeletedRow](), row.place.parent)
        while inodes.find(parent) == nil {
            guard rows.count < Limits.symlinkTarget, let outer = deleted.row(of: parent) else {
                return (rows, volumes[row.key.volume]?.root ?? .root)
            }
            rows.append(outer)
            parent = outer.place.parent
        }
        return (rows, parent)
    }

    func details(
        of row: DeletedRow, _ record: InodeRecord, below directories: [Attributes],
        by remover: Remover?
    )
        -> DeletedRow.Details
    {
        var details = DeletedRow.Details()
        details.owner = record.user
        details.origin.remover = remover
        details.origin.isTemporary = !row.isDirectory && isTemporary(row.place, remover)
        details.directories = directories.reversed().prefix(DeletedRow.Details.depth).map {
            $0.inode
        }
        let isListed = directories.first?.rightsWithoutRoot.contains(.read) == true
        let open = directories.prefix { isListed && $0.rightsWithoutRoot.contains(.search) }
        details.closed = UInt8(clamping: directories.count - open.count)
        return details
    }

    /// Without a remover, the name alone decides.
    private func isTemporary(_ place: NamePlace, _ remover: Remover?) -> Bool {
        switch TemporaryKind(name: place.name) {
        case nil: return false
        case .lock: return remover?.isCreator ?? true
        case .scratch: return remover?.isCreator ?? false
        case .journal(let name):
            guard let database = child(place.parent, name), (try? fileSlot(database)) != nil else {
                return false
            }
            guard let remover, !remover.isCreator else { return true }
            // The last user of a database removes the journal that another process has created.
            return locks.heldLocks(of: database).contains {
                $0.lock.flavour == .posix && $0.session == context.spender
                    && $0.lock.process == remover.process
            }
        }
    }

    /// The details of a row. For one of an earlier log format, they follow from the present tree.
    func details(of row: DeletedRow) -> DeletedRow.Details {
        if let details = row.details { return details }
        guard let record = row.copy.first?.record ?? inodes.find(row.inode).map({ inodes[$0] })
        else { return DeletedRow.Details() }
        var around = directories(around: row)
        // A move changes the ctimes of the directory and of its new parent. If both are recent, the
        // outer directories may not have contained the name, so they are left out.
        var isProven = true
        for index in around.indices.dropFirst() {
            let (inner, outer) = (around[index - 1], around[index])
            isProven =
                [.root, volumes[row.key.volume]?.root].contains(outer.inode)
                || isProven && min(inner.changed, outer.changed) < row.time
            if !isProven { around[index].inode = inner.inode }
        }
        var details = details(of: row, record, below: around, by: nil)
        if row.copy.isEmpty, row.bytes != record.usage.bytes {
            details.sharedModified = min(record.modified, row.time)
        }
        return details
    }

    /// Fixes the details of at most `limit` rows of an earlier log format.
    mutating func completeBareRows(limit: Int) {
        for bare in Array(deleted.bareRows.prefix(limit)) {
            guard var row = deleted.rows[bare.key] else {
                preconditionFailure("a listed row exists")
            }
            row.details = details(of: row)
            deleted.insert(row)
            if let slot = inodes.find(row.inode) { weigh(slot) }
        }
    }
}
