// The users and groups that files count against, and their quotas (Q1).

package struct FileOwner: Hashable, Comparable, Coded {
    package enum Kind: UInt8, CaseIterable, Coded {
        case user = 1
        case group
    }
    package let kind: Kind
    package let id: UInt32

    package init(_ kind: Kind, _ id: UInt32) { (self.kind, self.id) = (kind, id) }
    package static func user(_ id: UInt32) -> FileOwner { FileOwner(.user, id) }
    package static func group(_ id: UInt32) -> FileOwner { FileOwner(.group, id) }
    /// Has the default quota of a kind. No file has this number, because chown(2) reserves it.
    package static func each(_ kind: Kind) -> FileOwner { FileOwner(kind, .max) }

    package var isDefault: Bool { id == .max }
    /// The default quotas spare root, who must be able to repair what its users have filled.
    package var obeysDefault: Bool { id != 0 && !isDefault }
    package static func < (left: Self, right: Self) -> Bool {
        left.kind == right.kind ? left.id < right.id : left.kind == .user
    }

    package func encode(into writer: inout ByteWriter) { writer.put(kind, id) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(reader.get(), reader.get())
    }
}

/// What an operator sets for an owner. Nil leaves a limit to the default, and `.max` lifts it.
package struct OwnerQuota: Hashable, Coded {
    package var bytes: UInt64?
    package var files: UInt64?

    package init(bytes: UInt64? = nil, files: UInt64? = nil) {
        (self.bytes, self.files) = (bytes, files)
    }

    package func limit(default other: VolumeUsage) -> VolumeUsage {
        VolumeUsage(bytes: bytes ?? other.bytes, files: files ?? other.files)
    }

    package func encode(into writer: inout ByteWriter) { writer.put(bytes, files) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(bytes: reader.get(), files: reader.get())
    }
}

/// An owner in one volume, including the nested ones.
package struct OwnerUsage: Hashable, Listed {
    package var owner: FileOwner
    package var used: VolumeUsage
    package var own: OwnerQuota
    /// The limit in force, which may be the default.
    package var limit: VolumeUsage

    package init(_ owner: FileOwner, used: VolumeUsage, own: OwnerQuota, limit: VolumeUsage) {
        (self.owner, self.used, self.own, self.limit) = (owner, used, own, limit)
    }

    package static let fields = Fields(
        Self.init, Field(\.owner), Field(\.used), Field(\.own), Field(\.limit))
}

/// What the quotas of all enclosing volumes leave to an owner.
package struct OwnerRoom: Hashable, Listed {
    package var free: VolumeUsage
    /// The room once clients have released the files that were just removed (K13).
    package var soon: VolumeUsage

    package init(free: VolumeUsage, soon: VolumeUsage) { (self.free, self.soon) = (free, soon) }

    package static let fields = Fields(Self.init, Field(\.free), Field(\.soon))
}

extension VolumeUsage {
    /// The higher of the two shares of a limit, at most 100.
    package func percent(of limit: VolumeUsage) -> UInt64 {
        let shares = combined(with: limit) { used, limit in
            used >= limit ? 100 : UInt64(UInt128(used) * 100 / UInt128(limit))
        }
        return max(shares.bytes, shares.files)
    }
}

/// The user and the group that a change charges.
package struct FileOwners: Hashable, Sequence, IteratorProtocol, Sendable {
    private var user: UInt32?
    private var group: UInt32?

    package init(user: UInt32? = nil, group: UInt32? = nil) {
        (self.user, self.group) = (user, group)
    }
    /// A directory with the set-gid bit passes its group on.
    package init(user: UInt32, group: UInt32, ofNewIn parent: Attributes) {
        self.init(user: user, group: parent.mode & 0o2000 == 0 ? group : parent.group)
    }

    package var isEmpty: Bool { user == nil && group == nil }
    package mutating func next() -> FileOwner? {
        user.take().map(FileOwner.user) ?? group.take().map(FileOwner.group)
    }
    package func overlaps(_ other: FileOwners) -> Bool {
        user != nil && user == other.user || group != nil && group == other.group
    }
}

extension Attributes {
    package var owners: FileOwners { FileOwners(user: user, group: group) }
    /// What the inode counts against a quota.
    package var usage: VolumeUsage { VolumeUsage(bytes: kind == .file ? size : 0, files: 1) }
}

extension AttributeChanges {
    /// The owners that the change gives to an inode.
    package func newOwners(of old: Attributes) -> FileOwners {
        FileOwners(user: user == old.user ? nil : user, group: group == old.group ? nil : group)
    }
    package var namesOwner: Bool { user != nil || group != nil }
}
