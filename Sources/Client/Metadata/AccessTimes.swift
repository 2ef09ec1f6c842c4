// Access times. They are sent to the masters asynchronously, with each session renewal, and applied
// to cached attributes until then.
//
// Invariant: setting the atime explicitly discards the recorded access.

package import Base
package import ClientSessions
import FileTree
import Platform

/// The accesses that this client has recorded.
package final class AccessTimes: Sendable {
    /// The capacity. Accesses that were sent are evicted first.
    private static let most = 16_384

    private struct Note {
        var time: Timestamp
        var isSent = false
    }
    private struct State {
        var notes: [InodeID: Note] = [:]
        /// The table is full of unsent accesses, and records no more until some are sent.
        var isFull = false
    }
    private let rule: AccessRule
    private let state = Locked(State())

    package init(_ rule: AccessRule) { self.rule = rule }

    /// Records a read of an inode with these attributes.
    package func note(_ found: Attributes, now: Timestamp) {
        guard rule != .never, !found.inode.isHistorical, rule.wants(overlaid(found), now: now)
        else { return }
        let time = max(now, found.changed + Interval(nanoseconds: 1))
        state.withLock { state in
            if state.isFull { return }
            if state.notes.count >= Self.most {
                state.notes = state.notes.filter { !$0.value.isSent }
                state.isFull = state.notes.count >= Self.most
            }
            if !state.isFull { state.notes[found.inode] = Note(time: time) }
        }
    }

    /// Applies the recorded access to attributes.
    package func overlaid(_ found: Attributes) -> Attributes {
        guard rule != .never else { return found }
        return state.withLock { state in
            guard let note = state.notes[found.inode] else { return found }
            let access = Access(inode: found.inode, time: note.time)
            guard access.counts(after: found.changed) else {
                state.notes[found.inode] = nil
                return found
            }
            var shown = found
            shown.accessed = max(found.accessed, note.time)
            return shown
        }
    }

    /// Called when the atime is set explicitly.
    package func forget(_ inode: InodeID) { state.withLock { $0.notes[inode] = nil } }

    /// Returns the next batch, and marks it as sent.
    private func takeUnsent() -> [Access] {
        state.withLock { state in
            let unsent = state.notes.filter { !$0.value.isSent }.prefix(Limits.accesses)
            for inode in unsent.map(\.key) { state.notes[inode]?.isSent = true }
            state.isFull = false
            return unsent.map { Access(inode: $0.key, time: $0.value.time) }
        }
    }
    /// Marks a batch as unsent after a failure.
    private func takeBack(_ accesses: [Access]) {
        state.withLock { state in
            for access in accesses where state.notes[access.inode]?.time == access.time {
                state.notes[access.inode]?.isSent = false
            }
        }
    }

    /// Sends only one batch, so that continuous reads cannot delay the session's renewal.
    package func send(through metadata: MetadataClient, _ session: ClientSession) throws(FileError)
    {
        let unsent = takeUnsent()
        guard !unsent.isEmpty else { return }
        do throws(FileError) {
            let deadline = Deadline(Limits.sessionRenewal)
            try metadata.change(.access(unsent), in: session, deadline)
            metadata.grants.delegations.note(unsent)
        } catch {
            takeBack(unsent)
            throw error
        }
    }
}
