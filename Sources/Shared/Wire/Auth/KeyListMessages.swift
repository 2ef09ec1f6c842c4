// The messages that keep a chunk server's list of valid client keys equal to the leader's (S13).
//
// The version of a list is a hash of its content, so it keeps its meaning under another leader.
// The empty list has version 0.

package import Base

/// The permit secret, and the changes that turn the list of version `base` into the current one.
package struct KeyListUpdate: Message, Listed {
    package static let kind = FrameKind.keyListUpdate
    /// Its own list of keys is empty.
    package var secret: PermitSecret
    /// If it is 0, `added` is the whole list.
    package var base: UInt64
    package var version: UInt64
    package var added: [UInt64]
    package var removed: [UInt64]

    package init(
        secret: PermitSecret, base: UInt64, version: UInt64, added: [UInt64] = [],
        removed: [UInt64] = []
    ) {
        self.secret = secret
        self.base = base
        self.version = version
        self.added = added
        self.removed = removed
    }
    package static let fields = Fields(
        "key list update", Self.init(secret:base:version:added:removed:),
        Field("permit secret", \.secret, .row), Field("base version", \.base, .integer),
        Field("version", \.version, .integer),
        Field("added keys", \.added, .list(.integer, atMost: ClientKey.limitWithTokens)),
        Field("removed keys", \.removed, .list(.integer, atMost: ClientKey.limitWithTokens)))
}

/// A chunk server's answer to an update that does not apply to its list.
package struct KeyListRequest: Message, Listed {
    package static let kind = FrameKind.keyListRequest
    /// The version that the server has.
    package var version: UInt64

    package init(version: UInt64) { self.version = version }
    package static let fields = Fields(
        "key list request", Self.init(version:), Field("version", \.version, .integer))
}
