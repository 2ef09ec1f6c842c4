// The replicated records of client keys and join tokens. The secret of each is derived from the
// cell key and its ID (Wire/CellKey.swift). A client that uses such a key is a restricted client.

/// The permissions of a client key or a join token.
package struct ClientKey: Hashable, Listed {
    /// What a key may do besides, or in place of, the use of files (S12).
    package enum Role: Hashable, Sendable, CaseIterable {
        case files
        /// Also manages the volumes strictly below its directory.
        case volumes
        /// Reads the state of the cell. It reaches no file.
        case monitor
        /// Reads its tree, and takes, holds, compares and sends the snapshots in it.
        case backup
        /// Does everything that cannot destroy a locked snapshot or the cell.
        case admin
        /// Uses its tree as root, and gets the secrets of the S3 keys in it.
        case gateway

        /// The rule that introduced the role.
        package var rule: Rule {
            switch self {
            case .files: .clientKeys
            case .volumes: .volumeKeys
            case .monitor, .backup, .admin, .gateway: .safeDefaults
            }
        }
        /// Whether it may read the state of the whole cell.
        package var observesCell: Bool { self == .monitor || self == .admin }
        package var isReadOnly: Bool { self == .monitor || self == .backup }
    }

    /// The Unix user and group as which an S3 gateway acts for the key.
    package struct Owner: Hashable, Sendable {
        package var user: UInt32
        package var group: UInt32
        /// Nil unless the key was created with one.
        private var chosenUmask: UInt16?

        /// The umask of a key that has none. It leaves new files to their owner.
        package static let privateUmask: UInt16 = 0o077

        package init(user: UInt32, group: UInt32, umask: UInt16? = nil) {
            (self.user, self.group, chosenUmask) = (user, group, umask)
        }
        package var hasUmask: Bool { chosenUmask != nil }
        /// For new files and directories.
        package var umask: UInt16 {
            get { chosenUmask ?? Self.privateUmask }
            set { chosenUmask = newValue }
        }
    }

    /// The only user as whom a key acts.
    package struct Account: Hashable, Sendable {
        package let user: UInt32
        /// The first is the primary group.
        package let groups: [UInt32]

        /// A record with this many groups is no larger than that of a join token.
        package static let mostGroups = 60
        package static let nobody = Account(user: ClientKey.nobody, groups: [ClientKey.nobody])

        package init(user: UInt32, groups: [UInt32]) { (self.user, self.groups) = (user, groups) }

        package var group: UInt32 { groups.first ?? ClientKey.nobody }
        package func scope(below base: InodeID) -> UserScope {
            UserScope(base: base, user: user, groups: groups)
        }
        fileprivate var isValid: Bool {
            (1...Self.mostGroups).contains(groups.count) && user != 0 && !groups.contains(0)
        }
    }

    /// Random, never 0.
    package var id: UInt64
    /// Unique in the cell.
    package var name: String
    /// The directory that the client sees as its root. The client cannot reach anything outside it.
    package var root: InodeID
    /// The path of `root` when the key was created.
    package var path: String
    package var isReadOnly: Bool
    /// The client's root user is mapped to `nobody`. Only the role `files` can have this.
    package var squashesRoot: Bool
    package var role: Role
    /// The expiry of the key; zero if it never expires.
    package var until: Timestamp
    /// For a join token, the cell key encrypted with the token's secret. Empty for a client key.
    package var sealed: [UInt8]
    /// The session that has used a join token. A token opens only one session.
    package var user: SessionID
    /// Only a key with an owner is an S3 access key.
    package var owner: Owner?
    /// The servers enforce modes and ACLs for this user (S18). Such a key also squashes root.
    package var account: Account?

    package init(
        id: UInt64, name: String, root: InodeID = .root, path: String = "/",
        isReadOnly: Bool = false, squashesRoot: Bool = true, role: Role = .files,
        until: Timestamp = .zero, sealed: [UInt8] = [], user: SessionID = .none,
        owner: Owner? = nil, account: Account? = nil
    ) {
        self.id = id
        self.name = name
        self.root = root
        self.path = path
        self.isReadOnly = isReadOnly || role.isReadOnly
        self.squashesRoot = squashesRoot && role == .files
        self.role = role
        self.until = until
        self.sealed = sealed
        self.user = user
        self.owner = owner
        self.account = account
    }
    /// A join token only lets a host fetch the cell key.
    package var isToken: Bool { !sealed.isEmpty }
    package var reachesFiles: Bool { !isToken && role != .monitor }
    package var managesVolumes: Bool { role == .volumes || role == .admin }

    /// Whether the other fields fit the role.
    package var isConsistent: Bool {
        if let account { return account.isValid && squashesRoot && !isToken }
        return switch role {
        case .files: owner == nil || !isToken
        case .volumes: !isToken && !isReadOnly
        case .backup: !isToken && owner == nil
        case .gateway: !isToken && owner == nil && !isReadOnly
        case .monitor: !isToken && owner == nil && root == .root
        case .admin: !isToken && owner == nil && root == .root && !isReadOnly
        }
    }

    /// Whether an administrator may create it, renew it and learn its secret. A token would reveal
    /// the cell key, and another administrator's key would outlive a revocation.
    package var isIssuable: Bool { !isToken && role != .admin }

    /// The record for a client that lacks the cell key. It still shows that it is a token.
    package var withoutSecret: ClientKey {
        var key = self
        if isToken { key.sealed = [0] }
        return key
    }

    package func hasEnded(at time: Timestamp) -> Bool { until > .zero && until <= time }

    /// The user to whom the client's root is mapped; nil if root keeps its privileges.
    package var rootAccount: Account? { account ?? (squashesRoot ? .nobody : nil) }

    /// The most client keys of a cell.
    package static let limit = 16_384
    /// The most client keys and join tokens together. The excess over `limit` is for tokens only.
    package static let limitWithTokens = limit + 1_024
    /// The most keys in one reply. Before log format 4, it is also the limit of a cell.
    package static let bound = 1_024
    /// The most bytes of a name, a path and a sealed cell key.
    package static let (nameLength, pathLength, sealedLength) = (64, 512, 256)
    /// The user and group ID of a squashed root.
    package static let nobody: UInt32 = 65_534

    /// The byte for `squashesRoot` and `role`, which is a flag in all released formats.
    /// Its three highest bits announce the owner, that owner's umask and the account.
    private struct Access {
        enum Root: UInt8, CaseIterable {
            case root, nobody
            case volumes, monitor, backup, admin, gateway

            var role: Role {
                switch self {
                case .root, .nobody: .files
                case .volumes: .volumes
                case .monitor: .monitor
                case .backup: .backup
                case .admin: .admin
                case .gateway: .gateway
                }
            }
        }
        let root: Root
        var owner: Owner?
        var account: Account?

        private static let (hasOwner, hasUmask): (UInt8, UInt8) = (0x80, 0x40)
        private static let hasAccount: UInt8 = 0x20

        static let coder = Coder<Self>(shape: .flag) { writer, access in
            let ownerBits = access.owner.map { hasOwner | ($0.hasUmask ? hasUmask : 0) } ?? 0
            writer.write(
                access.root.rawValue | ownerBits | (access.account == nil ? 0 : hasAccount))
            if let owner = access.owner {
                writer.put(owner.user, owner.group)
                if owner.hasUmask { writer.write(owner.umask) }
            }
            if let account = access.account { writer.put(account.user, account.groups) }
        } read: { (reader) throws(DecodeError) in
            let bits = try reader.read(UInt8.self)
            let flags = hasAccount | (bits & hasOwner == 0 ? 0 : hasOwner | hasUmask)
            guard let root = Root(rawValue: bits & ~flags) else {
                throw .invalid(field: "access of a key", value: UInt64(bits))
            }
            var access = Self(root: root)
            if bits & hasOwner != 0 {
                var owner = try Owner(user: reader.get(), group: reader.get())
                if bits & hasUmask != 0 { owner.umask = try reader.get() }
                access.owner = owner
            }
            if bits & hasAccount != 0 {
                access.account = try Account(
                    user: reader.get(), groups: reader.get(atMost: Account.mostGroups))
            }
            return access
        }
    }
    private var access: Access {
        let own = Access.Root.allCases.first { $0.role == role } ?? .root
        return Access(
            root: own == .root && squashesRoot ? .nobody : own, owner: owner, account: account)
    }

    package static let fields = Fields(
        "client key",
        {
            (
                id: UInt64, name: String, root: InodeID, path: String, isReadOnly: Bool,
                access: Access, until: Timestamp, sealed: [UInt8], user: SessionID
            ) -> ClientKey in
            ClientKey(
                id: id, name: name, root: root, path: path, isReadOnly: isReadOnly,
                squashesRoot: access.root == .nobody, role: access.root.role,
                until: until, sealed: sealed, user: user, owner: access.owner,
                account: access.account)
        },
        Field("number", \.id, .integer), Field("name", \.name, .text(atMost: nameLength)),
        Field("directory", \.root, .id), Field("its path", \.path, .text(atMost: pathLength)),
        Field("read only", \.isReadOnly, .flag),
        Field("root is nobody", \.access, Access.coder),
        Field("until", \.until, .other("time")),
        Field("sealed key of the cell", \.sealed, .list(.integer, atMost: sealedLength)),
        Field("session of a token", \.user, .id))
}

/// The read, write and search bits of a mode.
package struct Rights: OptionSet, Hashable, Sendable {
    package let rawValue: UInt8
    package init(rawValue: UInt8) { self.rawValue = rawValue }
    /// Replaces the default, which is not specialized and is slow.
    package init(arrayLiteral members: Self...) {
        self.init(rawValue: members.reduce(0) { $0 | $1.rawValue })
    }
    /// Takes the lowest three bits.
    package init(mode: UInt16) { rawValue = UInt8(mode & 7) }

    package static let search = Rights(rawValue: 1)
    package static let write = Rights(rawValue: 2)
    package static let read = Rights(rawValue: 4)
    package static let all = Rights(rawValue: 7)
}

extension Attributes {
    /// The most that any user outside root and its group could do. The client's host asserts the
    /// user's identity, so the servers cannot enforce more than this.
    package var rightsWithoutRoot: Rights {
        // With an ACL, the group bits are the mask for all of its entries.
        let hasOthers = group != 0 || flags.contains(.accessList)
        var rights = user != 0 ? .all : Rights(mode: hasOthers ? mode | mode >> 3 : mode)
        guard kind == .file else { return rights }
        // The kernel must read a program to run it.
        if rights.contains(.search) { rights.insert(.read) }
        let runsAsRoot = user == 0 && mode & 0o4000 != 0 || group == 0 && mode & 0o2010 == 0o2010
        if runsAsRoot || flags.contains(.immutable) { rights.remove(.write) }
        return rights
    }
}

extension AttributeChanges {
    /// Whether the change only sets times to now, which needs just write permission.
    package var isTouch: Bool {
        var rest = self
        if rest.accessed == .now { rest.accessed = nil }
        if rest.modified == .now { rest.modified = nil }
        return rest == AttributeChanges()
    }
}
