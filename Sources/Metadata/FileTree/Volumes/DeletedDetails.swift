// Determines where a removed name was, and whether it was a program's temporary file (V14, V15).

import Base

extension DeletedFiles {
    /// The live or deleted directories around a row, innermost first.
    func directories(around row: DeletedRow, _ tree: FileTree) -> [Attributes] {
        let (outer, live) = ancestry(of: row, tree)
        var found = outer.flatMap { $0.copy }.map { $0.record.attributes(of: $0.inode) }
        var next = live
        while let slot = tree.inodes.find(next) {
            found.append(tree.attributes(slot))
            if next == .root { break }
            next = InodeID(rawValue: tree.inodes[slot].place)
        }
        return found
    }

    /// The rows of the deleted directories around a row, innermost first, and the live directory
    /// that contained the last of them.
    func ancestry(of row: DeletedRow, _ tree: FileTree) -> (rows: [DeletedRow], live: InodeID) {
        var (rows, parent) = ([DeletedRow](), row.place.parent)
        while tree.inodes.find(parent) == nil {
            guard rows.count < Limits.symlinkTarget, let outer = self.row(of: parent) else {
                return (rows, tree.volumes[row.key.volume]?.root ?? .root)
            }
            rows.append(outer)
            parent = outer.place.parent
        }
        return (rows, parent)
    }
}

extension DeletedRow.Details {
    /// `directories` are those around the name, innermost first.
    init(owner: UInt32, below directories: [Attributes]) {
        self.owner = owner
        self.directories = directories.reversed().prefix(Self.depth).map { $0.inode }
        let isListed = directories.first?.rightsWithoutRoot.contains(.read) == true
        let open = directories.prefix { isListed && $0.rightsWithoutRoot.contains(.search) }
        closed = UInt8(clamping: directories.count - open.count)
    }
}

extension DeletedRow {
    func details(in tree: FileTree) -> Details { details ?? BareRows.details(of: self, tree) }

    /// Without a remover, the name alone decides.
    func isTemporary(by remover: Remover?, of session: SessionID, _ tree: FileTree) -> Bool {
        guard !isDirectory else { return false }
        switch TemporaryKind(name: place.name) {
        case nil: return false
        case .lock: return remover?.isCreator ?? true
        case .scratch: return remover?.isCreator ?? false
        case .journal(let name):
            guard let database = tree.child(place.parent, name),
                (try? tree.fileSlot(database)) != nil
            else { return false }
            guard let remover, !remover.isCreator else { return true }
            // The last user of a database removes the journal that another process has created.
            return tree.locks.heldLocks(of: database).contains {
                $0.lock.flavour == .posix && $0.session == session
                    && $0.lock.process == remover.process
            }
        }
    }
}
