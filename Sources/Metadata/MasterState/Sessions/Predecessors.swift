// The sessions that a restarted mount has superseded, until its takeover ends (K30, K31).
//
//   state      event                                    next       effect
//   (live)     supersede                                unfenced   ends; its orphans pass on
//   unfenced   every set fences it, or it was settled   fenced     none
//   fenced     claim, replay                            fenced     locks pass to the successor
//   fenced     finish                                   (expired)  its other locks are freed
//   any        its successor is superseded              the same   it gets the new successor
//   any        its successor ends                       (expired)  as for any expired session

package import Base
import FileTree

struct Predecessor: Keyed, Sendable {
    let key: SessionID
    var successor: SessionID
    /// None of its writes can arrive any more.
    var isFenced: Bool

    func encode(into writer: inout ByteWriter) { writer.put(key, successor, isFenced) }
}

package struct Predecessors: Sendable {
    private(set) var records = OrderedTable<Predecessor>()

    /// The predecessors of a session, in ascending order.
    package func of(_ successor: SessionID) -> [SessionID] {
        records.filter { $0.successor == successor }.map(\.key)
    }
    func successor(of session: SessionID) -> SessionID? { records[session]?.successor }
    var unfenced: [SessionID] { records.filter { !$0.isFenced }.map(\.key) }

    fileprivate mutating func add(_ session: SessionID, to successor: SessionID, isFenced: Bool) {
        for earlier in of(session) { records.update(earlier) { $0.successor = successor } }
        records.insert(Predecessor(key: session, successor: successor, isFenced: isFenced))
    }
    /// Returns false if the session is not a predecessor.
    mutating func markFenced(_ session: SessionID) -> Bool {
        records.update(session) { $0.isFenced = true } != nil
    }
    mutating func remove(of successor: SessionID) {
        for session in of(successor) { records.remove(session) }
    }

    mutating func read(_ reader: inout ByteReader, _ sessions: SessionTable) throws(DecodeError) {
        let new = try Predecessor(
            key: reader.get(), successor: reader.get(), isFenced: reader.get())
        guard new.key.rawValue <= sessions.lastSession, !sessions.contains(new.key),
            sessions.contains(new.successor), records.append(new)
        else { throw .invalid(field: "predecessor", value: new.key.rawValue) }
    }
}

extension MasterState {
    mutating func perform(_ step: Succession, by session: SessionID) throws(FileError) -> Outcome {
        guard rules.has(.successions) else { throw .notSupported }
        let earlier = predecessors.of(session)
        switch step {
        case .supersede(let old, let nonce, let isSettled):
            guard !earlier.contains(old) else {
                return .superseded(fenceVersion: sessions.fenceVersion)
            }
            guard old != session, sessions.session(withNonce: nonce) == old,
                keys.keyID(of: old) == keys.keyID(of: session),
                earlier.count + predecessors.of(old).count < Succession.mostPredecessors
            else { throw .stale }
            events.note(
                isSettled ? .clientRestarted : .clientCrashed, old.rawValue,
                sessions.records[old]?.label ?? "")
            predecessors.add(old, to: session, isFenced: isSettled)
            tree.shareOrphans(of: old, with: session)
            if isSettled { tree.withdrawOverwrites(of: old) }
            endSession(old, retainsLocks: true)
            sessions.fence(old)
            return .superseded(fenceVersion: sessions.fenceVersion)
        case _ where predecessors.unfenced.contains(where: earlier.contains): return .retry
        case .claim(let owners): try tree.passLocks(of: owners, from: earlier, to: session)
        case .replay(let changes): try tree.replay(changes, of: earlier, for: session)
        case .finish:
            guard !earlier.contains(where: { tree.hasLongerOrphan($0) }) else { return .retry }
            predecessors.remove(of: session)
            for old in earlier { cleanUp(after: old) }
        }
        return .done
    }
}
