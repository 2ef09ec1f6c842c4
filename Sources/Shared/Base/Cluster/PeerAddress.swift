// Where a server listens.

/// Each layout has an address for each replica, but only a new connection needs its texts. The
/// value therefore keeps its encoded form, which is cheap to copy, to compare and to send.
package struct PeerAddress: Hashable, Coded, CustomDebugStringConvertible {
    /// Three texts in valid UTF-8, each after its length.
    private let encoded: [UInt8]

    package init(network: String, socket: String, machine: String) {
        let texts = [network, socket, machine]
        var writer = ByteWriter(capacity: texts.reduce(0) { $0 + 4 + $1.utf8.count })
        for text in texts { writer.write(text) }
        encoded = writer.bytes
    }

    /// `host:port`; empty if the server listens only on a Unix socket.
    package var network: String {
        get { text(at: 0) }
        set { self = Self(network: newValue, socket: socket, machine: machine) }
    }
    /// The path of a Unix socket; empty if there is none.
    package var socket: String {
        get { text(at: 1) }
        set { self = Self(network: network, socket: newValue, machine: machine) }
    }
    /// The boot ID of the machine. Only peers with the same ID use the Unix socket.
    package var machine: String {
        get { text(at: 2) }
        set { self = Self(network: network, socket: socket, machine: newValue) }
    }
    package var debugDescription: String { "\([network, socket, machine])" }

    private func text(at position: Int) -> String {
        var reader = ByteReader(encoded)
        do throws(DecodeError) {
            for _ in 0..<position { _ = try reader.readBytes(bound: .max) }
            return String(decoding: try reader.readBytes(bound: .max), as: UTF8.self)
        } catch {
            preconditionFailure("an address lacks a text: \(error)")
        }
    }

    package func encode(into writer: inout ByteWriter) { writer.append(encoded) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        let start = reader.position
        _ = try reader.readString(bound: 300)
        _ = try reader.readString(bound: 108)
        _ = try reader.readString(bound: 64)
        encoded = Array(reader.bytes[start..<reader.position])
    }
}
