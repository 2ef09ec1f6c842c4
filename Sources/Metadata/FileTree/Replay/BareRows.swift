// Rows of deleted files from log format 3, which have no details. A later format adds them in the
// background. Until then, they follow from the present tree.

import Base

enum BareRows {
    static func details(of row: DeletedRow, _ tree: FileTree) -> DeletedRow.Details {
        guard let record = row.copy.first?.record ?? tree.anyRecord(of: row.inode) else {
            return DeletedRow.Details()
        }
        var around = tree.deleted.directories(around: row, tree)
        // A move changes the ctimes of the directory and of its new parent. If both are recent, the
        // outer directories may not have contained the name, so they are left out.
        var isProven = true
        for index in around.indices.dropFirst() {
            let (inner, outer) = (around[index - 1], around[index])
            isProven =
                [.root, tree.volumes[row.key.volume]?.root].contains(outer.inode)
                || isProven && min(inner.changed, outer.changed) < row.time
            if !isProven { around[index].inode = inner.inode }
        }
        var details = DeletedRow.Details(owner: record.user, below: around)
        details.origin.isTemporary = row.isTemporary(by: nil, of: .none, tree)
        if row.copy.isEmpty, row.bytes != record.usage.bytes {
            details.sharedModified = min(record.modified, row.time)
        }
        return details
    }

    /// Stores the details of at most `limit` rows.
    static func complete(limit: Int, _ tree: inout FileTree) {
        for bare in Array(tree.deleted.bareRows.prefix(limit)) {
            guard let row = tree.deleted.rows[bare.key] else {
                preconditionFailure("a listed row exists")
            }
            tree.deleted.setDetails(details(of: row, tree), of: row)
            if let slot = tree.inodes.find(row.inode) { DeletedFiles.weigh(slot, &tree) }
        }
    }
}
