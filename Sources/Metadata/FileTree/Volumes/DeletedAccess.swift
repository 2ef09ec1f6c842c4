// Who may see and restore which deleted files (V15).

package import Base

extension TreeAccess {
    // MARK: Rows

    /// The row without its path; nil if the caller must not see it.
    func entry(for row: DeletedRow) -> DeletedEntry? {
        guard let version = row.copy.first ?? tree.inodes.find(row.inode).map(tree.version) else {
            return nil
        }
        let (object, details) = (version.record.attributes(of: row.inode), row.details(in: tree))
        var entry = DeletedEntry(
            DeletedFile(key: row.key, time: row.time, path: [], attributes: object),
            parent: row.place.parent)
        entry.origin = details.origin
        let isHeld = object.links == 0 && tree.orphans.holderCount(of: row.inode) > 0
        entry.state = row.isRestored ? .restored : isHeld ? .held : .kept
        if isUnrestricted { return entry }
        guard keyReaches(row) else { return nil }
        guard checksOrigin else { return entry }
        let around = tree.deleted.directories(around: row, tree)
        entry.isOwn = [0, object.user, details.origin.remover?.user].contains(scope.user)
        guard entry.isOwn || row.isDirectory, wasVisible(details), let parent = around.first,
            isSearchable(around.map { $0.inode }), userHas(.read, on: parent.inode)
        else { return nil }
        entry.isPermitted =
            keyMayRestore(version, details, from: parent) && userMayRestore(version, from: parent)
        return entry
    }

    /// Whether the key could list the name if it existed now.
    private func keyReaches(_ row: DeletedRow) -> Bool {
        guard let key else { return true }
        let (outer, live) = tree.deleted.ancestry(of: row, tree)
        let rights =
            outer.flatMap { $0.copy }.map { key.rights(on: $0) }
            + [tree.rights(on: live, with: key, by: session) ?? []]
        return rights.allSatisfy { $0.contains([.read, .search]) }
    }

    /// Whether the name was within the caller's reach when it was removed.
    private func wasVisible(_ details: DeletedRow.Details) -> Bool {
        if let key {
            guard let depth = details.directories.lastIndex(of: key.root),
                !key.squashesRoot || depth >= details.closed
            else { return false }
        }
        guard let depth = details.directories.lastIndex(of: base) else { return false }
        return scope.user == 0
            || depth >= details.closed && isSearchable(details.directories.reversed())
    }

    private func keyMayRestore(
        _ version: InodeVersion, _ details: DeletedRow.Details, from parent: Attributes
    ) -> Bool {
        guard let key else { return true }
        let object = version.record.attributes(of: version.inode)
        if object.kind != .directory, !tree.reaches(object.inode, with: key, by: session) {
            // Another link may have received content that was never in the key's tree.
            guard object.links == 0, details.sharedModified ?? object.modified == object.modified
            else { return false }
        }
        return !key.squashesRoot
            || parent.rightsWithoutRoot.contains(.write)
                && !object.needsRootToCopy(version.extended.map { $0.name })
    }

    /// A user restores what they could have renamed, but no privileged file of another user.
    private func userMayRestore(_ version: InodeVersion, from parent: Attributes) -> Bool {
        guard scope.user != 0 else { return true }
        let record = version.record
        let isForeign = record.user != scope.user
        let isSetID =
            record.mode & 0o4000 != 0 && isForeign
            || record.mode & 0o2000 != 0 && !scope.groups.contains(record.group)
        let isPrivileged =
            record.kind == .file && isSetID || record.attributes(of: version.inode).device != 0
            || version.extended.contains { $0.name == ExtendedAttribute.capability }
        let isSticky = isForeign && parent.mode & 0o1000 != 0 && parent.user != scope.user
        return userHas(.write, on: parent.inode) && !isPrivileged && !isSticky
    }

    // MARK: Directories

    func obstacle(toNamesIn directory: Attributes) -> DirectoryProbe.Obstacle? {
        if tree.volumes.isReadOnly(directory.volume, for: session) { return .mirror }
        if key?.isReadOnly == true { return .readOnly }
        if directory.flags.contains(.immutable) { return .immutable }
        let isWritable = key.map { tree.rights(of: $0, on: directory).contains(.write) } ?? true
        return isWritable && userHas([.write, .search], on: directory.inode) ? nil : .denied
    }

    // MARK: Changes

    /// The change as it is executed for the caller. The rules for all changes apply afterwards.
    package func permitted(_ change: VolumeChange) throws(FileError) -> VolumeChange {
        guard var undeletion = change.undeletion, !isUnrestricted, key?.isReadOnly != true,
            key?.reachesFiles != false
        else { return change }
        undeletion.scope = scope
        switch undeletion.source {
        case .deleted(let row):
            guard let entry = tree.deleted.rows[row].flatMap(entry) else { throw .notFound }
            guard entry.isPermitted else { throw .notPermitted }
        case .directory(let inode):
            let model = try enter(inode)
            if key?.squashesRoot == true, model.user == 0 || model.group == 0 {
                if scope.user == 0 { undeletion.scope.user = ClientKey.nobody }
                undeletion.scope.groups.removeAll { $0 == 0 }
            }
        }
        guard checksOrigin else { return change }
        guard obstacle(toNamesIn: try enter(undeletion.place.parent)) != .denied else {
            throw .accessDenied
        }
        return .restoreDeleted(undeletion)
    }
}
