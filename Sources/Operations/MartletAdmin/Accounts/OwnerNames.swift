// The names that this host has for users and groups.

package import Base
import Glibc
import Platform

package struct OwnerNames: Sendable {
    /// Each single lookup may read a file or ask a directory server.
    private static let singleLookups = 500
    /// The functions of the C library return static storage.
    private static let library = Locked(())

    private var names: [FileOwner: String] = [:]
    private var asked: Set<FileOwner> = []

    /// Looks up the first owners one by one, and the others in one listing of all names.
    package init(of owners: [FileOwner] = []) {
        for owner in owners.prefix(Self.singleLookups) { learn(owner) }
        guard owners.count > Self.singleLookups else { return }
        names.merge(Self.library.withLock { _ in Self.all() }) { first, _ in first }
    }

    package mutating func learn(_ owner: FileOwner) {
        guard !owner.isDefault, asked.insert(owner).inserted else { return }
        names[owner] = Self.library.withLock { _ in
            let name: UnsafeMutablePointer<CChar>? =
                owner.kind == .user
                ? getpwuid(owner.id)?.pointee.pw_name : getgrgid(owner.id)?.pointee.gr_name
            return name.map { String(cString: $0) }
        }
    }

    /// Parses a number, or a name on this host.
    package static func number(of text: String, _ kind: FileOwner.Kind) -> UInt32? {
        UInt32(text)
            ?? library.withLock { _ in
                kind == .user ? getpwnam(text)?.pointee.pw_uid : getgrnam(text)?.pointee.gr_gid
            }
    }

    package subscript(owner: FileOwner) -> String? { names[owner] }

    /// The name, or else the number.
    package func text(_ owner: FileOwner) -> String { names[owner] ?? "\(owner.id)" }

    /// `user alice`, `group 50` or `each user`.
    package func phrase(_ owner: FileOwner) -> String {
        owner.isDefault ? "each \(owner.kind)" : "\(owner.kind) \(text(owner))"
    }

    private static func all() -> [FileOwner: String] {
        var names: [FileOwner: String] = [:]
        setpwent()
        while let entry = getpwent()?.pointee {
            names[.user(entry.pw_uid)] =
                names[.user(entry.pw_uid)] ?? String(cString: entry.pw_name)
        }
        endpwent()
        setgrent()
        while let entry = getgrent()?.pointee {
            names[.group(entry.gr_gid)] =
                names[.group(entry.gr_gid)] ?? String(cString: entry.gr_name)
        }
        endgrent()
        return names
    }
}
