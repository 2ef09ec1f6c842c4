// Decides whether and how a sync commits the size and mtime of a file (K5, decision 0029).
//
// A commit after the data costs a second round trip. A sync saves it if the masters can recover the
// end from the chunk servers after a crash, and if their log tells them to. Write-back then commits
// the size within a second. `Flusher` asks once at each stage, and executes the answer:
//
//   stage     action              applies to
//   unsent    announce            a delegated directory; the journal travels with the data
//   inFlight  requestDelegation   a shared directory; the request travels with the data (K22)
//   stored    commit              every end that neither of them covers

/// A call that waits for the writes to a file.
package enum SyncCall: Equatable, Sendable {
    /// Always commits the size. Recalls, truncations and `syncfs` use it.
    case flush
    /// `fsync` and `fdatasync`, in either mode.
    case fsync
    /// Only in the mode `nowriteback` does a `close` wait for the journal; see `CloseWait`.
    case close(awaitsJournal: Bool)

    fileprivate var awaitsJournal: Bool { self == .fsync || self == .close(awaitsJournal: true) }
}

/// An end of a file that the masters can recover from the replica set of its last chunk.
package enum RecoverableEnd: Equatable, Sendable {
    /// The mtime is that of the last write. Even an overwrite needs it recovered, because other
    /// clients detect the overwrite only by the mtime (K11).
    case plain(isLonger: Bool)
    /// The file has grown to this size, and its mtime was set after the last write (K47).
    case dated(size: UInt64)
}

/// The right under which the masters would recover an end.
package enum EndCover: Sendable {
    /// The log has it.
    case fileDelegation
    /// It may be only in the journal.
    case openEnd
}

package struct SyncFacts: Sendable {
    /// How far the call's data has come.
    package enum Stage: Sendable { case unsent, inFlight, stored }

    package var call: SyncCall
    package var stage: Stage
    /// Nil if the masters could not find the end, because of a gap or a new chunk.
    package var end: RecoverableEnd?
    /// The stage has work: unsettled writes before the send, and unanswered ones after it.
    package var hasWrites = true
    /// Writes must be repeated, because the file was truncated or has a new session.
    package var isStranded = false
    /// A write to the file has been lost.
    package var hasLoss = false
    /// No data of lost writes lies beyond the file's end (K21).
    package var isTailClean = true
    /// It matters only once the data is stored.
    package var cover: EndCover?

    package init(_ call: SyncCall, _ stage: Stage, end: RecoverableEnd?) {
        (self.call, self.stage, self.end) = (call, stage, end)
    }
}

package enum SizeCommit: Equatable, Sendable {
    /// Go on to the next stage. After the last one, leave the size to write-back.
    case proceed
    /// Add an open end to the journal, if the file is delegated. With `thenCommits`, the size
    /// follows once the journal is committed.
    case announce(RecoverableEnd, thenCommits: Bool)
    /// Ask the masters for the delegation of the file, if it is shared.
    case requestDelegation(isLonger: Bool)
    /// Commit the size now: to the journal if the file is delegated, and otherwise at the masters.
    case commit

    package static func decide(_ facts: SyncFacts) -> SizeCommit {
        guard facts.call != .flush, let end = facts.end else {
            return facts.stage == .stored ? .commit : .proceed
        }
        let isWriting = facts.hasWrites && !facts.isStranded
        switch (facts.stage, end) {
        case (.unsent, .plain) where isWriting && facts.call.awaitsJournal:
            return .announce(end, thenCommits: false)
        case (.unsent, .dated) where isWriting && facts.call.awaitsJournal:
            // Only writes below the committed size count as overwrites, and a dated end would hide
            // the others.
            return .announce(end, thenCommits: true)
        case (.inFlight, .plain(let isLonger)) where isWriting && !facts.hasLoss:
            // A recovery would take the remains of lost writes for content.
            return isLonger && !facts.isTailClean
                ? .proceed : .requestDelegation(isLonger: isLonger)
        case (.unsent, _), (.inFlight, _): return .proceed
        case (.stored, _):
            let isDurable =
                facts.cover == .fileDelegation
                || facts.cover == .openEnd && facts.call.awaitsJournal
            return isDurable ? .proceed : .commit
        }
    }
}
