// The cell keys that a server accepts. A server sends this on each connection with a master, when
// the connection opens and when the keys change. It belongs to protocol version 6.

package import Base

/// Lets the leader see an unfinished key rotation.
package struct KeyReport: Message {
    package static let kind = FrameKind.keyReport
    /// Newest first.
    package var fingerprints: [UInt64]

    /// A report of at most `Hello.mostKeys` keys.
    package init(fingerprints: [UInt64]) { self.fingerprints = fingerprints }
    package func encode(into writer: inout ByteWriter) {
        writer.writeList(fingerprints) { $0.write($1) }
    }
    package init(from reader: inout ByteReader, payload: inout ByteReader) throws(DecodeError) {
        fingerprints = try reader.readList(bound: Hello.mostKeys) { (reader) throws(DecodeError) in
            try reader.read()
        }
    }
}
