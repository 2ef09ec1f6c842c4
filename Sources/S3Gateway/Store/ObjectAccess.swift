// Who may read an object: the modes and POSIX ACLs as listings and the ACLs of S3 show them.

import Base
import Client
import ClientData
import FileTree
import MartletKit
import S3Protocol

extension Credentials {
    /// chown(2) reserves this number, so only the rights of "others" apply.
    static let anonymous = Credentials(user: .max, group: .max)
}

extension ObjectStore {
    var isAnonymous: Bool { caller.credentials == .anonymous }

    /// The files that the caller may not read, and the directories that the caller may not list.
    func closed(among names: [[UInt8]], _ found: [Description?], in directory: InodeID) throws
        -> Set<[UInt8]>
    {
        let credentials = caller.credentials
        var (closed, withLists) = (Set<[UInt8]>(), [(name: [UInt8], inode: Attributes)]())
        func judge(_ name: [UInt8], _ entry: Attributes, _ list: [UInt8]?) {
            let wanted: Rights = entry.kind == .directory ? [.read, .search] : .read
            let entries = list.flatMap(AccessList.init)?.entries
            if !credentials.have(wanted, on: entry, entries) { closed.insert(name) }
        }
        for case (let name, let entry?) in zip(names, found.map { $0?.attributes }) {
            if entry.flags.contains(.accessList), !caller.owns(entry), !isAnonymous {
                withLists.append((name, entry))
            } else {
                judge(name, entry, nil)
            }
        }
        let lists = try describe(withLists.map(\.name), in: directory, attribute: AccessList.access)
        for ((name, old), entry) in zip(withLists, lists) {
            if let entry, entry.attributes.inode == old.inode {
                judge(name, entry.attributes, entry.value)
            } else {
                // The entry has been replaced meanwhile, so its ACL is unknown.
                closed.insert(name)
            }
        }
        return closed
    }

    /// The object's owner, and everybody else whom its path and its own permissions admit.
    func grants(of address: ObjectAddress) throws -> AccessGrants {
        let location = try locate(try existingPath(address))
        guard let object = location.object?.attributes else { throw S3Error.noSuchKey }
        try caller.require(.read, on: object)
        let trail = try location.trail.map {
            (inode: $0.attributes, entries: try fileSystem.accessList(of: $0.attributes))
        }
        func admits(user: UInt32 = .max, group: UInt32 = .max) -> Bool {
            trail.allSatisfy { inode, entries in
                Credentials(user: user, group: group)
                    .have(inode.inode == object.inode ? .read : .search, on: inode, entries)
            }
        }
        if admits() {
            let isPublic = try policy(of: address.bucket)?.opens(address.key) == true
            let readers: Set<AccessGrants.Reader> =
                isPublic ? [.otherKeys, .anonymous] : [.otherKeys]
            return AccessGrants(owner: object.user, readers: readers)
        }
        var readers: Set<AccessGrants.Reader> = []
        for (inode, entries) in trail {
            func named(_ tag: AccessList.Tag) -> [UInt32] {
                (entries ?? []).filter { $0.tag == tag }.map(\.id)
            }
            for id in [inode.user] + named(.user) where id != object.user && id != 0 {
                if admits(user: id) { readers.insert(.user(id)) }
            }
            for id in [inode.group] + named(.namedGroup) where admits(group: id) {
                readers.insert(.group(id))
            }
        }
        return AccessGrants(owner: object.user, readers: readers)
    }

    /// Closes an object to all but its owner. With an ACL, the group's bits are its mask.
    func makePrivate(_ address: ObjectAddress) throws {
        try retrying {
            let object = try info(of: address).attributes
            guard object.mode & 0o077 != 0 else { return }
            guard caller.owns(object) else {
                throw S3Error(.accessDenied, "Only the owner of an object can change its ACL.")
            }
            var changes = AttributeChanges()
            changes.mode = object.mode & ~0o077
            _ = try fileSystem.setAttributes(object.inode, changes, size: nil)
        }
    }

    /// Gives a new file the owner, the mode and the ACL of the one that it will replace.
    func copyAccess(of old: Attributes, to file: StoredFile) throws {
        let inode = file.handle.inode
        if old.flags.contains(.accessList),
            let list = try attribute(AccessList.access, of: old.inode)
        {
            try fileSystem.setExtendedAttribute(inode, AccessList.access, list, flags: [])
        } else if file.attributes.flags.contains(.accessList) {
            try fileSystem.removeExtendedAttribute(inode, AccessList.access)
        }
        var changes = AttributeChanges()
        changes.mode = old.mode & 0o777
        // The masters would map root to nobody.
        let maySetRoot = caller.credentials.user == 0
        if old.user != 0 || maySetRoot { changes.user = old.user }
        if old.group != 0 || maySetRoot || caller.credentials.group == 0 {
            changes.group = old.group
        } else {
            // Another group must not get the rights of root's group.
            changes.mode = old.mode & (0o707 | old.mode << 3 & 0o070) & 0o777
        }
        _ = try fileSystem.setAttributes(inode, changes, size: nil)
    }
}
