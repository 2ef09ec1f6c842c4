// Who may read what in a snapshot (V38). A snapshot reports the modes and ACLs of its own time, so
// that a backup of it is exact. The client checks those along its path. This file has the remaining
// conditions: the old directories that the path has bypassed, and the live permissions.

package import Base

/// One object in a snapshot, and one user who has followed a path to it.
private struct SnapshotAccess {
    let view: SnapshotView
    let object: InodeVersion
    let scope: UserScope
    /// The live number of the directory at which the user's paths begin.
    let base: InodeID
    /// The inodes whose permissions the client has checked, and that have no others now. They are
    /// not checked again, because a mount cannot learn the groups of a process in a container.
    private var checked: Set<InodeID> = []
    private var tree: FileTree { view.tree }

    init(_ view: SnapshotView, _ object: InodeVersion, _ scope: UserScope, base: InodeID) {
        (self.view, self.object, self.scope, self.base) = (view, object, scope, base)
        var path = [object]
        if object.inode != view.root, object.parents.count == 1 {
            path += view.directories(from: object.parents[0])
        }
        for old in path {
            let now = tree.liveVersion(of: old.inode)
            if now?.hasPermissions(of: old) != false { checked.insert(old.inode) }
            // A path through the snapshots of a moved directory bypasses its old ancestors.
            if let now, view.isMoved(old, to: now) { break }
        }
    }

    func rights(name: [UInt8]) -> Rights {
        guard isReached(object, through: view.directories(from:), oldRights) else { return [] }
        return view.presentRights(on: object, presentRights).intersection(removedRights(name))
    }

    private func oldRights(on version: InodeVersion) -> Rights {
        if checked.contains(version.inode) { return .all }
        return Rights([Rights.read, .search].filter { version.allows($0, to: scope) })
    }
    /// An owner could change the mode, so a mistaken `chmod` does not cost the owner the history.
    private func liveRights(on version: InodeVersion) -> Rights {
        version.record.user == scope.user ? .all : oldRights(on: version)
    }

    /// Whether the user may search the directories above one of the names of an inode. The path has
    /// passed those above the volume, and needs none above the base.
    private func isReached(
        _ version: InodeVersion, through directories: (InodeID) -> [InodeVersion],
        _ rights: (InodeVersion) -> Rights
    ) -> Bool {
        if version.inode == base || version.inode == view.root { return true }
        return version.parents.contains { parent in
            for directory in directories(parent) {
                guard rights(directory).contains(.search) else { return false }
                if directory.inode == base || directory.inode == view.root { break }
            }
            return true
        }
    }

    private func presentRights(on inode: InodeID) -> Rights {
        func directories(from first: InodeID) -> [InodeVersion] {
            tree.ancestors(of: first).compactMap(tree.liveVersion)
        }
        guard let now = tree.liveVersion(of: inode),
            isReached(now, through: directories, liveRights)
        else { return [] }
        return liveRights(on: now)
    }

    /// A removed file still exists while it is a deleted file. For its users it also exists in its
    /// replacement, because many programs save a file by renaming a new one.
    private func removedRights(_ name: [UInt8]) -> Rights {
        guard !tree.isLinked(object.inode), object.record.user != scope.user else { return .all }
        let inodes = [object.inode] + object.parents.compactMap { tree.child($0, name) }
        var rights = Rights.all
        for now in inodes.compactMap(tree.liveVersion)
        where now.record.kind == object.record.kind && !now.hasPermissions(of: object) {
            rights.formIntersection(liveRights(on: now))
        }
        return rights
    }
}

extension InodeVersion {
    var accessEntries: [AccessList.Entry]? {
        accessList.first.flatMap { AccessList($0.value)?.entries }
    }

    func allows(_ wanted: Rights, to scope: UserScope) -> Bool {
        record.attributes(of: inode).allows(
            wanted, to: scope.user, accessEntries, isMember: scope.groups.contains)
    }

    fileprivate func hasPermissions(of other: InodeVersion) -> Bool {
        record.user == other.record.user && record.group == other.record.group
            && record.mode & 0o777 == other.record.mode & 0o777
            && accessList.map(\.value) == other.accessList.map(\.value)
    }
}

extension SnapshotView {
    /// A directory and those above it, up to the root of the volume.
    fileprivate func directories(from first: InodeID) -> [InodeVersion] {
        var (found, next) = ([InodeVersion](), version(first))
        while let directory = next, found.count < Limits.symlinkTarget {
            found.append(directory)
            next = directory.inode == root ? nil : version(directory.parents[0])
        }
        return found
    }

    fileprivate func isMoved(_ old: InodeVersion, to now: InodeVersion) -> Bool {
        old.record.kind == .directory && old.inode != root && now.parents != old.parents
    }

    /// Whether a directory and those above it have kept their permissions and their places. `known`
    /// has the answers for other directories, so that a query visits each of them once.
    fileprivate func isUnchanged(_ object: InodeVersion, known: inout [InodeID: Bool]) -> Bool {
        guard object.record.kind == .directory else { return false }
        var (path, next, result) = ([InodeVersion](), Optional(object), true)
        while let old = next, path.count < Limits.symlinkTarget {
            if let found = known[old.inode.inSnapshot(id)] {
                result = found
                break
            }
            path.append(old)
            next = old.inode == root ? nil : version(old.parents[0])
        }
        for old in path.reversed() {
            let now = result ? tree.liveVersion(of: old.inode) : nil
            result = now.map { $0.hasPermissions(of: old) && !isMoved(old, to: $0) } ?? false
            known[old.inode.inSnapshot(id)] = result
        }
        return result
    }

    /// What the live tree leaves of the rights on an object. If the object is removed, the nearest
    /// of its directories that still exists must be searchable.
    fileprivate func presentRights(on object: InodeVersion, _ live: (InodeID) -> Rights) -> Rights {
        if tree.isLinked(object.inode) { return live(object.inode) }
        let isOpen = object.parents.contains { parent in
            let surviving = directories(from: parent).first { tree.isLinked($0.inode) }
            return live(surviving?.inode ?? root).contains(.search)
        }
        return isOpen ? .all : []
    }
}

extension FileTree {
    fileprivate func liveVersion(of inode: InodeID) -> InodeVersion? {
        inodes.find(inode).map(version)
    }

    private func snapshotObject(_ inode: InodeID) -> (view: SnapshotView, version: InodeVersion)? {
        guard inode.isHistorical,
            case .object(let view, let version)? = try? HistoricalInode(inode, in: self)
        else { return nil }
        return (view, version)
    }

    /// What a user may do with each object, if its attributes and those of its path allow that too.
    /// Nil for an object that is in no snapshot, or outside the key's directory.
    package func permissions(
        for objects: [SnapshotObject], in scope: UserScope, key: ClientKey?, session: SessionID
    ) -> [SnapshotPermission?] {
        let start = scope.base == .root ? key?.root ?? .root : scope.base
        let base = snapshotObject(start)?.version.inode ?? start
        var known: [InodeID: Bool] = [:]
        return objects.map { object in
            guard let (view, version) = snapshotObject(object.inode) else { return nil }
            var granted = Rights.all
            if let key {
                guard let own = rights(on: object.inode, with: key, by: session) else { return nil }
                granted = own
            }
            if scope.user != 0 {
                let access = SnapshotAccess(view, version, scope, base: base)
                granted.formIntersection(access.rights(name: object.name))
            }
            return SnapshotPermission(
                rights: granted, isUnchanged: view.isUnchanged(version, known: &known))
        }
    }

    /// What the live tree leaves of a key's rights on an object in a snapshot.
    package func presentRights(on inode: InodeID, with key: ClientKey, by session: SessionID)
        -> Rights
    {
        guard let (view, version) = snapshotObject(inode) else { return .all }
        let present = view.presentRights(on: version) {
            rights(on: $0, with: key, by: session) ?? []
        }
        // A deleted file keeps its last permissions.
        guard key.account != nil, let last = liveVersion(of: version.inode) else { return present }
        return present.intersection(key.rights(on: last))
    }

    /// The live inodes whose permissions or names can decide the access to an object in a snapshot.
    package func guards(of object: InodeID) -> [InodeID] {
        guard let (view, old) = snapshotObject(object) else { return [] }
        guard old.inode != view.root else { return [old.inode] }
        var found = [old.inode]
        for parent in old.parents { found += view.directories(from: parent).map(\.inode) }
        for parent in liveVersion(of: old.inode)?.parents ?? [] {
            found += ancestors(of: parent).prefix { $0 != view.root }
        }
        return found
    }

    /// A live directory and those above it.
    func ancestors(of directory: InodeID) -> some Sequence<InodeID> {
        let table: InodeTable = inodes
        return sequence(first: directory) { inner in
            inner == .root ? nil : table.find(inner).map { InodeID(rawValue: table[$0].place) }
        }
    }
}
