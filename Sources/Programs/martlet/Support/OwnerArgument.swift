// Unix users and groups on the command line.

import Base
import Glibc
import MartletAdmin
import MartletKit

/// Resolves numbers, and the names of this host.
private struct UnixNames {
    let argument: String

    func user(_ text: String) throws(MartletError) -> UInt32 { try id(text, .user) }
    func group(_ text: String) throws(MartletError) -> UInt32 { try id(text, .group) }

    func id(_ text: String, _ kind: FileOwner.Kind) throws(MartletError) -> UInt32 {
        // chown(2) reserves the highest number.
        if let id = OwnerNames.number(of: text, kind), id != .max { return id }
        throw MartletError(
            .usage,
            "\(argument): '\(text)' is neither a \(kind) on this host nor a number below "
                + "\(UInt32.max)")
    }

    /// The primary group of a user of this host, and then the others.
    func groups(of user: UInt32) throws(MartletError) -> [UInt32] {
        guard let entry = getpwuid(user)?.pointee else {
            throw MartletError(
                .usage, "\(argument): this host does not know the user; write USER:GROUP"
            )
        }
        var (all, count) = ([gid_t](repeating: 0, count: 65_536), Int32(65_536))
        _ = getgrouplist(String(cString: entry.pw_name), entry.pw_gid, &all, &count)
        return [entry.pw_gid] + all.prefix(Int(count))
    }
}

extension FileOwner {
    /// Parses a number, or a name on this host.
    init(_ kind: Kind, _ text: String, of option: String) throws(MartletError) {
        self.init(kind, try UnixNames(argument: option).id(text, kind))
    }
}

extension ClientKey.Account {
    /// Parses `USER[:GROUP,…]`. Without groups, the user has those of this host.
    init(_ text: String, of option: String) throws(MartletError) {
        let names = UnixNames(argument: "\(option) '\(text)'")
        let parts = text.split(separator: ":", omittingEmptySubsequences: false)
        guard parts.count <= 2, !parts[0].contains(",") else {
            throw MartletError(
                .usage, "\(names.argument): expected USER[:GROUP,…], such as 1000:1000,50")
        }
        let user = try names.user(String(parts[0]))
        let listed = parts.dropFirst().flatMap {
            $0.split(separator: ",", omittingEmptySubsequences: false).map(\.trimmed)
        }
        var seen: Set<UInt32> = []
        let groups = try (listed.isEmpty ? names.groups(of: user) : listed.map(names.group))
            .filter { seen.insert($0).inserted }
        guard user != 0, !groups.contains(0) else {
            throw MartletError(
                .usage,
                "\(names.argument): such a key cannot act as user 0 or group 0; name others, or "
                    + "use --path DIR --no-root-squash")
        }
        guard groups.count <= Self.mostGroups else {
            throw MartletError(
                .usage,
                "\(names.argument): a key has at most \(Self.mostGroups) groups; list those that "
                    + "the user needs in the cell")
        }
        self.init(user: user, groups: groups)
    }

    var argument: String { "\(user):" + abridged(groups.map(String.init), separator: ",") }
}

extension ClientKey.Owner {
    /// Parses `USER:GROUP`. Each part is a number, or a name on this host.
    init(_ text: String, of option: String) throws(MartletError) {
        let parts = text.split(separator: ":", omittingEmptySubsequences: false).map(String.init)
        guard parts.count == 2, !parts.contains("") else {
            throw MartletError(
                .usage, "\(option) '\(text)': expected USER:GROUP, such as 1000:1000")
        }
        let names = UnixNames(argument: "\(option) '\(text)'")
        self.init(user: try names.user(parts[0]), group: try names.group(parts[1]))
    }

    var argument: String { "\(user):\(group)" }
    var octalUmask: String { String(String(0o1000 + umask, radix: 8).dropFirst()) }
    /// Whether root squashing would change the user or the group.
    var hasRootID: Bool { user == 0 || group == 0 }
}
