// Directories that are delegated to this client (K1), and read-only caches of shared ones (K17).
// Changes to delegated directories are applied locally, and sent to the masters in a journal.
//
// Invariants:
//  1. The lock is held only for one step of the pure core.
//  2. A change reaches the masters after all earlier journal entries. A query reaches them after
//     the entries that affect its subject.
//  3. Entries that are lost with a session are logged, and reported by the next sync or close of an
//     affected file.

import Base
import Caching
import FileTree
import Logging
import Platform
import Wire

/// Answers queries and makes changes without a request to the masters.
final class DelegationCache: Sendable {
    private struct State {
        var core = DelegatedTree()
        var copies = DirectoryCopies(of: .none)
        /// The session that holds the delegations and the journal.
        var session: ClientSession?
        /// The journal thread is waiting for work.
        var isIdle = false
        var isClosed = false
        /// The number of journal entries that were lost with their sessions.
        var lost = 0
        /// Requests in flight that may grant a delegation.
        var pendingGrants = 0
        /// Calls inside `remotely`. No new one starts while `isAcquiring`.
        var remoteCalls = 0
        var isAcquiring = false
        /// The locks for which local threads are waiting.
        var waits: [FileLock] = []
    }
    /// Journal entries are batched for this long, unless a call waits for them.
    private static let pace = Interval.milliseconds(50)
    /// A directory is acquired only if all remote calls end within this time.
    private static let drainTimeout = Interval.milliseconds(5)

    private let masters: MasterSession
    private let routes: SetRoutes
    private let state = Monitor(State(), rank: .table)
    private let pendingOpens = PendingOpens()
    private let ending = Cancellation()
    /// Whether the client uses delegations.
    let isEnabled: Bool

    init(masters: MasterSession, routes: SetRoutes, isEnabled: Bool) {
        self.masters = masters
        self.routes = routes
        self.isEnabled = isEnabled
    }

    /// Runs `body` under the lock. Returns nil if there is no live session.
    private func withCore<Value>(_ body: (inout DelegatedTree, Instant) -> Value?) -> Value? {
        guard isEnabled else { return nil }
        let now = BootClock.now()
        return state.withLock { state in
            state.session?.isDead == false ? body(&state.core, now) : nil
        }
    }

    /// Like `withCore`, but only while the delegations cannot have passed to another client.
    private func withLeasedCore<Value>(_ body: (inout DelegatedTree, Instant) -> Value?) -> Value? {
        guard isEnabled else { return nil }
        let now = BootClock.now()
        return state.withLock { state in
            state.session?.hasLease(at: now) == true ? body(&state.core, now) : nil
        }
    }

    /// Whether no other client can have changed the inode.
    func isLeased(_ inode: InodeID) -> Bool {
        withLeasedCore { core, _ in core.serves(inode) } ?? false
    }

    // MARK: Queries

    /// Answers from a delegated directory. Nil: query the masters.
    func ask<Value>(
        _ body: (inout DelegatedTree, Instant) -> Result<Value, FileError>?
    ) throws(FileError) -> Value? {
        guard let result = withLeasedCore(body) else { return nil }
        return try result.get()
    }
    func ask<Value>(
        about inode: InodeID, _ body: (FileTree) throws(FileError) -> Value
    ) throws(FileError) -> Value? { try ask { $0.ask(about: inode, now: $1, body) } }
    /// Applies local changes to attributes that the masters have reported.
    func amended(_ reported: [Attributes?]) -> [Attributes?] {
        withCore { core, _ in reported.map { $0.flatMap(core.amended) } } ?? reported
    }
    func serves(_ inode: InodeID) -> Bool { withCore { core, _ in core.serves(inode) } ?? false }
    func knows(_ inode: InodeID) -> Bool { state.withLock { $0.core.knows(inode) } }
    func isAlone(_ inode: InodeID) -> Bool { withCore { core, _ in core.isAlone(inode) } ?? false }

    // MARK: Changes

    /// Makes a change locally. Returns nil if the masters must make it; with `returnsDelegation`,
    /// the affected directories are then returned. Errors: those of the change, interrupted,
    /// timedOut.
    func make(
        _ change: Change, _ deadline: Deadline, returnsDelegation: Bool = true,
        isRecoverable: Bool = false
    ) throws(FileError) -> Outcome? {
        guard isEnabled else { return nil }
        let time = masters.writeTime()
        let isSquashed = masters.ownKey?.squashesRoot ?? false
        let made = try state.wait(deadline) { state -> Local<Outcome>? in
            guard state.session?.isDead == false,
                let change = isSquashed ? state.core.withoutRoot(change) : change
            else { return .masters }
            // Wait for the next renewal: the journal of an expired session would be lost.
            let now = BootClock.now()
            guard state.session?.hasLease(at: now) == true else { return nil }
            let made = state.core.make(change, at: time, now: now, isRecoverable: isRecoverable)
            if case .later = made { return nil }
            return made
        }
        switch made {
        case .done(.failed(let error)): throw error
        case .done(let outcome):
            // A local thread may be waiting for the lock.
            if case .unlock = change { state.update { _ in } } else { wake() }
            return outcome
        case .masters, .later:
            if returnsDelegation, state.withLock({ $0.core.giveWay(to: change) }) { wake() }
            return nil
        }
    }
    /// Waits for a lock on a delegated file. Returns whether it is still held, or nil if the file
    /// is not delegated. Errors: deadlock, interrupted, timedOut.
    func isHeld(
        _ wish: FileLock, for interval: Interval, _ deadline: Deadline
    ) throws(FileError) -> Bool? {
        guard serves(wish.inode) else { return nil }
        let isCycle = state.withLock { state in
            if state.core.closesCycle(wish, waiting: state.waits) { return true }
            state.waits.append(wish)
            return false
        }
        if isCycle { throw .deadlock }
        defer {
            state.withLock { state in
                if let index = state.waits.firstIndex(of: wish) { state.waits.remove(at: index) }
            }
        }
        let end = BootClock.now() + deadline.bounded(interval)
        return try state.wait(deadline) { state -> Bool?? in
            guard state.session?.isDead == false, state.core.serves(wish.inode) else {
                return .some(nil)
            }
            if !state.core.isHeld(wish) { return false }
            if BootClock.now() >= end { return true }
            return nil
        }
    }
    private func wake() {
        if state.withLock({ $0.isIdle }) { state.update { $0.isIdle = false } }
    }

    /// Turns a mkdir into one that also requests a delegation. Returns it with the session to send
    /// it in, or nil for any other change.
    func beginMakeDirectory(_ change: Change) -> (Change, ClientSession)? {
        guard isEnabled, case .create(var creation) = change, creation.kind == .directory else {
            return nil
        }
        let session = state.withLock { state -> ClientSession? in
            guard let session = state.session, !session.isDead, state.core.mayHoldMore else {
                return nil
            }
            state.pendingGrants += 1
            return session
        }
        creation.isHeld = true
        return session.map { (.create(creation), $0) }
    }
    /// Ends `beginMakeDirectory`. `outcome` is nil if it is unknown.
    func endMakeDirectory(_ outcome: Outcome?, _ session: ClientSession) {
        state.update { state in
            state.pendingGrants -= 1
            guard case .created(let attributes, _)? = outcome, state.session === session else {
                return
            }
            state.core.granted(attributes, now: BootClock.now())
        }
    }
    var session: ClientSession? {
        state.withLock { $0.session.flatMap { $0.isDead ? nil : $0 } }
    }

    func isWorthHaving(_ directory: InodeID, uses: Int) -> Bool {
        withCore { core, now in core.isWorthHaving(directory, uses: uses, now: now) } ?? false
    }
    func wish(for change: Change) -> InodeID? {
        withCore { core, now in core.wish(for: change, now: now) }
    }

    /// Runs a change or an open at the masters. No directory is acquired while `body` runs, but one
    /// may have been acquired just before.
    func remotely<Value>(
        _ deadline: Deadline, _ body: () throws(FileError) -> Value
    ) throws(FileError) -> Value {
        guard isEnabled else { return try body() }
        try state.wait(deadline) { state -> Void? in
            if state.isAcquiring { return nil }
            state.remoteCalls += 1
            return ()
        }
        defer { state.update { $0.remoteCalls -= 1 } }
        return try body()
    }

    /// Acquires an existing directory through `ask`, if no remote call is in progress.
    func acquire(_ ask: (ClientSession) -> (Attributes, DirectoryContent)?) -> Bool {
        let isFirst = state.withLock { state in
            defer { state.isAcquiring = true }
            return !state.isAcquiring
        }
        guard isFirst else { return false }
        defer { state.update { $0.isAcquiring = false } }
        let session = state.wait(atMost: Self.drainTimeout) { state -> ClientSession? in
            guard state.remoteCalls == 0, let session = state.session, !session.isDead else {
                return nil
            }
            state.pendingGrants += 1
            return session
        }
        guard let session else { return false }
        let got = ask(session)
        return state.update { state in
            state.pendingGrants -= 1
            guard let got, state.session === session, !session.isDead else { return false }
            state.core.granted(got.0, got.1, now: BootClock.now())
            return true
        }
    }

    /// Runs a request about an inode at the masters, and applies its result locally. Local changes
    /// to the inode wait meanwhile.
    func suspending<Value>(
        _ inode: InodeID, _ deadline: Deadline,
        _ body: () throws(FileError) -> (Value, Attributes?, Layout?)
    ) throws(FileError) -> Value {
        guard isEnabled else { return try body().0 }
        return try remotely(deadline) { () throws(FileError) in
            let isClosed = try state.wait(deadline) { $0.core.close(inode) }
            var result: (Attributes?, Layout?)
            defer {
                if isClosed {
                    state.update { $0.core.open(inode, learning: result.0, result.1) }
                }
            }
            let (value, attributes, layout) = try body()
            result = (attributes, layout)
            return value
        }
    }

    /// Pins the delegation of an inode until `leave`. Returns its directory, or nil if the inode is
    /// not delegated.
    func enter(_ inode: InodeID) -> InodeID? { withCore { core, _ in core.enter(inode) } }
    /// Like `enter`. Also returns the time for which the kernel may cache the reply.
    func enterWithTTL(_ inode: InodeID) -> (directory: InodeID, ttl: Interval)? {
        withLeasedCore { core, now in core.enter(inode).map { ($0, core.belief(now: now)) } }
    }
    func leave(_ directory: InodeID, ttl: Interval = .zero) {
        let now = BootClock.now()
        state.withLock { $0.core.leave(directory, now: now, belief: ttl) }
    }

    /// Returns whether the close has deleted the file.
    func closeFile(_ inode: InodeID, isRetained: Bool) -> Bool {
        guard isEnabled else { return false }
        defer { wake() }
        return state.withLock { $0.core.closeFile(inode, isRetained: isRetained) }
    }

    func isUnusedOrphan(_ inode: InodeID) -> Bool {
        withCore { core, _ in core.isUnusedOrphan(inode) } ?? false
    }

    /// Releases removed files. Returns those that only the masters can release.
    func releaseOrphans(_ inodes: [InodeID]) -> [InodeID] {
        defer { wake() }
        return withCore { core, _ in core.releaseOrphans(inodes) } ?? inodes
    }

    func placeNewFiles(in sets: [SetID]) { state.withLock { $0.core.placeNewFiles(in: sets) } }

    // MARK: The journal

    /// Waits until all earlier journal entries are committed. Errors: io (they were lost),
    /// interrupted, timedOut.
    func confirm(_ deadline: Deadline) throws(FileError) {
        guard isEnabled else { return }
        try confirm(deadline) { $0.made }
    }
    /// Waits for the first `count` entries (nil: all) and for all entries that affect the inode.
    func confirm(
        _ inode: InodeID, _ deadline: Deadline, after count: UInt64?
    ) throws(FileError) {
        guard isEnabled else { return }
        try confirm(deadline) { core in
            count.map { max($0, core.lastChange(of: inode)) } ?? core.made
        }
    }
    /// Announces that a file may be newer, or also longer, than the masters know. Returns false if
    /// its size and mtime must be committed instead.
    func openEnd(
        of inode: InodeID, isLonger: Bool, _ deadline: Deadline
    ) throws(FileError) -> Bool {
        if isEndOpen(of: inode, isLonger: isLonger) { return true }
        let change = Change.lock(.end(of: inode, isLonger: isLonger), waits: false)
        do throws(FileError) {
            if case .opened? = try make(change, deadline, returnsDelegation: false) { return true }
        } catch {
            guard error == .noLocks else { throw error }
        }
        return false
    }
    func isEndOpen(of inode: InodeID, isLonger: Bool) -> Bool {
        withCore { core, _ in
            core.serves(inode) && core.isEndOpen(of: inode, isLonger: isLonger)
        } ?? false
    }
    /// Requests an immediate commit of the journal. Returns its current position.
    func hurry() -> UInt64 {
        // The journal thread is woken only if it has work.
        let (made, isCommitted) = state.withLock { ($0.core.made, $0.core.untold == 0) }
        if isCommitted { return made }
        return state.update { state in
            state.core.hurry()
            return state.core.made
        }
    }
    private func confirm(
        _ deadline: Deadline, _ mark: (borrowing DelegatedTree) -> UInt64
    ) throws(FileError) {
        let (last, session) = state.withLock { state in
            let last = mark(state.core)
            return (last, state.core.told < last ? state.core.session : nil)
        }
        guard let session else { return }
        state.update { $0.core.hurry() }
        let end = try state.wait(deadline) { state -> FileError?? in
            if state.core.session != session { return .io }
            if state.core.isRefused { return .noSpace }
            return state.core.told >= last ? .some(nil) : nil
        }
        if let end { throw end }
    }

    /// Waits for the entries that affect an inode.
    func confirm(_ inode: InodeID, _ deadline: Deadline) throws(FileError) {
        guard isEnabled else { return }
        try confirm(deadline) { $0.lastChange(of: inode) }
    }
    /// Waits for the entry that created a file.
    func confirmMade(_ inode: InodeID, _ deadline: Deadline) throws(FileError) {
        guard isEnabled else { return }
        try confirm(deadline) { $0.birth(of: inode) }
    }
    /// Records the first chunk that the masters have allocated for a file.
    func learn(_ layout: Layout) { if isEnabled { state.withLock { $0.core.learn(layout) } } }

    /// Commits the journal entries, and returns the cached directories, that must precede a
    /// request.
    func prepare(_ body: MetadataRequest.Body, _ deadline: Deadline) throws(FileError) {
        guard isEnabled else { return }
        switch body {
        case .change(.journal), .change(.reserve), .change(.openSession), .change(.renewSession),
            .change(.releaseOrphans), .change(.closeSession), .change(.access):
            return
        case .change(let change):
            try confirm(deadline)
            if let session { returnCopies(session) { copies, _ in copies.drop(touchedBy: change) } }
        case .query(let query):
            let subjects = query.subjects
            guard !subjects.isEmpty else { return }
            try confirm(deadline) { core in subjects.map { core.lastChange(of: $0) }.max() ?? 0 }
        }
    }

    /// Sends the journal to the masters until `close`. Runs on its own thread. `reportLoss`
    /// receives the inodes whose changes were lost with a session.
    func runJournal(reportLoss: ([InodeID]) -> Void) {
        while !ending.isCancelled {
            guard let session = state.withLock({ $0.session }), !session.isDead else {
                begin(reportLoss)
                continue
            }
            let request = state.wait(atMost: .seconds(1)) { state -> Change? in
                let request = state.core.nextRequest()
                state.isIdle = request == nil
                return request
            }
            guard let request else { continue }
            do throws(FileError) {
                let deadline = Deadline(at: nil, cancellation: ending)
                let outcome = try masters.sendChange(request, session: session, deadline) {}
                if case .reserved(let reservation) = outcome {
                    routes.learn(reservation.sets)
                }
                if !state.update({ $0.core.answered(request, outcome) }) { session.die() }
            } catch {
                state.update { _ = $0.core.answered(request, .failed(error)) }
                _ = state.wait(atMost: Limits.retryFirst * 10) { $0.isClosed ? () : nil }
            }
            _ = state.wait(atMost: Self.pace) { $0.core.isUrgent || $0.isClosed ? () : nil }
        }
    }

    private func begin(_ reportLoss: ([InodeID]) -> Void) {
        let end = BootClock.now() + Limits.requestTimeout
        do throws(FileError) {
            resume(in: try masters.session(Deadline(at: end, cancellation: ending)), reportLoss)
        } catch {
            if error == .accessDenied, state.withLock({ $0.session != nil }) {
                clientLog.error("client key revoked or expired; remount with a valid key")
                resume(in: nil, reportLoss)
            }
            _ = state.wait(atMost: Limits.retryLast) { $0.isClosed ? () : nil }
        }
    }
    /// Reports the unconfirmed changes as lost and starts an empty journal.
    func resume(in session: ClientSession?, _ reportLoss: ([InodeID]) -> Void) {
        let (untold, changed) = state.withLock { ($0.core.untold, $0.core.unconfirmed) }
        let count = changed.isEmpty ? 0 : untold
        if count > 0 {
            clientLog.error("\(count) changes of names and attributes are lost with their session")
            // The loss is reported before any waiting call can take the entries for committed.
            reportLoss(changed)
        }
        state.update { state in
            state.session = session
            state.core.begin(session?.id ?? .none)
            state.copies = DirectoryCopies(of: session?.id ?? .none)
            state.lost += count
        }
    }

    /// Ends `runJournal`.
    func close() {
        ending.cancel()
        state.update { $0.isClosed = true }
    }

    // MARK: Returning delegations

    /// Starts to return recalled directories. Returns those that this client neither holds nor is
    /// about to be granted.
    func recall(_ directories: [InodeID]) -> [InodeID] {
        state.update { state in
            let unknown = state.core.recall(directories, now: BootClock.now())
            return state.pendingGrants > 0 ? [] : unknown
        }
    }
    func dismiss(unusedFor interval: Interval) {
        state.withLock { $0.core.dismiss(unusedSince: BootClock.now() + interval * -1) }
    }
    var backlog: Backlog {
        state.withLock { state in
            Backlog(
                unsent: UInt32(clamping: state.core.untold),
                lost: UInt32(clamping: state.lost))
        }
    }
    /// Waits until a directory is to be returned, for at most `interval`.
    func waitForLeaving(atMost interval: Interval) {
        _ = state.wait(atMost: interval) { state -> Void? in
            state.isClosed || state.core.counts.leaving > 0 ? () : nil
        }
        // The kernel's TTL may still be running, and its expiry wakes no thread.
        _ = state.wait(atMost: .milliseconds(4)) { state -> Void? in
            state.isClosed || !state.core.leaving(now: BootClock.now()).isEmpty ? () : nil
        }
    }
    /// The directories to return, each with its open files that the leader does not know of.
    var leaving: [(directory: InodeID, files: [InodeID])] {
        withCore { core, now in
            core.leaving(now: now).prefix(Limits.unlocks).map { ($0, core.openFiles(in: $0)) }
        } ?? []
    }
    func home(of inode: InodeID) -> InodeID? {
        state.withLock { $0.core.knows(inode) ? $0.core.home(of: inode) : nil }
    }
    /// The locally opened files that a change at the masters affects.
    func openFiles(touchedBy change: Change) -> [InodeID] {
        withCore { core, _ in core.openFiles(touchedBy: change) } ?? []
    }
    /// The files whose content must be settled before a namespace change. Call `moved` afterwards.
    func move(for change: Change) -> [InodeID] {
        withCore { core, _ in
            let files = core.needingContent(for: change)
            core.move(files)
            return files
        } ?? []
    }
    func moved(_ files: [InodeID]) {
        if !files.isEmpty { state.withLock { $0.core.moved(files) } }
    }
    /// Withdraws `openEnd`, because all writes to the file are committed or lost.
    func closeEnd(of inode: InodeID, _ deadline: Deadline) throws(FileError) {
        guard withCore({ core, _ in core.hasEnd(of: inode) }) ?? false else { return }
        _ = try make(.unlock([.end(of: inode)]), deadline, returnsDelegation: false)
    }
    func isOpen(_ inode: InodeID) -> Bool { withCore { core, _ in core.isOpen(inode) } ?? false }
    /// Records access times that the masters have committed.
    func note(_ accesses: [Access]) { state.withLock { $0.core.note(accesses) } }
    func handOver(_ inode: InodeID) { state.withLock { $0.core.handOver(inode) } }
    func didReturn(_ directories: [InodeID]) { state.update { $0.core.gave(directories) } }
}

// Read-only caches of shared directories (K17).
extension DelegationCache {
    // MARK: Queries

    /// Answers from a cached directory. Nil: query the masters.
    func askCopies<Value>(
        _ body: (inout DirectoryCopies, Instant) -> Result<Value, FileError>?
    ) throws(FileError) -> Value? {
        guard isEnabled else { return nil }
        let now = BootClock.now()
        let result = state.withLock { state in
            state.session?.isDead == false ? body(&state.copies, now) : nil
        }
        return try result?.get()
    }

    func askCopies<Value>(
        about inode: InodeID, _ body: (FileTree) throws(FileError) -> Value
    ) throws(FileError) -> Value? { try askCopies { $0.ask(about: inode, now: $1, body) } }

    /// Opens a file of a cached directory, and notifies the leader asynchronously. Returns nil if
    /// the open needs a request.
    func openCopy(of inode: InodeID) -> (ClientSession, Attributes, Layout)? {
        guard isEnabled else { return nil }
        let now = BootClock.now()
        return state.withLock { state in
            guard let session = state.session, !session.isDead else { return nil }
            guard
                case .success((let attributes, let layout))? = state.copies.place(
                    of: inode, now: now),
                attributes.kind == .file
            else { return nil }
            let number = pendingOpens.begin()
            // Sent under the lock, so that the directory cannot be returned first.
            masters.post(.open(inode), session: session) { [pendingOpens] reply in
                let isConfirmed = if case .outcome(.opened)? = reply { true } else { false }
                pendingOpens.end(number, inode, isConfirmed: isConfirmed)
            }
            return (session, attributes, layout)
        }
    }
    /// Returns false if the leader may not know all open files. It must then wait until the cached
    /// directories expire.
    private func awaitOpens(_ session: ClientSession) -> Bool {
        let lost = pendingOpens.drain()
        for inode in lost ?? [] {
            let deadline = Deadline(Limits.requestTimeout)
            guard (try? prepare(.query(.open(inode)), deadline)) != nil else { continue }
            _ = try? masters.sendQuery(.open(inode), session: session, deadline)
        }
        return lost != nil
    }

    // MARK: Caching and returning

    /// Caches a directory if that is worthwhile. `ask` fetches it, with the cache's number and the
    /// leader's ballot.
    func copy(
        _ directory: InodeID,
        _ ask: (ClientSession, _ number: UInt64, _ leader: UInt64) -> (
            Attributes, DirectoryContent
        )?
    ) -> Bool {
        let wish = state.withLock { state -> (ClientSession, UInt64, UInt64)? in
            guard let session = state.session, !session.isDead,
                state.core.isWorthCopying(directory, now: BootClock.now()),
                let number = state.copies.wish(for: directory)
            else { return nil }
            return (session, number, state.copies.leader)
        }
        guard let (session, number, leader) = wish else { return false }
        let found = ask(session, number, leader)
        let isHere = state.withLock { state in
            state.session === session
                && state.copies.came(directory, number, found, now: BootClock.now())
        }
        if !isHere { masters.post(.unshare([directory], through: number), session: session) }
        return isHere
    }
    func isWorthCopying(_ directory: Attributes) -> Bool {
        state.withLock { $0.core.isWorthCopying(directory.inode, names: directory.size) }
    }
    /// The leadership under which directories are cached, or 0 if there is none.
    var leader: UInt64 { state.withLock { $0.copies.leader } }
    /// The session in which to poll for recalls, with or without cached directories.
    var watched: ClientSession? { isEnabled ? session : masters.liveSession }
    /// Applies the recalls of cached directories from a poll that was sent at `asked`.
    func applyRecalls(
        _ leader: UInt64, _ wanted: [InodeID], asked: Instant, _ session: ClientSession
    ) {
        if !isEnabled {
            state.update { state in
                guard state.session !== session else { return }
                (state.session, state.copies) = (session, DirectoryCopies(of: session.id))
            }
        }
        returnCopies(session) { copies, now in
            copies.heard(leader, wanted, asked: asked, now: now)
        }
    }
    /// Returns cached directories, after the leader has confirmed all opens made from them (K13).
    private func returnCopies(
        _ session: ClientSession, _ body: (inout DirectoryCopies, Instant) -> [InodeID]
    ) {
        let (gone, number) = state.withLock { state -> ([InodeID], UInt64) in
            guard state.session === session else { return ([], 0) }
            let gone = body(&state.copies, BootClock.now())
            return (gone, state.copies.number)
        }
        guard !gone.isEmpty, awaitOpens(session) else { return }
        masters.post(.unshare(gone, through: number), session: session)
    }
}
