// The number of one leadership (M1).
// Invariant: only one leadership uses a ballot, because its node persists it before sending it.

package import Base

/// (configuration, round, node), in this order.
package struct Ballot: Hashable, Comparable, Sendable, CustomStringConvertible {
    /// Number of the configuration whose voters decide in it (M17).
    package let configuration: UInt32
    /// Each candidate raises the round.
    package let round: UInt64
    /// The leader of this ballot.
    package let node: MasterID

    package init(configuration: UInt32, round: UInt64, node: MasterID) {
        self.configuration = configuration
        self.round = round
        self.node = node
    }
    /// Below every real ballot.
    package static let none = Ballot(configuration: 0, round: 0, node: MasterID(rawValue: 0))

    /// By configuration, round, node.
    package static func < (left: Ballot, right: Ballot) -> Bool {
        (left.configuration, left.round, left.node)
            < (right.configuration, right.round, right.node)
    }
    /// `CONFIGURATION.ROUND.NODE`
    package var description: String { "\(configuration).\(round).\(node)" }

    func encode(into writer: inout ByteWriter) {
        writer.write(configuration)
        writer.write(round)
        writer.write(node.rawValue)
    }
    init(from reader: inout ByteReader) throws(DecodeError) {
        configuration = try reader.read()
        round = try reader.read()
        node = MasterID(rawValue: try reader.read())
    }
}

/// The sequence number of a record that the host must make durable, starting at 1.
package struct PaxosTicket: Identifier {
    package let rawValue: UInt64
    package init(rawValue: UInt64) { self.rawValue = rawValue }
}

/// The host's identifier for a proposal or a read. It is returned with the outcome.
package struct PaxosTag: Identifier {
    package let rawValue: UInt64
    package init(rawValue: UInt64) { self.rawValue = rawValue }
}
