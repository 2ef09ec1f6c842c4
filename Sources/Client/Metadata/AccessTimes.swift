// When files and directories were read last. Nobody waits for that: the masters are told when the
// session is renewed, and until they have it, it is laid over what they say.
//
// Invariant: who sets the time ends what was noted before.

import Base
import Namespace
import Synchronization
import Wire

/// When a read counts.
package enum AccessRule: Hashable, Sendable {
    case never
    /// If it is the first one after a change, or the last one is a day ago (relatime).
    case relative
    case always

    private static let day = Interval.seconds(86_400)

    func wants(_ found: Attributes, now: Timestamp) -> Bool {
        switch self {
        case .never: false
        case .always: true
        case .relative:
            found.accessed <= found.modified || found.accessed <= found.changed
                || now - found.accessed >= Self.day
        }
    }
}

/// What this client read.
final class AccessTimes: Sendable {
    /// More are forgotten: those that were told first.
    private static let most = 16_384

    private struct Note {
        var time: Timestamp
        var isSent = false
    }
    private struct State {
        var notes: [InodeID: Note] = [:]
        /// None of them was told: until some are, no new one is taken.
        var isFull = false
    }
    private let rule: AccessRule
    private let state = Mutex(State())

    init(_ rule: AccessRule) { self.rule = rule }

    /// Somebody read an inode that is like this.
    func note(_ found: Attributes, now: Timestamp) {
        guard rule != .never, rule.wants(overlaid(found), now: now) else { return }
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

    /// With what was noted here.
    func overlaid(_ found: Attributes) -> Attributes {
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

    /// Somebody sets the time.
    func forget(_ inode: InodeID) { state.withLock { $0.notes[inode] = nil } }

    /// What is to be told now.
    private func takeUnsent() -> [Access] {
        state.withLock { state in
            let unsent = state.notes.filter { !$0.value.isSent }.prefix(Limits.accesses)
            for inode in unsent.map(\.key) { state.notes[inode]?.isSent = true }
            state.isFull = false
            return unsent.map { Access(inode: $0.key, time: $0.value.time) }
        }
    }
    /// The masters did not hear it.
    private func takeBack(_ accesses: [Access]) {
        state.withLock { state in
            for access in accesses where state.notes[access.inode]?.time == access.time {
                state.notes[access.inode]?.isSent = false
            }
        }
    }

    /// Some of them: more come as long as programs read, and the session has to be renewed.
    func send(through metadata: MetadataClient, _ session: ClientSession) throws(FileError) {
        let unsent = takeUnsent()
        guard !unsent.isEmpty else { return }
        do throws(FileError) {
            let deadline = Deadline(Limits.sessionRenewal)
            _ = try metadata.change(.access(unsent), session: session, deadline)
            metadata.delegations.note(unsent)
        } catch {
            takeBack(unsent)
            throw error
        }
    }
}
