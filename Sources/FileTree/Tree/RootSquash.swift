// Changes by a key with which root is nobody (S12). A client that changes a directory by itself
// keeps to this as the masters do.
//
// Invariants:
//  1. It looks only at the inodes that a change touches: a part of the namespace has no others.
//  2. What comes out of it comes out the same a second time.

package import Base

extension FileTree {
    /// The change with nobody in the place of root. Errors: notPermitted and accessDenied, where
    /// only root could make it.
    package func withoutRoot(_ change: Change) throws(FileError) -> Change {
        if isPrivileged(change) { throw .notPermitted }
        guard isAllowedByModes(change) else { throw .accessDenied }
        func squash(_ id: UInt32) -> UInt32 { id == 0 ? ClientKey.nobody : id }
        switch change {
        case .create(var creation):
            (creation.user, creation.group) = (squash(creation.user), squash(creation.group))
            // No program runs with the rights of root's group, which a directory may give it.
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
        case .rename(let from, let name, let to, let newName, let flags, let holders, var left?):
            (left.user, left.group) = (squash(left.user), squash(left.group))
            return .rename(
                parent: from, name: name, newParent: to, newName: newName, flags: flags,
                holders: holders, whiteout: left)
        default: return change
        }
    }

    private func found(_ inode: InodeID) -> Attributes? { try? attributes(of: inode) }
    private func isOfRoot(_ inode: InodeID) -> Bool { found(inode)?.user == 0 }
    private func allows(_ wanted: Rights, _ inode: InodeID) -> Bool {
        found(inode)?.rightsWithoutRoot.contains(wanted) ?? true
    }

    /// Whether it takes a capability, or being the owner of what is root's.
    private func isPrivileged(_ change: Change) -> Bool {
        func isSticky(_ directory: InodeID, _ name: [UInt8]) -> Bool {
            guard let parent = found(directory), parent.user == 0, parent.mode & 0o1000 != 0 else {
                return false
            }
            return child(directory, name).map(isOfRoot) ?? false
        }
        switch change {
        case .create(let creation):
            // Anybody may make a whiteout.
            return creation.kind == .blockDevice
                || creation.kind == .characterDevice && creation.device != 0
        case .link(let inode, _, _): return !allows([.read, .write], inode)
        case .unlink(let parent, let name, _), .removeDirectory(let parent, let name):
            return isSticky(parent, name)
        case .rename(let parent, let name, let newParent, let newName, _, _, _):
            return isSticky(parent, name) || isSticky(newParent, newName)
        case .setAttributes(let inode, let changes):
            let flags = found(inode)?.flags.intersection(.settable)
            return changes.flags != nil && changes.flags != flags
                || !changes.isTouch && isOfRoot(inode)
        // Who writes to a program takes these away.
        case .removeExtendedAttribute(_, Array("security.capability".utf8)): return false
        case .setExtendedAttribute(let inode, let name, _, _),
            .removeExtendedAttribute(let inode, let name):
            if isAccessList(name) { return isOfRoot(inode) }
            return ["trusted.", "security."].contains { name.starts(with: $0.utf8) }
        // Others would wait for a directory in which this client can do nothing.
        case .lock(let wish, _): return wish.flavour == .names && !allows(.all, wish.inode)
        default: return false
        }
    }

    private func isAllowedByModes(_ change: Change) -> Bool {
        let names: Rights = [.write, .search]
        return switch change {
        case .create(let creation): allows(names, creation.parent)
        case .link(_, let parent, _), .unlink(let parent, _, _), .removeDirectory(let parent, _):
            allows(names, parent)
        case .rename(let parent, _, let newParent, _, _, _, _):
            allows(names, parent) && allows(names, newParent)
        case .lock(let wish, _) where wish.flavour == .posix || wish.flavour == .flock:
            allows(.read, wish.inode) || allows(.write, wish.inode)
        case .setAttributes(_, let changes) where !changes.isTouch: true
        case .unlock: true
        default: touched(by: change).allSatisfy { allows(.write, $0) }
        }
    }
}
