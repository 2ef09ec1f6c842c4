// What a copy keeps of its source besides the content.
//
// Invariant: a copy gives no right to a user whom its source denies that right, except to the
// copy's owner.

import Base
import FileTree

struct Owner: Equatable, Sendable {
    var user: UInt32
    var group: UInt32
}

struct Properties: Sendable {
    var attributes: Attributes
    /// The ACLs and other extended attributes, by name.
    var extended: [[UInt8]: [UInt8]] = [:]
    /// False if the copy keeps its own times.
    var hasTimes = true

    /// Whether a caller copies an extended attribute. An SELinux label belongs to its host, and
    /// Martlet's own attributes describe an object in its cell.
    static func isCopied(_ name: [UInt8], by credentials: Credentials) -> Bool {
        if name == AccessList.access || name == AccessList.standard { return true }
        let parts = name.split(separator: UInt8(ascii: ".")).map { Array($0).text }
        guard parts.count > 1, parts[1] != "martlet", parts != ["security", "selinux"] else {
            return false
        }
        return parts[0] == "user"
            || credentials.isPrivileged && ["trusted", "security"].contains(parts[0])
    }

    /// The owner and the group that a caller can give to a copy that belongs to `current`.
    func owner(for credentials: Credentials, instead current: Owner) -> Owner {
        let isMember = credentials.isPrivileged || credentials.isMember(of: attributes.group)
        return Owner(
            user: credentials.isPrivileged ? attributes.user : current.user,
            group: isMember ? attributes.group : current.group)
    }

    /// The properties of a copy that belongs to `owner`.
    func narrowed(to owner: Owner) -> Properties {
        var copy = self
        (copy.attributes.user, copy.attributes.group) = (owner.user, owner.group)
        if owner != attributes.owner, attributes.kind != .directory {
            copy.attributes.mode &= ~0o6000
        }
        guard owner.group != attributes.group else { return copy }
        copy.attributes.mode &= ~0o2000
        let common = (attributes.mode >> 3) & attributes.mode & 7
        var rights = attributes.mode & 0o700 | common << 3 | common
        for name in [AccessList.access, AccessList.standard] {
            guard let list = extended[name].map(Self.forOtherGroup) else { continue }
            copy.extended[name] = list
            if name == AccessList.access { rights = AccessList(list)?.rights ?? rights & 0o700 }
        }
        copy.attributes.mode = copy.attributes.mode & ~0o777 | rights
        return copy
    }

    /// A member of the new group may have been in any group or in none, and the members of the old
    /// group become others. Both entries therefore keep only what all of these have in common.
    private static func forOtherGroup(_ list: [UInt8]) -> [UInt8] {
        let entries = AccessList(list)?.entries ?? []
        let common = entries.filter { $0.tag != .owner && $0.tag != .user }
            .reduce(7) { $0 & $1.rights }
        var list = list
        for (index, entry) in entries.enumerated() where [.group, .others].contains(entry.tag) {
            // The version takes 4 bytes. An entry takes 8, of which the third has the rights.
            list[4 + 8 * index + 2] = UInt8(common)
        }
        return list
    }

    /// Whether users can enter `target` who cannot enter this directory.
    func isMoreClosed(than target: Attributes) -> Bool {
        target.mode & ~narrowed(to: target.owner).attributes.mode & 0o011 != 0
    }

    /// The properties of a copy whose directory does not exclude the users that `cover`, the
    /// directory of its source, excludes. The copy must exclude them itself.
    func closed(like cover: Properties?) -> Properties {
        guard let cover else { return self }
        let keepsGroup =
            cover.attributes.mode & 0o010 != 0 && cover.attributes.group == attributes.group
            && cover.extended[AccessList.access] == nil && extended[AccessList.access] == nil
        var copy = self
        copy.attributes.mode &= keepsGroup ? ~0o007 : ~0o077
        copy.extended[AccessList.access] = nil
        return copy
    }

    /// What new content keeps of the file that it replaces, as after a write to that file.
    var afterWrite: Properties {
        var rest = self
        rest.attributes.mode &= ~0o6000
        rest.extended[ExtendedAttribute.capability] = nil
        rest.hasTimes = false
        return rest
    }
}

extension Attributes {
    var owner: Owner { Owner(user: user, group: group) }

    /// Whether a file may have been written since it had the attributes `earlier`. A new or a lost
    /// name changes the ctime too.
    func hasChanged(since earlier: Attributes) -> Bool {
        size != earlier.size || modified != earlier.modified
            || changed != earlier.changed && links == earlier.links
    }
}
