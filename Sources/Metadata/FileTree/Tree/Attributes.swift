// Attributes and extended attributes.

package import Base

extension FileTree {
    func attributes(_ slot: Int) -> Attributes { inodes[slot].attributes(of: inodes.id(slot)) }

    mutating func setAttributes(
        _ inode: InodeID, _ changes: AttributeChanges
    ) throws(FileError) -> Outcome {
        let slot = try slot(inode)
        if changes.mode != nil, inodes[slot].kind == .symlink { throw .notSupported }
        guard changes != AttributeChanges() else { return .entry(attributes(slot)) }
        var record = inodes[slot]
        if changes.user != nil || changes.group != nil {
            record.user = changes.user ?? record.user
            record.group = changes.group ?? record.group
            // A new owner must not inherit set-uid. Set-gid without group execute grants no
            // privilege, and Linux keeps it.
            if record.kind == .file { record.mode &= record.mode & 0o010 == 0 ? ~0o4000 : ~0o6000 }
        }
        if let mode = changes.mode { record.mode = mode }
        if let flags = changes.flags {
            record.flags = record.flags.subtracting(.settable).union(flags)
        }
        if let accessed = changes.accessed { record.accessed = resolve(accessed) }
        if let modified = changes.modified { record.modified = resolve(modified) }
        self[slot] = record
        if changes.mode != nil, record.flags.contains(.accessList) {
            followMode(slot)
            outdateChanges(of: slot)
        }
        noteChange(slot)
        return .entry(attributes(slot))
    }

    private func resolve(_ change: AttributeChanges.Time) -> Timestamp {
        switch change {
        case .now: context.time
        case .at(let time): time
        }
    }

    /// Updates access times. This leaves ctime unchanged and recalls no delegation.
    package mutating func note(_ accesses: [Access]) {
        for access in accesses {
            guard let slot = inodes.find(access.inode), access.time > inodes[slot].accessed,
                access.counts(after: inodes[slot].changed)
            else { continue }
            self[slot].accessed = access.time
        }
    }

    mutating func setExtendedAttribute(
        _ inode: InodeID, _ name: [UInt8], _ value: [UInt8], _ flags: ExtendedFlags
    ) throws(FileError) -> Outcome {
        let slot = try slot(inode)
        var kept: [UInt8]? = value
        var mode = inodes[slot].mode
        if isAccessList(name) { (kept, mode) = try accept(name, value, of: slot) }
        let isPermission = ExtendedAttribute.holdsPermissions(name)
        let old = isPermission ? xattrs[inode].first { $0.name == name }?.value : kept
        try xattrs.set(name, to: kept, of: inode, flags)
        if old != kept, mode == inodes[slot].mode { record(.permissions, slot) }
        self[slot].mode = mode
        noteExtendedChange(inode, slot)
        return .done
    }

    mutating func removeExtendedAttribute(
        _ inode: InodeID, _ name: [UInt8]
    ) throws(FileError) -> Outcome {
        let slot = try slot(inode)
        guard xattrs.remove(name, of: inode) else {
            // On Linux, removing an ACL that does not exist succeeds.
            if isAccessList(name) { return .done }
            throw .noAttribute
        }
        if ExtendedAttribute.holdsPermissions(name) { record(.permissions, slot) }
        noteExtendedChange(inode, slot)
        return .done
    }

    func isAccessList(_ name: [UInt8]) -> Bool {
        name == AccessList.access || name == AccessList.standard
    }
    private mutating func noteExtendedChange(_ inode: InodeID, _ slot: Int) {
        recount(inode)
        if xattrs[inode].contains(where: { isAccessList($0.name) }) {
            self[slot].flags.insert(.accessList)
        } else {
            self[slot].flags.remove(.accessList)
        }
        noteChange(slot)
    }
}

extension Access {
    /// Whether the access may have followed the last change of the inode. That includes an access
    /// shortly before a change that only reported earlier writes. An older access is ignored,
    /// because another client may have set the time since.
    package func counts(after changed: Timestamp) -> Bool {
        changed - time < Limits.sessionRenewal * 2
    }
}

// The immutable and append-only flags of chattr, which apply to all users.
extension FileTree {
    /// Whether the flags of an affected inode forbid the change. Size updates are not checked,
    /// because clients refuse the writes themselves.
    func isForbidden(_ change: Change) -> Bool {
        guard inodes.hasFlagged else { return false }
        func has(_ flags: InodeFlags, _ inodes: InodeID...) -> Bool {
            inodes.contains { inode in
                self.inodes.find(inode).map { !self.inodes[$0].flags.isDisjoint(with: flags) }
                    ?? false
            }
        }
        let flagged = InodeFlags.settable
        switch change {
        case .create(let creation): return has(.immutable, creation.parent)
        case .volume(let change):
            return change.undeletion.map { has(.immutable, $0.place.parent) } ?? false
        case .link(let inode, let parent, _): return has(flagged, inode) || has(.immutable, parent)
        case .unlink(let parent, let name, _, _), .removeDirectory(let parent, let name, _):
            return child(parent, name).map { has(flagged, parent, $0) } ?? false
        case .rename(let parent, let name, let newParent, let newName, _, _, _, _):
            guard let moved = child(parent, name) else { return false }
            return has(flagged, parent, moved) || has(.immutable, newParent)
                || child(newParent, newName).map { has(flagged, newParent, $0) } ?? false
        case .publish, .remove:
            return touched(by: change).contains { has(.immutable, $0) }
                || change.places.contains { place in
                    child(place.parent, place.name).map { has(flagged, place.parent, $0) } ?? false
                }
        case .setAttributes(let inode, let changes):
            guard changes.flags == nil else { return false }
            return has(changes.isTouch ? .immutable : flagged, inode)
        case .truncate(_, Change.currentSize): return false
        case .truncate(let inode, _), .setExtendedAttribute(let inode, _, _, _),
            .removeExtendedAttribute(let inode, _):
            return has(flagged, inode)
        default: return false
        }
    }
}
