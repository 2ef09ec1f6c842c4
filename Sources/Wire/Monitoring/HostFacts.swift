// What the leader knows about the processes of a cell and their hosts (protocol version 8).

package import Base

private let textLimit = 600

/// A Unicode scalar takes at most four bytes.
private func shortened(_ text: String) -> String {
    text.utf8.count <= textLimit ? text : String(text.unicodeScalars.prefix(textLimit / 4))
}

/// A process that runs an older release than the leader.
package struct OlderRelease: Hashable, Listed {
    package var role: PeerRole
    /// The id of the master, the chunk server or the session; 0 for a refused client.
    package var node: UInt64
    package var version: UInt16
    /// The label of a session, or the IP address of a refused process.
    package var origin: String
    /// The cell needs a later protocol, so the process cannot connect.
    package var isRefused: Bool

    package init(
        role: PeerRole, node: UInt64, version: UInt16, origin: String = "", isRefused: Bool = false
    ) {
        (self.role, self.node, self.version) = (role, node, version)
        (self.origin, self.isRefused) = (shortened(origin), isRefused)
    }
    package static let fields = Fields(
        "older release", Self.init(role:node:version:origin:isRefused:),
        Field("role", \.role, .code), Field("node or session", \.node, .integer),
        Field("protocol version", \.version, .integer),
        Field("label or address", \.origin, .text(atMost: textLimit)),
        Field("refused", \.isRefused, .flag))
}

/// The reply to `CellQuery.hosts`. The initializer truncates the lists, so that they fit a frame.
package struct HostFacts: Hashable, Listed {
    private static let releaseLimit = 1_024

    /// Refused processes come first.
    package var releases: [OlderRelease]

    package init(releases: [OlderRelease] = []) {
        self.releases = Array(releases.prefix(Self.releaseLimit))
    }
    package static let fields = Fields(
        "host facts", { Self(releases: $0) },
        Field("older releases", \.releases, .list(.row, atMost: releaseLimit)))
}
