// The handshake: both sides prove that they have the cell key before anything else is said.
//
//   caller                                   listener
//     hello {version, cell, role, node, instance, nonce a, keys}  ──►
//     ◄──  challenge {cell, role, node, nonce b, HMAC(key, "listener" a b …)}
//     proof {HMAC(key, "caller" a b …)}           ──►
//     ◄──  welcome            or, at any time, refused {reason}
//
// Invariants:
//  1. Nonces are 32 random bytes, never used twice.
//  2. Each proof covers both nonces, the cell, and who both sides say they are.
//  3. Between hosts it is said within TLS, if the key asks for it (Transport/Secure.swift).

package import Base

/// What a process is to its peer.
package enum PeerRole: UInt8, Hashable, Sendable, CaseIterable {
    case client = 1
    case master = 2
    case chunkServer = 3
}

package struct PeerIdentity: Hashable, Sendable {
    package var cell: CellID
    package var role: PeerRole
    /// MasterID, ServerID, or a client's random number.
    package var node: UInt64

    package init(cell: CellID, role: PeerRole, node: UInt64) {
        self.cell = cell
        self.role = role
        self.node = node
    }
    func encode(into writer: inout ByteWriter) {
        writer.write(cell)
        writer.write(role.rawValue)
        writer.write(node)
    }
    fileprivate init(from reader: inout ByteReader) throws(DecodeError) {
        cell = try reader.readCell()
        role = try reader.readCase("role")
        node = try reader.read()
    }
}

/// The first message of a connection, by who called.
package struct Hello: Message {
    package static let kind = FrameKind.hello
    package static let versions = Release.previous.version...Release.current.version
    /// Keys of one process: the new and the old one, while the cell's key changes.
    package static let mostKeys = 2
    package var version: UInt16
    package var identity: PeerIdentity
    /// Random for each start of a process: tells two processes with one identity apart.
    package var instance: UInt64
    /// 32 random bytes.
    package var nonce: [UInt8]
    /// The names of the keys that the caller has.
    package var keys: [UInt64] = []
    /// The number of a client's own key (`CellKey.ClientInfo`); 0: it is the cell's.
    package var keyID: UInt64 = 0

    package init(
        identity: PeerIdentity, instance: UInt64 = 0, nonce: [UInt8],
        version: UInt16 = Self.versions.upperBound, keys: [CellKey] = []
    ) {
        self.version = version
        self.identity = identity
        self.instance = instance
        self.nonce = nonce
        self.keys = keys.map(\.name)
        keyID = keys.first?.client?.id ?? 0
    }
    package func encode(into writer: inout ByteWriter) {
        writer.write(version)
        identity.encode(into: &writer)
        writer.write(instance)
        writer.append(nonce)
        writer.writeList(keys) { $0.write($1) }
        writer.write(keyID)
    }
    package init(from reader: inout ByteReader, payload: inout ByteReader) throws(DecodeError) {
        version = try reader.read()
        identity = try PeerIdentity(from: &reader)
        instance = try reader.read()
        nonce = Array(try reader.take(32))
        keys = try reader.get(atMost: Self.mostKeys)
        keyID = try reader.read()
    }
}

/// The answer to a hello: the listener's own proof, and its nonce for the caller's.
package struct Challenge: Message {
    package static let kind = FrameKind.challenge
    package var identity: PeerIdentity
    /// 32 random bytes.
    package var nonce: [UInt8]
    package var proof: Digest

    package init(identity: PeerIdentity, nonce: [UInt8], proof: Digest) {
        self.identity = identity
        self.nonce = nonce
        self.proof = proof
    }
    package func encode(into writer: inout ByteWriter) {
        identity.encode(into: &writer)
        writer.append(nonce)
        writer.append(proof.bytes)
    }
    package init(from reader: inout ByteReader, payload: inout ByteReader) throws(DecodeError) {
        identity = try PeerIdentity(from: &reader)
        nonce = Array(try reader.take(32))
        guard let proof = Digest(bytes: try reader.take(32)) else { throw .truncated }
        self.proof = proof
    }
}

package struct Proof: Message {
    package static let kind = FrameKind.proof
    package var proof: Digest

    package init(proof: Digest) { self.proof = proof }
    package func encode(into writer: inout ByteWriter) { writer.append(proof.bytes) }
    package init(from reader: inout ByteReader, payload: inout ByteReader) throws(DecodeError) {
        guard let proof = Digest(bytes: try reader.take(32)) else { throw .truncated }
        self.proof = proof
    }
}

/// The listener accepts: requests may follow.
package struct Welcome: Message {
    package static let kind = FrameKind.welcome
    package init() {}
    package func encode(into writer: inout ByteWriter) {}
    package init(from reader: inout ByteReader, payload: inout ByteReader) throws(DecodeError) {}
}

/// The last message of a connection that was not accepted.
package struct Refused: Message {
    package static let kind = FrameKind.refused
    package enum Reason: UInt8, Sendable, CaseIterable {
        case version = 1
        case otherCell = 2
        case wrongKey = 3
        case overloaded = 4
        case badFrame = 5
        /// Another process with this identity is connected, or it is the listener's own.
        case duplicateIdentity = 6
    }
    package var reason: Reason
    /// For people.
    package var text: String

    package init(reason: Reason, text: String) {
        self.reason = reason
        self.text = text
    }
    package func encode(into writer: inout ByteWriter) {
        writer.write(reason.rawValue)
        writer.write(text)
    }
    package init(from reader: inout ByteReader, payload: inout ByteReader) throws(DecodeError) {
        reason = try reader.readCase("refusal")
        text = try reader.readString(bound: 1_000)
    }
}
