// What the mode and the ACL of one inode leave to a client key (S12, S18).

package import Base

extension ClientKey {
    /// Whether the key can act as this user.
    func isUser(_ id: UInt32) -> Bool { account.map { $0.user == id } ?? (id != 0) }
    func isMember(of id: UInt32) -> Bool { account?.groups.contains(id) ?? (id != 0) }

    /// The key's rights on an inode below its root. `entries` returns those of the access ACL.
    package func rights<Failure>(
        on inode: Attributes, entries: () throws(Failure) -> [AccessList.Entry]?
    ) throws(Failure) -> Rights {
        let rights = try userRights(on: inode, entries: entries)
        return isReadOnly ? rights.subtracting(.write) : rights
    }

    func rights(on version: InodeVersion) -> Rights {
        rights(on: version.record.attributes(of: version.inode)) { version.accessEntries }
    }

    /// The same, also for a read-only key. An owner has all rights, because an owner can change the
    /// mode, and a program writes to the read-only file that it has just created.
    func userRights<Failure>(
        on inode: Attributes, entries: () throws(Failure) -> [AccessList.Entry]?
    ) throws(Failure) -> Rights {
        guard let account else { return squashesRoot ? inode.rightsWithoutRoot : .all }
        var rights = Rights.all
        if inode.user != account.user {
            rights = Rights(mode: inode.mode >> (isMember(of: inode.group) ? 3 : 0))
            if inode.flags.contains(.accessList), let list = try entries() {
                let granted = [Rights.read, .write, .search].filter {
                    inode.allows($0, to: account.user, list, isMember: isMember)
                }
                rights = Rights(granted)
            }
        }
        guard inode.kind == .file else { return rights }
        // A modified client would not clear these bits when it writes.
        let runsAsOther =
            inode.mode & 0o4000 != 0 && !isUser(inode.user)
            || inode.mode & 0o2010 == 0o2010 && !isMember(of: inode.group)
        return runsAsOther || inode.flags.contains(.immutable) ? rights.subtracting(.write) : rights
    }
}

extension FileTree {
    /// The rights of a key on a live or a historical inode, whatever the path to it.
    package func rights(of key: ClientKey, on inode: Attributes) -> Rights {
        let rights = userRights(of: key, on: inode)
        return key.isReadOnly ? rights.subtracting(.write) : rights
    }

    func userRights(of key: ClientKey, on inode: Attributes) -> Rights {
        let rights = key.userRights(on: inode) { accessEntries(of: inode.inode) }
        // A modified client would not remove file capabilities when it writes.
        return key.account != nil && isCapable(inode.inode) ? rights.subtracting(.write) : rights
    }

    private func isCapable(_ file: InodeID) -> Bool {
        xattrs[file].contains { $0.name == ExtendedAttribute.capability }
    }

    /// Whether the inode is a live regular file that is mutable and confers no privilege.
    package func isPlainFile(_ inode: InodeID) -> Bool {
        guard !inode.isHistorical, let file = try? attributes(of: inode) else { return false }
        return file.kind == .file && file.mode & 0o6000 == 0 && !file.flags.contains(.immutable)
            && !isCapable(inode)
    }

    func accessEntries(of inode: InodeID) -> [AccessList.Entry]? {
        (try? extendedAttribute(inode, AccessList.access)).flatMap(AccessList.init)?.entries
    }

    /// Whether the value of an extended attribute is withheld from a key.
    package func hides(_ name: [UInt8], of inode: Attributes?, from key: ClientKey) -> Bool {
        guard key.squashesRoot else { return false }
        if name.starts(with: "trusted.".utf8) { return true }
        guard let inode, name.starts(with: "user.".utf8) else { return false }
        let present = presentRights(on: inode.inode, with: key, by: .none)
        return !rights(of: key, on: inode).intersection(present).contains(.read)
    }
}
