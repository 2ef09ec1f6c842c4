// Which disks are encrypted (S17).

package import Base

/// A server that has a storage key sends it to the masters, with each `HostReport`.
package struct EncryptionReport: Message, Listed {
    package static let kind = FrameKind.encryptionReport

    package var role: PeerRole
    package var node: UInt64
    /// The fingerprint of the server's storage key.
    package var storageKey: UInt64
    package var isEncrypted: Bool
    /// The key file lies on a device of the disk, and would leave with it.
    package var isBesideKey: Bool

    package init(
        role: PeerRole, node: UInt64, storageKey: UInt64, isEncrypted: Bool, isBesideKey: Bool
    ) {
        (self.role, self.node, self.storageKey) = (role, node, storageKey)
        (self.isEncrypted, self.isBesideKey) = (isEncrypted, isBesideKey)
    }
    package static let fields = Fields(
        "encryption report", Self.init(role:node:storageKey:isEncrypted:isBesideKey:),
        Field("role", \.role, .code), Field("node", \.node, .integer),
        Field("storage key", \.storageKey, .integer), Field("encrypted", \.isEncrypted, .flag),
        Field("beside its key", \.isBesideKey, .flag))
}

/// The reply to `CellQuery.encryption`.
package struct EncryptionFacts: Hashable, Listed {
    /// This many reports fit a frame.
    private static let limit = 32_768

    /// The last report of each master and disk. One without a storage key has none.
    package var reports: [EncryptionReport]
    /// The fingerprint of the storage key of which a copy has been verified; 0 if there is none.
    package var copiedKey: UInt64

    package init(reports: [EncryptionReport], copiedKey: UInt64) {
        (self.reports, self.copiedKey) = (Array(reports.prefix(Self.limit)), copiedKey)
    }
    package static let fields = Fields(
        "encryption facts", Self.init(reports:copiedKey:),
        Field("reports", \.reports, .list(.row, atMost: limit)),
        Field("copied key", \.copiedKey, .integer))
}
