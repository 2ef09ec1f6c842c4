// The state machines of the two sides of the handshake. Wire/Handshake.swift has the messages.
//
//  side      state       input       next        output
//  caller    hello sent  challenge   proof sent  proof
//            proof sent  welcome     done
//  listener  waiting     hello       challenged  challenge
//            challenged  proof       proven      welcome, once the link's owner admits the caller
//  either    any         refused     failed
//            any         other       failed      refused {badFrame}
//
// Invariants:
//  1. A side is done only when the other has proved that it has the cell key or a client key.
//  2. The caller sends its proof only after it has verified that of the listener.

import Base
package import Wire

package struct ProvenPeer: Hashable, Sendable {
    package var identity: PeerIdentity
    /// Random for each start of the peer's process; 0 for a listener, which does not send it.
    package var instance: UInt64
    /// The negotiated protocol version.
    package var version: UInt16
    /// The ID of the peer's client key; 0 for the cell key.
    package var keyID: UInt64 = 0
    /// The IP address of a caller, or "unix"; empty for a listener.
    package var host = ""
}

/// The identity and the keys with which this process authenticates itself.
package struct Credentials: Sendable {
    package let identity: PeerIdentity
    /// Random for each start of a process.
    package let instance: UInt64
    package let keys: KeyRing
    /// The protocol versions that its listeners accept.
    package let versions: ClosedRange<UInt16>

    package static let processInstance = UInt64.random(in: 1...UInt64.max)

    package init(
        identity: PeerIdentity, keys: KeyRing, instance: UInt64 = Credentials.processInstance,
        versions: ClosedRange<UInt16> = Hello.versions
    ) {
        self.versions = versions
        self.identity = identity
        self.keys = keys
        self.instance = instance
    }
}

/// What a side does after a frame.
enum HandshakeStep: Hashable {
    case send(Frame)
    /// The caller is authenticated, and waits for its welcome.
    case proven(ProvenPeer)
    /// The connection is open.
    case done(ProvenPeer)
    /// Send the refusal, and then close the connection.
    case refuse(Refused)
    case refused(Refused)
}

/// 32 random bytes.
func freshNonce() -> [UInt8] {
    var random = SystemRandomNumberGenerator()
    var writer = ByteWriter(capacity: 32)
    for _ in 0..<4 { writer.write(random.next() as UInt64) }
    return writer.bytes
}

private func misplaced(_ frame: Frame) -> HandshakeStep {
    .refuse(Refused(reason: .badFrame, text: "unexpected \(frame.kind) in handshake"))
}

extension PeerRole {
    /// The role's name in messages.
    package var words: String {
        switch self {
        case .client: "client"
        case .master: "master"
        case .chunkServer: "chunk server"
        }
    }
}

/// The side that dialed.
struct CallerHandshake {
    private let credentials: Credentials
    private let passes: [KeyRing.Pass]
    /// The key that the listener has chosen; nil before its challenge.
    private(set) var pass: KeyRing.Pass?
    private let hello: Hello
    private let expects: (@Sendable (PeerIdentity) -> Bool)?
    private var proven: ProvenPeer?

    /// `expects` checks the listener's identity, in addition to its cell.
    init(
        _ credentials: Credentials, version: UInt16 = Hello.versions.upperBound,
        expects: (@Sendable (PeerIdentity) -> Bool)?, nonce: [UInt8] = freshNonce()
    ) {
        self.credentials = credentials
        self.expects = expects
        passes = credentials.keys.passes()
        hello = Hello(
            identity: credentials.identity, instance: credentials.instance, nonce: nonce,
            version: version, keys: passes.map(\.key))
    }

    /// The first frame of the connection.
    var opening: Frame { hello.frame() }

    mutating func receive(_ frame: Frame) throws(DecodeError) -> HandshakeStep {
        switch frame.kind {
        case .refused:
            return .refused(try Refused(frame))
        case .challenge where proven == nil:
            return answer(try Challenge(frame))
        case .welcome:
            _ = try Welcome(frame)
            guard let proven else { return misplaced(frame) }
            return .done(proven)
        default:
            return misplaced(frame)
        }
    }

    private mutating func answer(_ challenge: Challenge) -> HandshakeStep {
        let listener = challenge.identity
        guard listener.cell == credentials.identity.cell else {
            return .refuse(
                Refused(reason: .otherCell, text: "the server belongs to cell \(listener.cell)"))
        }
        pass = passes.first { [hello] pass in
            challenge.proof
                == pass.key.listenerProof(hello: hello, listener: listener, nonce: challenge.nonce)
        }
        guard let key = pass?.key else {
            return .refuse(
                Refused(reason: .wrongKey, text: "the server has another cell key"))
        }
        guard expects?(listener) ?? true else {
            return .refuse(
                Refused(
                    reason: .duplicateIdentity,
                    text: "the address belongs to \(listener.role.words) \(listener.node)"))
        }
        proven = ProvenPeer(identity: listener, instance: 0, version: hello.version)
        let proof = key.callerProof(
            hello: hello, listener: listener, nonce: challenge.nonce)
        return .send(Proof(proof: proof).frame())
    }
}

/// The side that was dialed.
struct ListenerHandshake {
    private let credentials: Credentials
    /// The connection is local or encrypted.
    private let isPrivate: Bool
    private let host: String
    private let nonce: [UInt8]
    private var caller: (hello: Hello, pass: KeyRing.Pass)?
    /// The key that the caller uses; nil before its hello.
    var pass: KeyRing.Pass? { caller?.pass }

    init(_ credentials: Credentials, host: String, isPrivate: Bool, nonce: [UInt8] = freshNonce()) {
        self.host = host
        self.credentials = credentials
        self.isPrivate = isPrivate
        self.nonce = nonce
    }

    mutating func receive(_ frame: Frame) throws(DecodeError) -> HandshakeStep {
        switch frame.kind {
        case .refused:
            return .refused(try Refused(frame))
        case .hello where caller == nil:
            return try challenge(frame)
        case .proof:
            guard let (hello, pass) = caller else { return misplaced(frame) }
            let expected = pass.key.callerProof(
                hello: hello, listener: credentials.identity, nonce: nonce)
            guard try Proof(frame).proof == expected else {
                return .refuse(Refused(reason: .wrongKey, text: "the caller has another cell key"))
            }
            let peer = ProvenPeer(
                identity: hello.identity, instance: hello.instance, version: hello.version,
                keyID: hello.keyID, host: host)
            return .proven(peer)
        default:
            return misplaced(frame)
        }
    }

    private mutating func challenge(_ frame: Frame) throws(DecodeError) -> HandshakeStep {
        // The version is checked first, because the rest of the message depends on it.
        var reader = ByteReader(frame.head)
        let version = try reader.read(UInt16.self)
        let versions = credentials.versions
        guard versions.contains(version) else {
            // A refused caller retries with lower versions, so a low one need not be its own.
            let text =
                version < versions.lowerBound
                ? "only release \(Release.previousName) can share a cell with this one: "
                    + "upgrade all hosts to \(Release.previousName) first, or stop the cell "
                    + "and upgrade all hosts at once"
                : "protocol version \(version) is not supported: upgrade martlet on the server"
            return .refuse(Refused(reason: .version, text: text))
        }
        let hello = try Hello(frame)
        guard hello.identity.cell == credentials.identity.cell else {
            let text = "the server belongs to cell \(credentials.identity.cell)"
            return .refuse(Refused(reason: .otherCell, text: text))
        }
        guard let pass = credentials.keys.pass(of: hello) else {
            return .refuse(Refused(reason: .wrongKey, text: "the caller has another cell key"))
        }
        guard isPrivate || !pass.key.isSecure else {
            let text =
                "this cell accepts only TLS from other hosts: use a current copy of the key file"
            return .refuse(Refused(reason: .wrongKey, text: text))
        }
        guard hello.keyID == 0 || hello.identity.role == .client else {
            let text = "a \(hello.identity.role.words) needs the cell key, not a client key"
            return .refuse(Refused(reason: .wrongKey, text: text))
        }
        caller = (hello, pass)
        let proof = pass.key.listenerProof(
            hello: hello, listener: credentials.identity, nonce: nonce)
        let answer = Challenge(identity: credentials.identity, nonce: nonce, proof: proof)
        return .send(answer.frame())
    }
}
