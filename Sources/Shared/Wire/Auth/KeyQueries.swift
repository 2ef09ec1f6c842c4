// The queries about client keys, and what the leader issues to their holders.

package import Base

/// Selects keys and tokens in the order of their names.
package struct KeySelection: Hashable, Listed {
    /// The smallest name that is selected.
    package var first: String
    /// The leader returns at most `ClientKey.bound` keys.
    package var count: UInt16
    /// Whether it selects the expired keys in place of the valid ones.
    package var isExpired: Bool

    package init(first: String, count: UInt16, isExpired: Bool) {
        self.first = first
        self.count = count
        self.isExpired = isExpired
    }
    package static let fields = Fields(
        "key selection", Self.init(first:count:isExpired:),
        Field("first name", \.first, .text(atMost: ClientKey.nameLength)),
        Field("count", \.count, .integer), Field("expired", \.isExpired, .flag))
}

/// The metadata requests of one client key.
package struct KeyUse: Hashable, Listed {
    /// The most rows in one reply. A shorter page is the last.
    package static let page = 2_048

    /// 0 for the cell key, whose name is empty.
    package var id: UInt64
    package var name: String
    /// The innermost volume that contains the key's directory.
    package var volume: VolumeID
    /// The requests that the answering master has received since it started.
    package var requests: UInt64

    package init(id: UInt64, name: String, volume: VolumeID, requests: UInt64) {
        self.id = id
        self.name = name
        self.volume = volume
        self.requests = requests
    }
    package static let fields = Fields(
        "key use", Self.init(id:name:volume:requests:), Field("number", \.id, .integer),
        Field("name", \.name, .text(atMost: ClientKey.nameLength)),
        Field("volume", \.volume, .id), Field("requests", \.requests, .integer))
}

/// The secret of a client key, encrypted for the key that has asked for it.
package struct IssuedSecret: Hashable, Listed {
    /// The `CellKey.name` of the key that opens it.
    package var holder: UInt64
    package var sealed: [UInt8]

    package init(holder: UInt64, sealed: [UInt8]) { (self.holder, self.sealed) = (holder, sealed) }
    package static let fields = Fields(
        "issued secret", Self.init(holder:sealed:), Field("holder", \.holder, .integer),
        Field("sealed secret", \.sealed, .list(.integer, atMost: 32)))
}

/// A gateway's request for an HTTPS certificate of the cell's authority.
package struct CertificateRequest: Hashable, Listed {
    /// The gateway's public key on P-256.
    package var point: [UInt8]
    /// A host name, `*.DOMAIN` or an IP address.
    package var name: String

    package init(point: [UInt8], name: String) { (self.point, self.name) = (point, name) }

    package static let fields = Fields(
        "certificate request", Self.init(point:name:),
        Field("public key", \.point, .list(.integer, atMost: 65)),
        Field("name", \.name, .text(atMost: 255)))
}
