// Root squash: changes made with a key that maps root to nobody (S12). A client applies the same
// rules in its delegated directories.
//
// Invariants:
//  1. The rules read only the inodes that a change touches, because a partial tree has no others.
//  2. Squashing is idempotent.

package import Base

extension FileTree {
    /// The change with root replaced by nobody. Throws notPermitted or accessDenied if the change
    /// requires root.
    package func withoutRoot(_ change: Change) throws(FileError) -> Change {
        if isPrivileged(change) { throw .notPermitted }
        guard isAllowedByModes(change) else { throw .accessDenied }
        func squash(_ id: UInt32) -> UInt32 { id == 0 ? ClientKey.nobody : id }
        switch change {
        case .create(var creation):
            (creation.user, creation.group) = (squash(creation.user), squash(creation.group))
            // A set-gid directory could otherwise yield a set-gid program of root's group.
            if let parent = found(creation.parent), parent.group == 0, parent.mode & 0o2000 != 0 {
                creation.mode &= ~0o2000
            }
            return .create(creation)
        case .setAttributes(let inode, var changes):
            (changes.user, changes.group) = (changes.user.map(squash), changes.group.map(squash))
            if changes.group == nil, let old = found(inode), old.group == 0, old.kind == .file {
                changes.mode = changes.mode.map { $0 & ~0o2000 }
            }
            return .setAttributes(inode, changes)
        case .rename(let from, let name, let to, let newName, let flags, let holders, var left?, _):
            (left.user, left.group) = (squash(left.user), squash(left.group))
            return .rename(
                parent: from, name: name, newParent: to, newName: newName, flags: flags,
                holders: holders, whiteout: left, by: change.remover)
        case .publish(var request):
            request.publication.user = squash(request.publication.user)
            request.publication.group = squash(request.publication.group)
            return .publish(request)
        case .volume(.claim(.clone(let place, let need, _)?)):
            return .volume(.claim(.clone(place, need: need, isSquashed: true)))
        default: return change
        }
    }

    private func found(_ inode: InodeID) -> Attributes? { try? attributes(of: inode) }
    private func isOfRoot(_ inode: InodeID) -> Bool { found(inode)?.user == 0 }
    private func allows(_ wanted: Rights, _ inode: InodeID) -> Bool {
        found(inode)?.rightsWithoutRoot.contains(wanted) ?? true
    }

    /// Whether the change requires a capability, or ownership of an inode that root owns.
    private func isPrivileged(_ change: Change) -> Bool {
        func isSticky(_ directory: InodeID, _ name: [UInt8]) -> Bool {
            guard let parent = found(directory), parent.user == 0, parent.mode & 0o1000 != 0 else {
                return false
            }
            return child(directory, name).map(isOfRoot) ?? false
        }
        // Removing a file without a trace requires the right to truncate it (V35).
        func discardsProtected(_ place: NamePlace?) -> Bool {
            guard let place, let old = child(place.parent, place.name).flatMap(found) else {
                return false
            }
            return old.kind != .directory && !old.rightsWithoutRoot.contains(.write)
        }
        switch change {
        case .publish(let request) where request.marksDirectory:
            return named(by: change).contains { !allows(.write, $0) }
        case .publish(let request):
            let new = request.publication
            return change.places.contains { isSticky($0.parent, $0.name) }
                || request.file.map { isOfRoot($0.inode) } == true || discardsProtected(new.staged)
                || !new.keepsReplaced && discardsProtected(new.place)
        case .remove(let removal):
            return isSticky(removal.place.parent, removal.place.name)
                || !removal.keepsDeleted && discardsProtected(removal.place)
        case .create(let creation):
            // Creating a whiteout needs no privilege.
            return creation.kind == .blockDevice
                || creation.kind == .characterDevice && creation.device != 0
        case .link(let inode, _, _): return !allows([.read, .write], inode)
        case .unlink(let parent, let name, _, _), .removeDirectory(let parent, let name, _):
            return isSticky(parent, name)
        case .rename(let parent, let name, let newParent, let newName, _, _, _, _):
            return isSticky(parent, name) || isSticky(newParent, newName)
        case .setAttributes(let inode, let changes):
            let flags = found(inode)?.flags.intersection(.settable)
            return changes.flags != nil && changes.flags != flags
                || !changes.isTouch && isOfRoot(inode)
        // Any write to a program removes its file capabilities.
        case .removeExtendedAttribute(_, ExtendedAttribute.capability): return false
        case .setExtendedAttribute(let inode, let name, _, _),
            .removeExtendedAttribute(let inode, let name):
            if isAccessList(name) { return isOfRoot(inode) }
            return ["trusted.", "security."].contains { name.starts(with: $0.utf8) }
        case .volume(.clone(let items)):
            return items.contains { item in
                isPrivileged(copying: item.source)
                    || item.action != .create && isOfRoot(item.target)
            }
        // Other clients would wait for a delegation that this client cannot use.
        case .lock(let request, _): return request.flavour == .names && !allows(.all, request.inode)
        default: return false
        }
    }

    private func isPrivileged(copying source: InodeID) -> Bool {
        guard let old = found(source) else { return false }
        let names = (try? extendedAttributes(source)) ?? []
        return old.needsRootToCopy(names)
    }

    private func isAllowedByModes(_ change: Change) -> Bool {
        let names: Rights = [.write, .search]
        return switch change {
        case .create(let creation): allows(names, creation.parent)
        case .link(_, let parent, _), .unlink(let parent, _, _, _),
            .removeDirectory(let parent, _, _):
            allows(names, parent)
        case .rename(let parent, _, let newParent, _, _, _, _, _):
            allows(names, parent) && allows(names, newParent)
        case .publish, .remove: change.places.allSatisfy { allows(names, $0.parent) }
        case .volume(.cloneContent(let source, let target)):
            allows(.read, source.inode) && allows(.write, target)
        case .lock(let request, _) where request.flavour.isOfApplications:
            allows(.read, request.inode) || allows(.write, request.inode)
        case .setAttributes(_, let changes) where !changes.isTouch: true
        case .unlock: true
        // `DeletedAccess` has checked the file. A link does not write to it.
        case .volume(.restoreDeleted(let undeletion)): allows(names, undeletion.place.parent)
        default: touched(by: change).allSatisfy { allows(.write, $0) }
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
