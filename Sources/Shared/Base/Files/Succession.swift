// The steps with which the session of a restarted mount takes over from its predecessors (K30).

/// One step of a takeover. Each can be repeated. All but `supersede` return `retry` until the chunk
/// servers have fenced every predecessor.
package enum Succession: Hashable, Sendable {
    /// Ends a session of the same key, and inherits its orphans and its predecessors. Its locks and
    /// delegations stay in force until `finish`. `isSettled`: it has no write in flight.
    /// -> superseded; or stale, if that session has already ended
    case supersede(SessionID, nonce: UInt64, isSettled: Bool)
    /// Takes the locks that the predecessors hold for these owners. -> done
    case claim([FileLock])
    /// Repeats lock changes from a journal that may not have been committed. -> done
    case replay([LockChange])
    /// Frees all that the predecessors still hold. -> done
    case finish

    /// The limit on the items of one step.
    package static let listLength = 2_048
    /// The limit on the predecessors of one session.
    package static let mostPredecessors = 64
}

/// An owner locks or unlocks a range.
package struct LockChange: Hashable, Coded {
    package let range: FileLock
    package let isHeld: Bool

    package init(_ range: FileLock, isHeld: Bool) { (self.range, self.isHeld) = (range, isHeld) }

    package func encode(into writer: inout ByteWriter) { writer.put(range, isHeld) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self.init(try reader.get(), isHeld: try reader.get())
    }
}

extension Succession: Coded {
    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .supersede(let session, let nonce, let isSettled):
            writer.put(tag: 1, session, nonce, isSettled)
        case .claim(let owners): writer.put(tag: 2, owners)
        case .replay(let changes): writer.put(tag: 3, changes)
        case .finish: writer.write(4 as UInt8)
        }
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = try .supersede(reader.get(), nonce: reader.get(), isSettled: reader.get())
        case 2: self = try .claim(reader.get(atMost: Self.listLength))
        case 3: self = try .replay(reader.get(atMost: Self.listLength))
        case 4: self = .finish
        case let tag: throw .invalid(field: "succession", value: UInt64(tag))
        }
    }
}
