// Makes the journal wait for the data of closed files, in place of the caller (K63).
//
// Invariant: nothing that such data needs waits for the entries behind it. The query for permits
// passes them, and a chunk moves only while there is no dependency.

package import Base
package import ClientPure
package import ClientSessions
import Platform

extension Grants {
    /// Keeps all later changes from the masters until `endDependency`, and opens the file's end, so
    /// that the masters can recover its size. Its data must be on its way. Returns false if the
    /// caller must settle the file instead. Errors: interrupted.
    package func beginDependency(
        on file: InodeID, with end: RecoverableEnd, in session: ClientSession, _ deadline: Deadline
    ) throws(FileError) -> Bool {
        guard session.isUpgraded, !holds(.openEnd(isLonger: false), on: file),
            delegations.withCore(in: session, { $0.beginDependency(on: file) }) == true
        else { return false }
        var isOpen = false
        defer { if !isOpen { cancelDependency(on: file, in: session) } }
        // A journal that fills up behind the dependency would never have room for the lock.
        do throws(FileError) {
            isOpen = try open(end, of: file, deadline.within(Deadline.poll))
        } catch {
            guard error == .timedOut else { throw error }
        }
        return isOpen
    }

    /// Lets the later changes follow. Unless the data `isStored`, they are lost with the session.
    package func endDependency(on file: InodeID, isStored: Bool, in session: ClientSession) {
        delegations.withCore(in: session) { $0.endDependency(on: file, isStored: isStored) }
        delegations.wake()
    }
    /// Lets the later changes follow, because none has relied on the dependency.
    package func cancelDependency(on file: InodeID, in session: ClientSession) {
        delegations.withCore(in: session) { $0.cancelDependency(on: file) }
        delegations.wake()
    }

    /// Runs the move of a chunk, which other data in its queue may wait for. Returns nil if the
    /// present dependencies do not end soon.
    package func withoutDependencies<Value>(
        in session: ClientSession, _ deadline: Deadline, _ move: () throws(FileError) -> Value?
    ) throws(FileError) -> Value? {
        guard delegations.withCore(in: session, { $0.chunkMoves += 1 }) != nil else {
            return try move()
        }
        defer { delegations.withCore(in: session) { $0.chunkMoves -= 1 } }
        let end = BootClock.now() + Limits.requestTimeout
        while delegations.withCore(in: session, { $0.awaitsData }) == true {
            guard BootClock.now() < end else { return nil }
            try deadline.pause(Limits.retryFirst)
        }
        return try move()
    }
}
