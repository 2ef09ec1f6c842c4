// The changes that a key may make if it squashes root (S12), or acts as one user (S18). The first
// kind of key can act as any user but root. A client applies the same rules in its delegated
// directories.
//
// Invariants:
//  1. The rules read only the inodes that a change touches, because a partial tree has no others.
//  2. Squashing is idempotent.

package import Base

extension ClientKey {
    /// The owner of a new inode. A client's primary group may be unknown to the key.
    fileprivate func owner(_ user: UInt32, _ group: UInt32) throws(FileError) -> (UInt32, UInt32) {
        guard user == 0 || isUser(user) else { throw .accessDenied }
        let root = account ?? .nobody
        return (user == 0 ? root.user : user, isMember(of: group) ? group : root.group)
    }
}

extension FileTree {
    /// The change with root replaced by the key's user or by nobody. Throws notPermitted or
    /// accessDenied if the change requires another user.
    package func squashed(_ change: Change, by key: ClientKey) throws(FileError) -> Change {
        if isPrivileged(change, key) || key.account != nil && exceedsAccount(change, key) {
            throw .notPermitted
        }
        guard isAllowedByModes(change, key) else { throw .accessDenied }
        switch change {
        case .create(var creation):
            (creation.user, creation.group) = try key.owner(creation.user, creation.group)
            // A set-gid directory could otherwise yield a set-gid program of a foreign group.
            if let parent = found(creation.parent), parent.mode & 0o2000 != 0,
                !key.isMember(of: parent.group)
            {
                creation.mode &= ~0o2000
            }
            return .create(creation)
        case .setAttributes(let inode, let changes):
            return .setAttributes(inode, try squashed(changes, of: found(inode), by: key))
        case .rename(let from, let name, let to, let newName, let flags, let holders, var left?, _):
            (left.user, left.group) = try key.owner(left.user, left.group)
            return .rename(
                parent: from, name: name, newParent: to, newName: newName, flags: flags,
                holders: holders, whiteout: left, by: change.remover)
        case .publish(var request):
            let new = request.publication
            (request.publication.user, request.publication.group) = try key.owner(
                new.user, new.group)
            return .publish(request)
        case .volume(.claim(.clone(let place, let need, _)?)):
            return .volume(.claim(.clone(place, need: need, isSquashed: true)))
        default: return change
        }
    }

    private func squashed(_ changes: AttributeChanges, of old: Attributes?, by key: ClientKey)
        throws(FileError) -> AttributeChanges
    {
        var changes = changes
        let root = key.account ?? .nobody
        // An owner may name the group that the file has already.
        let keepsGroup = key.account != nil && changes.group == old?.group
        if changes.user == 0 { changes.user = root.user }
        if changes.group == 0, !keepsGroup { changes.group = root.group }
        guard changes.user.map(key.isUser) != false,
            keepsGroup || changes.group.map(key.isMember) != false
        else { throw .notPermitted }
        if let old, !key.isMember(of: changes.group ?? old.group),
            old.kind == .file || key.account != nil
        {
            changes.mode = changes.mode.map { $0 & ~0o2000 }
        }
        return changes
    }

    private func found(_ inode: InodeID) -> Attributes? { try? attributes(of: inode) }

    private func isForeign(_ inode: InodeID, _ key: ClientKey) -> Bool {
        found(inode).map { !key.isUser($0.user) } ?? false
    }

    private func allows(_ wanted: Rights, _ inode: InodeID, _ key: ClientKey) -> Bool {
        found(inode).map { userRights(of: key, on: $0).contains(wanted) } ?? true
    }

    /// One entry of an ACL must grant both rights that a change of names needs.
    private func allowsNames(in inode: InodeID, _ key: ClientKey) -> Bool {
        let names: Rights = [.write, .search]
        guard let account = key.account, let directory = found(inode),
            directory.user != account.user
        else { return allows(names, inode, key) }
        let entries = directory.flags.contains(.accessList) ? accessEntries(of: inode) : nil
        return directory.allows(names, to: account.user, entries, isMember: key.isMember)
    }

    /// Whether the change requires a capability, or ownership of a foreign inode.
    private func isPrivileged(_ change: Change, _ key: ClientKey) -> Bool {
        func isForeign(_ inode: InodeID) -> Bool { self.isForeign(inode, key) }
        func isSticky(_ directory: InodeID, _ name: [UInt8]) -> Bool {
            guard let parent = found(directory), !key.isUser(parent.user), parent.mode & 0o1000 != 0
            else { return false }
            return child(directory, name).map(isForeign) ?? false
        }
        func discardsProtected(_ place: NamePlace?) -> Bool {
            place.flatMap { child($0.parent, $0.name) }.map { isProtected($0, from: key) } ?? false
        }
        switch change {
        case .publish(let request) where request.marksDirectory:
            return named(by: change).contains { !allows(.write, $0, key) }
        case .publish(let request):
            let new = request.publication
            return change.places.contains { isSticky($0.parent, $0.name) }
                || request.file.map { isForeign($0.inode) } == true || discardsProtected(new.staged)
                || !new.keepsReplaced && discardsProtected(new.place)
        case .remove(let removal):
            return isSticky(removal.place.parent, removal.place.name)
                || !removal.keepsDeleted && discardsProtected(removal.place)
        case .create(let creation):
            // Creating a whiteout needs no privilege.
            return creation.kind == .blockDevice
                || creation.kind == .characterDevice && creation.device != 0
        case .link(let inode, _, _): return !allows([.read, .write], inode, key)
        case .unlink(let parent, let name, _, _), .removeDirectory(let parent, let name, _):
            return isSticky(parent, name)
        case .rename(let parent, let name, let newParent, let newName, _, _, _, _):
            return isSticky(parent, name) || isSticky(newParent, newName)
        case .setAttributes(let inode, let changes):
            let flags = found(inode)?.flags.intersection(.settable)
            return changes.flags != nil && changes.flags != flags
                || isForeign(inode) && !accompaniesWrite(changes, of: inode, key)
        // Any write to a program removes its file capabilities.
        case .removeExtendedAttribute(_, ExtendedAttribute.capability): return false
        case .setExtendedAttribute(let inode, let name, _, _),
            .removeExtendedAttribute(let inode, let name):
            if isAccessList(name) { return isForeign(inode) }
            return ["trusted.", "security."].contains { name.starts(with: $0.utf8) }
        case .volume(.clone(let items)):
            return items.contains { item in
                isPrivileged(copying: item.source, key)
                    || item.action != .create && isForeign(item.target)
            }
        // Other clients would wait for a delegation that this client cannot use.
        case .lock(let request, _):
            return request.flavour == .names && !allows(.all, request.inode, key)
        default: return false
        }
    }

    /// Removing a file without a trace requires the right to truncate it (V35).
    private func isProtected(_ inode: InodeID, from key: ClientKey) -> Bool {
        found(inode)?.kind != .directory && !allows(.write, inode, key)
    }

    /// Whether a removal would be such a one, because the session has claimed a clone (V20).
    package func discardsProtected(by change: Change, with key: ClientKey, by session: SessionID)
        -> Bool
    {
        volumes.claims.entries.contains(session)
            && named(by: change).contains { isProtected($0, from: key) }
    }

    /// Whether the right to write suffices: a write sets the times, and clears set-uid and set-gid.
    private func accompaniesWrite(_ changes: AttributeChanges, of inode: InodeID, _ key: ClientKey)
        -> Bool
    {
        var rest = changes
        if key.account != nil, let mode = changes.mode, let old = found(inode), old.kind == .file,
            mode != old.mode, mode | old.mode & 0o6000 == old.mode
        {
            rest.mode = nil
        }
        return rest.isTouch
    }

    private func isPrivileged(copying source: InodeID, _ key: ClientKey) -> Bool {
        guard let old = found(source) else { return false }
        let names = (try? extendedAttributes(source)) ?? []
        return old.needsRootToCopy(names) || !key.isUser(old.user) || !key.isMember(of: old.group)
    }

    /// The rules of Linux that a key without an account need not obey.
    private func exceedsAccount(_ change: Change, _ key: ClientKey) -> Bool {
        func takesUserAttributes(_ inode: InodeID) -> Bool {
            guard let old = found(inode) else { return true }
            return old.kind == .file
                || old.kind == .directory && (old.mode & 0o1000 == 0 || key.isUser(old.user))
        }
        switch change {
        case .link(let inode, _, _): return isForeign(inode, key) && found(inode)?.kind != .file
        case .publish(let request) where request.marksDirectory:
            return !named(by: change).allSatisfy(takesUserAttributes)
        // The ACL could make the file a set-gid program of a foreign group.
        case .setExtendedAttribute(let inode, AccessList.access, let value, _):
            guard let old = found(inode), old.kind == .file, old.mode & 0o2000 != 0 else {
                return false
            }
            return !key.isMember(of: old.group) && (AccessList(value)?.rights ?? 0) & 0o010 != 0
        case .removeExtendedAttribute(_, ExtendedAttribute.capability): return false
        case .setExtendedAttribute(let inode, let name, _, _),
            .removeExtendedAttribute(let inode, let name):
            return !isAccessList(name)
                && !(name.starts(with: "user.".utf8) && takesUserAttributes(inode))
        default: return false
        }
    }

    private func isAllowedByModes(_ change: Change, _ key: ClientKey) -> Bool {
        func allows(_ wanted: Rights, _ inode: InodeID) -> Bool { self.allows(wanted, inode, key) }
        switch change {
        case .create(let creation): return allowsNames(in: creation.parent, key)
        case .link(_, let parent, _), .unlink(let parent, _, _, _),
            .removeDirectory(let parent, _, _):
            return allowsNames(in: parent, key)
        case .rename(let parent, let name, let newParent, _, let flags, _, _, _):
            guard allowsNames(in: parent, key), allowsNames(in: newParent, key) else {
                return false
            }
            guard key.account != nil, parent != newParent else { return true }
            // A directory with another parent gets another entry "..".
            let moved = named(by: change).filter {
                flags.contains(.exchange) || $0 == child(parent, name)
            }
            return moved.allSatisfy { home(of: $0) != $0 || allows(.write, $0) }
        case .publish, .remove: return change.places.allSatisfy { allowsNames(in: $0.parent, key) }
        case .volume(.cloneContent(let source, let target)):
            return allows(.read, source.inode) && allows(.write, target)
        case .volume(.freezeSource(let request)), .volume(.share(let request)):
            return allows(.read, request.source) && allows(.write, request.target)
        case .lock(let request, _) where request.flavour.isOfApplications:
            guard key.account != nil, request.flavour == .posix else {
                return allows(.read, request.inode) || allows(.write, request.inode)
            }
            return allows(request.isExclusive ? .write : .read, request.inode)
        case .setAttributes(let inode, let changes) where !changes.isTouch:
            return !isForeign(inode, key) || allows(.write, inode)
        case .removeExtendedAttribute(let inode, ExtendedAttribute.capability):
            guard let old = found(inode) else { return true }
            return key.userRights(on: old) { accessEntries(of: inode) }.contains(.write)
        case .unlock: return true
        // `TreeAccess` has checked the file. A link does not write to it.
        case .volume(.restoreDeleted(let undeletion)):
            return allowsNames(in: undeletion.place.parent, key)
        default: return touched(by: change).allSatisfy { allows(.write, $0) }
        }
    }
}

extension Attributes {
    /// A clone or a restored file keeps its owner, its mode and its extended attributes.
    func needsRootToCopy(_ extendedNames: [[UInt8]]) -> Bool {
        user == 0 || group == 0 || device != 0 || !flags.isDisjoint(with: .settable)
            || extendedNames.contains {
                $0.starts(with: "trusted.".utf8) || $0.starts(with: "security.".utf8)
            }
    }
}
