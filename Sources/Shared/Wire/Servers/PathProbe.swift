// The message that tests the path to a master with large packets (C25).

package import Base

/// One step of the test of a path to a master. Only the leader keeps state for it.
package struct PathProbe: Message, Listed {
    package enum Step: UInt8, Sendable, CaseIterable {
        /// A follower tells the leader that the server keeps reporting to the follower.
        case missed = 1
        /// The leader asks the server for tests, directly or through a follower.
        case request
        /// A server or a client sends padding to a master, or a client to a server.
        case test
        /// The receiver returns the padding.
        case echo
        /// The server confirms the echo to that master, which tells the leader.
        case passed
    }
    package static let kind = FrameKind.pathProbe

    package var step: Step
    /// 0 in the test of a client.
    package var server: ServerID

    package init(_ step: Step, server: ServerID) { (self.step, self.server) = (step, server) }

    package var payloads: [ArraySlice<UInt8>] {
        step == .test || step == .echo ? [Frame.padding] : []
    }
    package init(from reader: inout ByteReader, payload: inout ByteReader) throws(DecodeError) {
        try self.init(from: &reader)
        _ = try payload.take(payloads.first?.count ?? 0)
    }
    package static let fields = Fields(
        "path probe", Self.init(_:server:), Field("step", \.step, .code),
        Field("server", \.server, .id))
}

extension Frame {
    /// A payload that exceeds a jumbo frame. It does not pass a path that drops large packets.
    package static let padding = ArraySlice<UInt8>(repeating: 0, count: 10 << 10)
}
