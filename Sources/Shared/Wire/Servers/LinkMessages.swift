// The message with which the leader tests links between chunk servers.

package import Base

/// Tests one direction of the link between two chunk servers (C22). The leader sends it to `from`,
/// which forwards it to `to`, which returns it to the leader. Chunk servers keep no state for it.
package struct LinkProbe: Message, Listed {
    package static let kind = FrameKind.linkProbe

    package var leader: MasterID
    package var from: ServerID
    package var to: ServerID
    /// The address of `to`.
    package var address: PeerAddress

    /// Creates a probe of the path from `from` to `to`.
    package init(leader: MasterID, from: ServerID, to: ServerID, address: PeerAddress) {
        self.leader = leader
        self.from = from
        self.to = to
        self.address = address
    }
    package static let fields = Fields(
        "link probe", Self.init(leader:from:to:address:), Field("leader", \.leader, .id),
        Field("source server", \.from, .id), Field("target server", \.to, .id),
        Field("address", \.address, .other("address")))
}
