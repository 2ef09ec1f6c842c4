// The cell keys that a server accepts. A server sends this on each connection with a master, when
// the connection opens and when the keys change.

package import Base

/// Lets the leader see an unfinished key rotation.
package struct KeyReport: Message, Listed {
    package static let kind = FrameKind.keyReport
    /// Newest first.
    package var fingerprints: [UInt64]

    /// A report of at most `Hello.mostKeys` keys.
    package init(fingerprints: [UInt64]) { self.fingerprints = fingerprints }
    package static let fields = Fields(Self.init, Field(\.fingerprints, atMost: Hello.mostKeys))
}
