// The frames with which a follower forwards a client's requests (C27).
//
// A forwarded frame keeps its request id and its head. The routing data is in the payload, so the
// largest request or reply still fits.

package import Base

/// The client of a forwarded request or reply.
package struct RelayEnvelope: Hashable, Listed {
    package enum Content: UInt8, Sendable, CaseIterable {
        case request = 1
        case reply
        /// The client has disconnected from the follower. The head is empty.
        case closed
    }
    package var content: Content
    /// Differs between the runs of the follower, each of which numbers its connections anew.
    package var run: UInt64
    package var connection: UInt64
    /// Rises with each frame that the follower forwards.
    package var sequence: UInt64
    /// The number of the client key that the follower has authenticated; 0 for the cell key.
    package var key: UInt64
    package var version: UInt16
    package var host: String

    package init(
        _ content: Content, run: UInt64, connection: UInt64, sequence: UInt64, key: UInt64,
        version: UInt16, host: String
    ) {
        (self.content, self.run, self.connection) = (content, run, connection)
        (self.sequence, self.key, self.version, self.host) = (sequence, key, version, host)
    }
    package static let fields = Fields(
        "relay envelope", Self.init(_:run:connection:sequence:key:version:host:),
        Field("content", \.content, .code), Field("follower's run", \.run, .integer),
        Field("connection", \.connection, .integer), Field("sequence", \.sequence, .integer),
        Field("client key", \.key, .integer), Field("client's version", \.version, .integer),
        Field("host address", \.host, .text(atMost: 300)))

    package init(of frame: Frame) throws(DecodeError) {
        var reader = ByteReader(frame.payload)
        try self.init(from: &reader)
        try reader.finish()
    }

    /// The frame that carries `inner` between two masters.
    package func wrap(_ inner: Frame?) -> Frame {
        var writer = ByteWriter(capacity: 64)
        encode(into: &writer)
        return Frame(
            kind: .relayed, request: inner?.request ?? 0, head: inner?.head ?? [],
            payload: writer.bytes[...])
    }
}

extension Frame {
    /// Asks a follower to forward this metadata request.
    package func forwarded(to leader: MasterID) -> Frame {
        var writer = ByteWriter(capacity: 2)
        writer.write(leader)
        return Frame(kind: .relayRequest, request: request, head: head, payload: writer.bytes[...])
    }

    /// Whether this is the result of `forwarded(to: leader)`.
    package func isForwarded(to leader: MasterID) -> Bool {
        kind == .relayRequest && payload == forwarded(to: leader).payload
    }

    /// The request or the reply without its routing data.
    package func unwrapped(as kind: FrameKind) -> Frame {
        Frame(kind: kind, request: request, head: head)
    }
}
