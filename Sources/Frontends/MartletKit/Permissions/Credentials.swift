// The identity that permission checks and new files use.

package import Base
import Glibc

/// A user and its groups. User 0 passes every check, as root does on a mount.
///
/// The library checks permissions itself, as the kernel does for a mount. The servers enforce only
/// the limits of the key, so credentials do not restrain a program that can read the key file. With
/// a key from `martlet key new --user`, pass the key's user.
public struct Credentials: Hashable, Sendable {
    public let user: UInt32
    /// The primary group, which new files get.
    public let group: UInt32
    public let supplementaryGroups: Set<UInt32>
    package private(set) var isPrivileged: Bool

    public init(user: UInt32, group: UInt32, supplementaryGroups: Set<UInt32> = []) {
        self.user = user
        self.group = group
        self.supplementaryGroups = supplementaryGroups
        isPrivileged = user == 0
    }

    /// The effective user and the groups of this process.
    public static var process: Credentials {
        var groups = [gid_t](repeating: 0, count: Int(max(0, getgroups(0, nil))))
        let count = Int(max(0, getgroups(Int32(groups.count), &groups)))
        return Credentials(
            user: geteuid(), group: getegid(), supplementaryGroups: Set(groups.prefix(count)))
    }

    /// The user of this process with root's rights, for administration with the cell key.
    package static var administrator: Credentials {
        var credentials = Credentials(user: geteuid(), group: getegid())
        credentials.isPrivileged = true
        return credentials
    }

    /// Whether the user may change the attributes of an object.
    func owns(_ object: Attributes) -> Bool { isPrivileged || object.user == user }

    /// Whether chown(2) would let the user give an own object to this owner.
    package func mayGive(to owner: ClientKey.Owner) -> Bool {
        isPrivileged || owner.user == user && isMember(of: owner.group)
    }

    func isMember(of id: UInt32) -> Bool { id == group || supplementaryGroups.contains(id) }
}
