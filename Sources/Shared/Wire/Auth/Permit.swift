// What a restricted client may do with a chunk (S13): the leading master says so with its answers,
// the client shows it with each request, and chunk servers check it by a secret that the leader
// told them. So they need to know neither names nor users.
//
// Invariants:
//  1. A permit holds for one key, session, chunk and set, until a time of the log.
//  2. Secrets are never stored: each leader has its own, and the last few are taken.

package import Base

package struct Permit: Hashable, Sendable {
    /// Whom and where it is for; a request says that anyway.
    package struct Holder: Hashable, Sendable {
        /// The number of the client's key.
        package var key: UInt64
        package var session: SessionID
        package var set: SetID

        package init(key: UInt64, session: SessionID, set: SetID) {
            self.key = key
            self.session = session
            self.set = set
        }
    }
    package var chunk: ChunkID
    package var rights: Rights
    /// Of the file: a request that said a later one would put all other clients behind.
    package var truncation: UInt32
    package var until: Timestamp
    package var secret: UInt64
    private var proof: [UInt8] = []

    /// Of one answer, and of one question.
    package static let most = 1_024

    /// By the one who has the secret.
    package init(
        _ rights: Rights, on chunk: ChunkID, truncation: UInt32, for holder: Holder,
        until: Timestamp,
        by secret: PermitSecret
    ) {
        self.chunk = chunk
        self.rights = rights
        self.truncation = truncation
        self.until = until
        self.secret = secret.number
        proof = proof(for: holder, by: secret).bytes
    }
    private func proof(for holder: Holder, by secret: PermitSecret) -> Digest {
        var writer = ByteWriter(capacity: 64)
        encodeClaim(into: &writer)
        writer.write(holder.key)
        writer.write(holder.session)
        writer.write(holder.set)
        return Digest(hmacOf: writer.bytes, key: secret.bytes)
    }
    /// Whether who has the secret said so.
    package func isProven(for holder: Holder, by secret: PermitSecret) -> Bool {
        Digest(bytes: proof) == proof(for: holder, by: secret)
    }

    private func encodeClaim(into writer: inout ByteWriter) {
        writer.write(chunk)
        writer.write(rights.rawValue)
        writer.write(truncation)
        writer.write(until)
        writer.write(secret)
    }
    func encode(into writer: inout ByteWriter) {
        encodeClaim(into: &writer)
        writer.append(proof)
    }
    init(from reader: inout ByteReader) throws(DecodeError) {
        chunk = try reader.readChunk()
        rights = Rights(rawValue: try reader.read())
        truncation = try reader.read()
        until = try reader.readTimestamp()
        secret = try reader.read()
        proof = Array(try reader.take(32))
    }
}

/// What the leading master tells chunk servers, so that they can check permits.
package struct PermitSecret: Hashable, Listed {
    /// Of each leadership a higher one.
    package var number: UInt64
    package var bytes: [UInt8]
    /// Of the log, when it was sent: chunk servers have no clock of the cell.
    package var time: Timestamp
    /// Always empty. `KeyListUpdate` has the keys.
    private var reserved: [UInt64] { [] }

    package init(number: UInt64, bytes: [UInt8], time: Timestamp) {
        self.number = number
        self.bytes = bytes
        self.time = time
    }
    package static let fields = Fields(
        "permit secret",
        { number, bytes, time, _ in Self(number: number, bytes: bytes, time: time) },
        Field("number", \.number, .integer),
        Field("bytes", \.bytes, .list(.integer, atMost: 32)),
        Field("time of the log", \.time, .other("time")),
        Field("empty list", \.reserved, .list(.integer, atMost: 0)))
}
