// The files in shared directories that are delegated to this client (K22). No other client sees
// such a file, and the masters recover its size after a crash. `close` and `fsync` therefore wait
// only for the data.
//
//   a delegation  event                                        next
//   (none)        granted by a create, or while data is sent   usable
//   usable        a size is sent, or a release begins          unusable
//   unusable      the size is committed, or it is unlocked     (none)
//
// Invariant: a delegation is usable only if nothing that could end it is in flight. A grant that
// overlaps with a release is therefore unusable from the start.

import Base
import ClientSessions
import Platform

final class FileDelegations: Sendable {
    /// Identifies the releases that had begun before a request was sent.
    struct Ticket: Equatable {
        fileprivate let releases: UInt64
    }
    private struct Held {
        let session: ClientSession
        let isLonger: Bool
        let since: Instant
        var isUsable: Bool
    }
    private struct State {
        var held: [InodeID: Held] = [:]
        /// The number of releases that have begun, and of those that are in progress.
        var releases: UInt64 = 0
        var releasing = 0
        var recalled: Set<InodeID> = []
        /// Another client is likely to need the closed files soon.
        var isHurried = false
        /// Until then, files are released as soon as they are closed.
        var demandEnd = Instant.zero
        var isClosed = false
    }
    /// Write-back normally commits the size before a delegation is this old.
    private static let lifetime = Interval.milliseconds(500)
    private let state = Monitor(State())

    var inodes: [InodeID] { state.withLock { $0.held.keys.sorted() } }
    func contains(_ inode: InodeID) -> Bool { state.withLock { $0.held[inode] != nil } }
    /// Whether the file's mtime, and with `isLonger` also its size, can be committed later.
    func covers(_ inode: InodeID, isLonger: Bool, in session: ClientSession) -> Bool {
        state.withLock { state in
            guard let held = state.held[inode] else { return false }
            return held.isUsable && held.session === session && (held.isLonger || !isLonger)
        }
    }

    /// Precedes a request. Returns nil during a release.
    func ticket() -> Ticket? {
        state.withLock { $0.releasing > 0 ? nil : Ticket(releases: $0.releases) }
    }
    func granted(_ inode: InodeID, isLonger: Bool, in session: ClientSession, _ ticket: Ticket) {
        let now = BootClock.now()
        state.withLock { state in
            state.held[inode] = Held(
                session: session, isLonger: isLonger, since: now,
                isUsable: ticket.releases == state.releases)
        }
    }

    /// Precedes a request that may end the delegations.
    func suspend(_ inodes: [InodeID]) {
        state.withLock { state in for inode in inodes { state.held[inode]?.isUsable = false } }
    }
    /// The masters have ended the delegations.
    func remove(_ inodes: [InodeID]) {
        state.withLock { state in for inode in inodes { state.held[inode] = nil } }
    }
    /// Runs `body`, which settles and unlocks the files. No usable delegation is granted meanwhile.
    func releasing(_ inodes: [InodeID], _ body: () throws(FileError) -> Void) throws(FileError) {
        state.withLock { ($0.releases, $0.releasing) = ($0.releases + 1, $0.releasing + 1) }
        defer { state.withLock { $0.releasing -= 1 } }
        suspend(inodes)
        try body()
    }

    // MARK: Work for the releasing thread

    /// The leader recalls these inodes. They may include some that this client does not know.
    func recall(_ inodes: [InodeID]) {
        guard !inodes.isEmpty else { return }
        state.update { state in
            state.recalled.formUnion(inodes)
            state.isHurried = true
        }
        noteDemand()
    }
    /// Another client has needed a file that this one has written.
    func noteDemand() { state.withLock { $0.demandEnd = BootClock.now() + Self.lifetime * 2 } }
    /// Whether other clients are likely to need the next closed files too.
    var isInDemand: Bool { state.withLock { BootClock.now() < $0.demandEnd } }
    /// Asks for the release of all closed files, because a lock passes to another client.
    func hurry() {
        if state.withLock({ !$0.held.isEmpty }) { state.update { $0.isHurried = true } }
    }
    /// A file's last writer is gone. After a recent recall, another client will need it too.
    func didClose(_ inode: InodeID) {
        let now = BootClock.now()
        if state.withLock({ now < $0.demandEnd && $0.held[inode] != nil }) { hurry() }
    }
    /// Waits for work. `due` lists the recalled and the old delegations. `optional` lists those to
    /// release with them if their files are closed. Returns nil after `close`.
    func waitForWork() -> (due: [InodeID], optional: [InodeID])? {
        state.wait(atMost: Self.lifetime / 2, polling: false) {
            $0.isHurried || $0.isClosed ? () : nil
        }
        let now = BootClock.now()
        return state.withLock { state in
            if state.isClosed { return nil }
            let old = state.held.filter { now - $0.value.since >= Self.lifetime }.keys
            let due = exchange(&state.recalled, with: []).union(old)
            let others = exchange(&state.isHurried, with: false) ? Array(state.held.keys) : []
            return (due.sorted(), others.filter { !due.contains($0) }.sorted())
        }
    }
    func close() { state.update { $0.isClosed = true } }
}
