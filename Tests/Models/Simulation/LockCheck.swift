// Has any lock two holders at a time (K8)? Told by what the clients heard alone, without the table
// that decided: whoever got a lock has it until it asks for anything else of it, or its session is
// over.

import Base
import MasterState
import Wire

/// Who knows that it has which lock.
struct LockHolders {
    private struct Owner: Hashable {
        var session: SessionID
        var inode: InodeID
        var flavour: LockFlavour
        var owner: UInt64
        init(_ session: SessionID, _ lock: FileLock) {
            self.session = session
            inode = lock.inode
            flavour = lock.flavour
            owner = lock.owner
        }
    }
    private var holds: [Owner: FileLock] = [:]
    /// Without an answer: nobody knows which comes first.
    private var open: [Owner: [Int]] = [:]
    private var isMixed: Set<Int> = []
    /// A lock was refused because another had it.
    private(set) var hasRefused = false

    private static func locks(_ operation: MetadataOperation) -> [FileLock] {
        switch operation.body {
        case .change(.lock(let lock, _)): [lock]
        case .change(.unlock(let locks)): locks
        default: []
        }
    }

    mutating func ask(_ index: Int, _ operation: MetadataOperation) {
        for lock in Self.locks(operation) {
            let owner = Owner(operation.session, lock)
            holds[owner] = nil
            open[owner, default: []].append(index)
            if open[owner]!.count > 1 { isMixed.formUnion(open[owner]!) }
        }
    }

    /// `state`: right after the change. Returns what is wrong.
    mutating func answer(
        _ index: Int, _ operation: MetadataOperation, _ state: MasterState
    ) -> String? {
        for lock in Self.locks(operation) {
            open[Owner(operation.session, lock)]?.removeAll { $0 == index }
        }
        guard case .change(.lock(let lock, _)) = operation.body else { return nil }
        if case .outcome(.held)? = operation.reply { hasRefused = true }
        // It may have given it back already, where the two were asked for at once.
        guard case .outcome(.opened)? = operation.reply, !isMixed.contains(index) else {
            return nil
        }
        let owner = Owner(operation.session, lock)
        let others = holds.filter { other, held in
            other != owner && held.excludes(lock) && state.sessions.contains(other.session)
        }
        if let other = others.min(by: { $0.key.session < $1.key.session }) {
            return "session \(owner.session) got \(lock), which session \(other.key.session) has"
        }
        holds[owner] = lock
        return nil
    }
}
