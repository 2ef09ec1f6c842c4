// Access control lists as POSIX 1003.1e draft 17 and acl(5) have them. The kernel checks them; what
// they say of the mode, of new files, and the other way round is decided here, with the names.
//
// Invariants:
//  1. The owner's, the mask's (without one the group's) and the others' rights are those of the
//     mode: each change of the one changes the other.
//  2. A list that says no more than the mode is not kept.

import Base

/// One list, as an extended attribute has it: version 2, then entries of tag 2, rights 2, id 4.
struct AccessList: Hashable, Sendable {
    /// That of an inode, and that which what is made in a directory gets.
    static let access = Array("system.posix_acl_access".utf8)
    static let standard = Array("system.posix_acl_default".utf8)

    private enum Tag: UInt16 {
        case owner = 0x01
        case user = 0x02
        case group = 0x04
        case namedGroup = 0x08
        case mask = 0x10
        case others = 0x20

        /// Of a list in order: owner, users, group, groups, mask, others.
        var rank: UInt16 { rawValue }
        var isNamed: Bool { self == .user || self == .namedGroup }
    }
    private struct Entry: Hashable {
        var tag: Tag
        var rights: UInt16
        var id: UInt32
    }
    private var entries: [Entry]

    /// nil: malformed, out of order, or without what each list must have.
    init?(_ bytes: [UInt8]) {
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

    var bytes: [UInt8] {
        var writer = ByteWriter()
        writer.write(2 as UInt32)
        for entry in entries {
            writer.write(entry.tag.rawValue)
            writer.write(entry.rights)
            writer.write(entry.id)
        }
        return writer.bytes
    }

    /// Whether the mode says as much.
    var isPlain: Bool { entries.count == 3 }

    /// The entries that are those of a mode, with where its bits are.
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

    /// The nine bits of a mode that it stands for; or, setting them, what `chmod` does to it.
    var rights: UInt16 {
        get { shared.reduce(0) { $0 | entries[$1.index].rights << $1.shift } }
        set { for (index, shift) in shared { entries[index].rights = newValue >> shift & 7 } }
    }
}

extension FileTree {
    private func list(_ name: [UInt8], of inode: InodeID) -> AccessList? {
        guard let slot = inodes.find(inode), inodes[slot].flags.contains(.accessList),
            let list = attributeLists[inode]
        else { return nil }
        let (index, isThere) = list.position(name)
        return isThere ? AccessList(list.items[index].value) : nil
    }

    /// The mode of what is made in a directory, and the lists that it gets from there.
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

    /// The mode of an inode was changed.
    mutating func followMode(_ slot: Int) {
        let inode = inodes.id(slot)
        guard var own = list(AccessList.access, of: inode), var all = attributeLists[inode] else {
            return
        }
        own.rights = inodes[slot].mode
        all.items[all.position(AccessList.access).index].value = own.bytes
        attributeLists.insert(all)
    }

    /// What is kept of a list that is set, and the mode that it makes; nil: nothing is kept.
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
