// Access control lists as in POSIX 1003.1e draft 17 and acl(5). The kernel enforces them. This file
// keeps them consistent with the mode, and applies default ACLs to new files.
//
// Invariants:
//  1. The owner, mask (or group, without a mask) and other entries equal the bits of the mode.
//  2. An access ACL that is equivalent to the mode is not stored.

package import Base

/// An ACL in its xattr format: version 2, then entries of tag (2 bytes), rights (2) and id (4).
package struct AccessList: Hashable, Sendable {
    /// The xattr names of the access ACL and of a directory's default ACL.
    package static let access = Array("system.posix_acl_access".utf8)
    package static let standard = Array("system.posix_acl_default".utf8)

    package enum Tag: UInt16, Sendable {
        case owner = 0x01
        case user = 0x02
        case group = 0x04
        case namedGroup = 0x08
        case mask = 0x10
        case others = 0x20

        /// Entries are ordered: owner, users, group, groups, mask, others.
        var rank: UInt16 { rawValue }
        var isNamed: Bool { self == .user || self == .namedGroup }
    }
    package struct Entry: Hashable, Sendable {
        package let tag: Tag
        package fileprivate(set) var rights: UInt16
        package let id: UInt32
    }
    package private(set) var entries: [Entry]

    /// Returns nil if the ACL is malformed, is out of order, or lacks a required entry.
    package init?(_ bytes: [UInt8]) {
        guard bytes.count >= 4, (bytes.count - 4) % 8 == 0 else { return nil }
        var reader = ByteReader(bytes[...])
        guard let version = try? reader.read(UInt32.self), version == 2 else { return nil }
        entries = []
        while reader.remaining > 0 {
            guard let code = try? reader.read(UInt16.self), let tag = Tag(rawValue: code),
                let rights = try? reader.read(UInt16.self), rights <= 7,
                let id = try? reader.read(UInt32.self)
            else { return nil }
            if let last = entries.last?.tag {
                guard last.rank < tag.rank || last == tag && tag.isNamed else { return nil }
            }
            entries.append(Entry(tag: tag, rights: rights, id: id))
        }
        let tags = Set(entries.map(\.tag))
        guard tags.isSuperset(of: [.owner, .group, .others]),
            tags.contains(.mask) || tags.isDisjoint(with: [.user, .namedGroup])
        else { return nil }
    }

    /// The rights of a mode, and one more user who may read.
    package init(mode: UInt16, reader: UInt32) {
        let group = mode >> 3 & 7
        entries = [
            Entry(tag: .owner, rights: mode >> 6 & 7, id: .max),
            Entry(tag: .user, rights: 4, id: reader), Entry(tag: .group, rights: group, id: .max),
            Entry(tag: .mask, rights: group | 4, id: .max),
            Entry(tag: .others, rights: mode & 7, id: .max),
        ]
    }

    package var bytes: [UInt8] {
        var writer = ByteWriter(capacity: 4 + 8 * entries.count)
        writer.write(2 as UInt32)
        for entry in entries {
            writer.write(entry.tag.rawValue)
            writer.write(entry.rights)
            writer.write(entry.id)
        }
        return writer.bytes
    }

    /// Whether the ACL is equivalent to a mode.
    var isPlain: Bool { entries.count == 3 }

    /// The entries that correspond to the mode, with their bit positions in it.
    private var shared: [(index: Int, shift: UInt16)] {
        let middle = entries.contains { $0.tag == .mask } ? Tag.mask : .group
        return entries.indices.compactMap { index in
            switch entries[index].tag {
            case .owner: (index, 6)
            case middle: (index, 3)
            case .others: (index, 0)
            default: nil
            }
        }
    }

    /// The nine permission bits of the mode. Setting them has the effect of `chmod`.
    package var rights: UInt16 {
        get { shared.reduce(0) { $0 | entries[$1.index].rights << $1.shift } }
        set { for (index, shift) in shared { entries[index].rights = newValue >> shift & 7 } }
    }
}

extension Attributes {
    /// Whether this directory's sticky bit keeps an unprivileged user from removing the entries of
    /// other users.
    package func isSticky(for caller: UInt32) -> Bool { mode & 0o1000 != 0 && user != caller }

    /// The access check of acl(5) for an unprivileged user. `entries` are those of the access ACL.
    package func allows(
        _ wanted: Rights, to caller: UInt32, _ entries: [AccessList.Entry]?,
        isMember: (UInt32) -> Bool
    ) -> Bool {
        if user == caller { return Rights(mode: mode >> 6).contains(wanted) }
        // With an ACL, the group bits are its mask. Linux ignores the ACL if they are 0.
        let groupRights = Rights(mode: mode >> 3)
        var groups = [(id: group, rights: groupRights)]
        if !groupRights.isEmpty, let entries {
            if let own = entries.first(where: { $0.tag == .user && $0.id == caller }) {
                return Rights(mode: own.rights).intersection(groupRights).contains(wanted)
            }
            groups = entries.filter { $0.tag == .group || $0.tag == .namedGroup }.map { entry in
                let id = entry.tag == .group ? group : entry.id
                return (id, Rights(mode: entry.rights).intersection(groupRights))
            }
        }
        let matching = groups.filter { isMember($0.id) }
        if matching.isEmpty { return Rights(mode: mode).contains(wanted) }
        return matching.contains { $0.rights.contains(wanted) }
    }
}

extension FileTree {
    private func list(_ name: [UInt8], of inode: InodeID) -> AccessList? {
        guard let slot = inodes.find(inode), inodes[slot].flags.contains(.accessList),
            let item = xattrs[inode].first(where: { $0.name == name })
        else { return nil }
        return AccessList(item.value)
    }

    /// The mode of a new inode, and the ACLs that it inherits from its directory.
    func inherit(
        _ creation: Creation, _ mode: UInt16
    ) -> (mode: UInt16, lists: [ExtendedAttribute]) {
        guard creation.kind != .symlink else { return (mode, []) }
        guard var own = list(AccessList.standard, of: creation.parent) else {
            return (mode & ~creation.umask, [])
        }
        var lists: [ExtendedAttribute] = []
        let standard = own.bytes
        own.rights &= mode
        if !own.isPlain {
            lists.append(ExtendedAttribute(name: AccessList.access, value: own.bytes))
        }
        if creation.kind == .directory {
            lists.append(ExtendedAttribute(name: AccessList.standard, value: standard))
        }
        return (mode & ~0o777 | own.rights, lists)
    }

    /// Updates the access ACL after a change of the mode.
    mutating func followMode(_ slot: Int) {
        let inode = inodes.id(slot)
        guard var own = list(AccessList.access, of: inode) else { return }
        own.rights = inodes[slot].mode
        let updated = ExtendedAttribute(name: AccessList.access, value: own.bytes)
        xattrs.replace(xattrs[inode].map { $0.name == updated.name ? updated : $0 }, of: inode)
        recount(inode)
    }

    /// Validates a new ACL. Returns the value to store, if any, and the resulting mode.
    func accept(
        _ name: [UInt8], _ value: [UInt8], of slot: Int
    ) throws(FileError) -> (value: [UInt8]?, mode: UInt16) {
        let mode = inodes[slot].mode
        guard let kind = inodes[slot].kind, kind != .symlink else { throw .notSupported }
        guard let list = AccessList(value) else { throw .invalid }
        guard name == AccessList.access else {
            guard kind == .directory else { throw .accessDenied }
            return (list.bytes, mode)
        }
        return (list.isPlain ? nil : list.bytes, mode & ~0o777 | list.rights)
    }
}
