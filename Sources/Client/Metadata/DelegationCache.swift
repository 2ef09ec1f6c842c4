// Directories that are delegated to this client (K1). Changes to them are applied locally, and sent
// to the masters in a journal.
//
// Invariants:
//  1. The lock is held only for one step of the pure core.
//  2. A change reaches the masters after all earlier journal entries. A query reaches them after
//     the entries that affect its subject.
//  3. Entries that are lost with a session are logged, and reported by the next sync or close of an
//     affected file.

import Base
import ClientPure
import ClientSessions
import FileTree
import Logging
import Platform

/// Answers queries and makes changes without a request to the masters.
final class DelegationCache: Sendable {
    private struct State {
        var core = DelegatedTree()
        /// The session that holds the delegations and the journal.
        var session: ClientSession?
        /// The journal thread is waiting for work.
        var isIdle = false
        var isClosed = false
        /// The number of journal entries that were lost with their sessions.
        var lost = 0
        /// The number of the last of them.
        var lastLost: UInt64 = 0
        /// Whether calls may return before their entries are committed (K46).
        var writesBack = true
        /// Requests in flight that create a delegated directory.
        var pendingGrants = 0
        /// Calls inside `remotely`. No new one starts while `isAcquiring`.
        var remoteCalls = 0
        var isAcquiring = false
        /// The files of the calls inside `locking`.
        var lockCalls: [InodeID] = []
        /// The locks for which local threads are waiting.
        var waits: [FileLock] = []
        var records: JournalRecords?
    }
    /// Journal entries are batched for this long, unless a call waits for them.
    private static let pace = Interval.milliseconds(50)
    /// A directory is acquired only if all remote calls end within this time.
    private static let drainTimeout = Interval.milliseconds(20)

    private let masters: MasterSession
    private let state: Monitor<State>
    private let ending = Cancellation()
    /// Whether the client uses delegations.
    let isEnabled: Bool
    private let writeLeases: WriteLeases
    private let quotas: OwnerQuotas

    init(
        masters: MasterSession, names: NameHints, writeLeases: WriteLeases, quotas: OwnerQuotas,
        isEnabled: Bool
    ) {
        self.quotas = quotas
        let records = masters.recovery.map { JournalRecords($0, names) }
        state = Monitor(State(records: records), rank: .table)
        self.masters = masters
        self.isEnabled = isEnabled
        self.writeLeases = writeLeases
    }

    /// Runs `body` under the lock, unless the journal has left `session`.
    func withCore<Value>(in session: ClientSession, _ body: (inout DelegatedTree) -> Value)
        -> Value?
    {
        state.withLock { $0.session === session ? body(&$0.core) : nil }
    }
    /// Runs `body` under the lock. Returns nil if there is no live session.
    func withCore<Value>(_ body: (inout DelegatedTree) -> Value?) -> Value? {
        guard isEnabled else { return nil }
        return state.withLock { $0.session?.isDead == false ? body(&$0.core) : nil }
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
        withCore { core in reported.map { $0.flatMap { core.amended($0) } } } ?? reported
    }
    func serves(_ inode: InodeID) -> Bool { withCore { core in core.serves(inode) } ?? false }
    func mayHaveJournaled(_ inode: InodeID) -> Bool {
        state.withLock { $0.core.mayHaveJournaled(inode) }
    }

    // MARK: Changes

    /// Makes a change locally. Returns nil if the masters must make it; with `returnsDelegation`,
    /// the affected directories are then returned. The author is the caller, unless `writer` is
    /// given. Errors: those of the change, quota, interrupted, timedOut.
    func make(
        _ change: Change, _ deadline: Deadline, returnsDelegation: Bool = true,
        isRecoverable: Bool = false, writer: Author? = nil
    ) throws(FileError) -> Outcome? {
        guard isEnabled else { return nil }
        var pass: WritePass?
        defer { if let pass { writeLeases.leave(pass) } }
        var (made, missing) = try apply(change, deadline, isRecoverable, writer, hasPass: false)
        while let need = missing, need.kind != .optional {
            if let old = exchange(&pass, with: nil) { writeLeases.leave(old) }
            do throws(FileError) {
                pass = try lease(for: need, deadline)
            } catch {
                // The masters make the changes in a volume that is being removed.
                guard error == .notFound else { throw error }
                break
            }
            (made, missing) = try apply(
                change, deadline, isRecoverable, writer, hasPass: pass != nil)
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
    /// Applies a change to the core, or returns the write lease that is missing for that.
    private func apply(
        _ change: Change, _ deadline: Deadline, _ isRecoverable: Bool, _ writer: Author?,
        hasPass: Bool
    ) throws(FileError) -> (Local<Outcome>, LeaseNeed?) {
        let (date, start) = (masters.writeTime(), BootClock.now())
        let key = masters.ownKey
        var (author, buffered) = (writer, 0 as UInt64)
        if writeLeases.isUsed, change.hasAuthor {
            author = writer ?? masters.author?()
            if case .setAttributes(let inode, let new) = change, new.namesOwner {
                buffered = quotas.bufferedGrowth(of: inode)
            }
        }
        return try state.wait(deadline) { state -> (Local<Outcome>, LeaseNeed?)? in
            let now = BootClock.now()
            let time = date + (now - start)
            guard let session = state.session, !session.isDead,
                let change = state.core.squashed(change, by: key)
            else { return (.masters, nil) }
            // Wait for the next renewal: the journal of an expired session would be lost.
            guard session.hasLease(at: now) else { return nil }
            var need = state.core.leaseNeed(of: change)
            need?.charge.usage.bytes += buffered
            let terms = need.flatMap { writeLeases.admit($0, in: session, hasPass: hasPass) }
            if need != nil, terms == nil { return (.masters, need) }
            let tenure = need?.charge.isEmpty == false ? terms?.tenure : nil
            if let need, let tenure, !quotas.fits(need.charge, in: tenure, now: now) {
                return (.masters, need)
            }
            state.core.placing = (isAllowed: session.isUpgraded, isCertain: !state.writesBack)
            let made = state.core.make(
                change, at: time, now: now, isRecoverable: isRecoverable, terms: terms,
                by: need == nil ? nil : author)
            if case .later = made { return nil }
            state.records?.noteChanges(in: state.core)
            if let need, case .done(let outcome) = made, outcome.isSuccess {
                writeLeases.spend(need)
                if tenure != nil { quotas.add(need.charge, now: now) }
            }
            return (made, nil)
        }
    }
    private func lease(for need: LeaseNeed, _ deadline: Deadline) throws(FileError)
        -> WritePass?
    {
        if need.kind == .continuation {
            try writeLeases.hold(need.volume, deadline)
            return nil
        }
        // A conversion recalls the directories whose labels it changes.
        let label = VolumeLabel(volume: need.volume, epoch: writeLeases.epoch)
        let pass = try enterVolume(
            label, need: VolumeUsage(files: need.files), need.charge, deadline)
        // `apply` takes the room together with the change.
        if let pass, !pass.charge.isEmpty { quotas.end(pass.charge, used: .zero) }
        return pass
    }
    /// Like `WriteLeases.enter`, and also reserves the room of the owners (Q3).
    func enterVolume(
        _ label: VolumeLabel, need: VolumeUsage, _ charge: OwnerCharge, _ deadline: Deadline
    ) throws(FileError) -> WritePass? {
        while true {
            guard var pass = try enterVolume(label, need: need, deadline) else { return nil }
            guard let tenure = pass.tenure, !charge.isEmpty else { return pass }
            pass.charge = charge
            if quotas.begin(charge, in: tenure) { return pass }
            writeLeases.leave(pass, unused: pass.bytes)
            try quotas.obtain(charge, in: tenure, deadline)
        }
    }
    /// Removals in the journal count before a quota is reported (V8).
    private func enterVolume(_ label: VolumeLabel, need: VolumeUsage, _ deadline: Deadline)
        throws(FileError) -> WritePass?
    {
        do throws(FileError) {
            return try writeLeases.enter(label, need: need, deadline)
        } catch {
            guard error == .quota, isEnabled else { throw error }
            try confirm(deadline) { $0.made }
            return try writeLeases.enter(label, need: need, deadline)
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
        defer { state.withLock { $0.waits.removeOne(wish) } }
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
    func wake() {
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

    /// The session, if it may request existing directories and files.
    var grantSession: ClientSession? {
        state.withLock { state in
            state.session?.isDead == false && !state.core.isOff ? state.session : nil
        }
    }
    /// Waits until the journal has a session. Errors: interrupted, timedOut.
    func awaitSession(_ deadline: Deadline) throws(FileError) {
        if isEnabled { try state.wait(deadline) { $0.session?.isDead == false ? () : nil } }
    }
    /// Reads the state of the delegations. Returns nil if there is no live session.
    func inspect<Value>(_ body: (borrowing DelegatedTree) -> Value?) -> Value? {
        withCore { core in body(core) }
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

    /// Like `remotely`, for a change of a file's locks. That can wait long at the masters, so it
    /// keeps only the file's own directory from being acquired. An acquisition may be waiting for
    /// an append to end, so the request for an append right never `waits`.
    func locking<Value>(
        _ file: InodeID, waits: Bool, _ deadline: Deadline, _ body: () throws(FileError) -> Value
    ) throws(FileError) -> Value {
        guard isEnabled else { return try body() }
        try state.wait(deadline) { waits && $0.isAcquiring ? nil : $0.lockCalls.append(file) }
        defer { state.withLock { $0.lockCalls.removeOne(file) } }
        return try body()
    }
    var lockCalls: [InodeID] { state.withLock { $0.lockCalls } }

    /// Runs `body`, which adds or removes directory content, while no remote call is in progress.
    /// Returns nil if that moment does not come soon.
    @discardableResult func exclusively<Value>(_ body: (ClientSession) -> Value) -> Value? {
        guard state.withLock({ !exchange(&$0.isAcquiring, with: true) }) else { return nil }
        defer { state.update { $0.isAcquiring = false } }
        let session = state.wait(atMost: Self.drainTimeout) { state -> ClientSession? in
            state.remoteCalls == 0 && state.session?.isDead == false ? state.session : nil
        }
        return session.map(body)
    }
    /// Changes the content from within `exclusively`. Returns false if the session has ended.
    @discardableResult func update(
        in session: ClientSession, _ body: (inout DelegatedTree, Instant) -> Void
    ) -> Bool {
        state.update { state in
            guard state.session === session, !session.isDead else { return false }
            body(&state.core, BootClock.now())
            return true
        }
    }

    /// See `Grants.changeAtMasters`.
    func suspending(
        _ inode: InodeID, _ deadline: Deadline,
        _ request: () throws(FileError) -> (Attributes, Layout)?
    ) throws(FileError) -> (Attributes, Layout)? {
        guard isEnabled else { return try request() }
        return try remotely(deadline) { () throws(FileError) in
            let isClosed = try state.wait(deadline) { $0.core.close(inode) }
            var result: (Attributes, Layout)?
            defer {
                if isClosed {
                    state.update { $0.core.open(inode, learning: result?.0, result?.1) }
                }
            }
            result = try request()
            return result
        }
    }

    /// Pins the delegation of an inode until `leave`. Returns its directory, or nil if the inode is
    /// not delegated.
    func enter(_ inode: InodeID) -> InodeID? { withCore { core in core.enter(inode) } }
    /// Like `enter`. Also returns the time for which the kernel may cache the reply.
    func enterWithTTL(_ inode: InodeID) -> (directory: InodeID, ttl: Interval)? {
        withLeasedCore { core, now in
            guard let ttl = core.home(of: inode).flatMap({ core.kernelTTL(in: $0, now: now) })
            else {
                return nil
            }
            return core.enter(inode).map { ($0, ttl) }
        }
    }
    func leave(_ directory: InodeID, ttl: Interval = .zero) {
        let now = BootClock.now()
        let isAwaited = state.withLock { state in
            state.core.leave(directory, now: now, ttl: ttl)
            return state.core.counts.leaving > 0
        }
        if isAwaited { state.wakeAll() }
    }

    /// Returns whether the close has deleted the file.
    func closeFile(_ inode: InodeID, isRetained: Bool) -> Bool {
        guard isEnabled else { return false }
        defer { wake() }
        return state.withLock { $0.core.closeFile(inode, isRetained: isRetained) }
    }
    func endAdoption(of file: InodeID, isRetained: Bool) {
        state.withLock { $0.core.endAdoption(of: file, isRetained: isRetained) }
        wake()
    }

    /// Releases removed files. Returns those that only the masters can release.
    func releaseOrphans(_ inodes: [InodeID]) -> [InodeID] {
        defer { wake() }
        return withCore { core in core.releaseOrphans(inodes) } ?? inodes
    }

    func placeNewFiles(in sets: [SetID]) { state.withLock { $0.core.placeNewFiles(in: sets) } }

    // MARK: The journal

    var writesBack: Bool {
        get { state.withLock { $0.writesBack } }
        set { state.withLock { $0.writesBack = newValue } }
    }
    /// The numbers of the last entry, the last confirmed one, and the last lost one.
    var position: JournalPosition {
        state.withLock {
            JournalPosition(made: $0.core.made, confirmed: $0.core.told, lost: $0.lastLost)
        }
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
    /// Waits until the entries up to `mark` are committed. Errors: io (they were lost), noSpace,
    /// interrupted, timedOut.
    func confirm(_ deadline: Deadline, through mark: (inout DelegatedTree) -> UInt64)
        throws(FileError)
    {
        guard isEnabled else { return }
        let (last, session) = state.withLock { state in
            let last = mark(&state.core)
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

    /// Records the first chunk that the masters have allocated for a file.
    func learn(_ layout: Layout) { if isEnabled { state.withLock { $0.core.learn(layout) } } }

    /// Sends the journal to the masters until `close`. Runs on its own thread.
    func runJournal(reportingTo files: any OpenFiles) {
        while !ending.isCancelled {
            guard let session = state.withLock({ $0.session }), !session.isDead else {
                begin(files)
                continue
            }
            let request = state.wait(atMost: .seconds(1)) { state -> Change?? in
                if state.isClosed { return .some(nil) }
                guard let request = state.core.nextRequest() else {
                    state.isIdle = true
                    return nil
                }
                state.isIdle = false
                return request
            }
            guard case let request?? = request else { continue }
            do throws(FileError) {
                let deadline = Deadline(at: nil, cancellation: ending)
                let outcome = try masters.send(request, in: session, deadline)
                    .annotatedOutcome().outcome
                let isLive = state.update { state in
                    defer { state.records?.noteCommit(in: state.core) }
                    return state.core.answered(request, outcome)
                }
                if !isLive { session.die() }
            } catch {
                state.update { _ = $0.core.answered(request, .failed(error)) }
                _ = state.wait(atMost: Limits.retryFirst * 10) { $0.isClosed ? () : nil }
            }
            _ = state.wait(atMost: Self.pace) { $0.core.isUrgent || $0.isClosed ? () : nil }
        }
    }

    private func begin(_ files: any OpenFiles) {
        let end = BootClock.now() + Limits.requestTimeout
        do throws(FileError) {
            let deadline = Deadline(at: end, cancellation: ending)
            let session = try masters.session(deadline)
            // After a failure, the next renewal asks again.
            try? masters.learnUpgrade(session, deadline)
            resume(in: session, files)
        } catch {
            if error == .accessDenied, state.withLock({ $0.session != nil }) {
                if masters.lockRefusal == nil {
                    clientLog.error("client key revoked or expired; remount with a valid key")
                }
                resume(in: nil, files)
            }
            _ = state.wait(atMost: Limits.retryLast) { $0.isClosed ? () : nil }
        }
    }
    /// Reports the unconfirmed changes as lost and starts an empty journal.
    func resume(in session: ClientSession?, _ files: any OpenFiles) {
        let (untold, changed) = state.withLock { ($0.core.untold, $0.core.unconfirmed) }
        let count = changed.isEmpty ? 0 : untold
        if count > 0 {
            clientLog.error("\(count) changes of names and attributes are lost with their session")
            // The loss is reported before any waiting call can take the entries for committed.
            files.reportLoss(
                of: changed, in: state.withLock { $0.core.unconfirmedDirectories },
                "unconfirmed changes are lost with the session")
        }
        state.update { state in
            if count > 0 { state.lastLost = state.core.made }
            state.session = session
            state.core.begin(session?.id ?? .none)
            state.records?.noteCommit(in: state.core)
            state.lost += count
        }
    }

    /// Ends `runJournal`.
    func close() {
        ending.cancel()
        state.update { $0.isClosed = true }
    }

    // MARK: Returning delegations

    /// Starts to return the recalled directories that this client holds.
    func recall(_ directories: [InodeID]) {
        guard !directories.isEmpty else { return }
        state.update { $0.core.recall(directories, now: BootClock.now()) }
    }
    /// The inodes that this client neither holds as directories nor is about to be granted.
    func unknown(_ inodes: [InodeID]) -> [InodeID] {
        state.withLock { $0.pendingGrants > 0 ? [] : $0.core.unknown(inodes) }
    }
    func recallIdle() { state.withLock { $0.core.recallIdle(now: BootClock.now()) } }
    var backlog: Backlog {
        state.withLock { state in
            Backlog(
                unsent: UInt32(clamping: state.core.untold),
                lost: UInt32(clamping: state.lost))
        }
    }
    /// Waits until a directory is to be returned, for at most `interval`. Returns the recalled
    /// directories that are still served.
    func waitForRecalls(atMost interval: Interval) -> [InodeID] {
        state.wait(atMost: interval) { state -> [InodeID]? in
            if state.isClosed { return [] }
            guard state.core.counts.leaving > 0, state.session?.isDead == false else { return nil }
            let recalled = state.core.recalledDirectories
            return recalled.isEmpty && state.core.leaving.isEmpty ? nil : recalled
        } ?? []
    }
    /// Stops serving directories. Returns all that can be returned now, each with its open files
    /// that the leader does not know of.
    func stopServing(_ directories: [InodeID]) -> [(
        directory: InodeID, cachedUntil: Instant, files: [InodeID]
    )] {
        withCore { core in
            core.stopServing(directories)
            return core.leaving.prefix(Limits.unlocks).map {
                ($0.directory, $0.cachedUntil, core.openFiles(in: $0.directory))
            }
        } ?? []
    }
    /// Returns delegations in the journal's next batch. Returns false if no batch is pending.
    func journalReturn(of directories: [InodeID], in session: ClientSession) -> Bool {
        state.withLock { $0.session === session && $0.core.journalReturn(of: directories) }
    }
    func home(of inode: InodeID) -> InodeID? {
        state.withLock { $0.core.knows(inode) ? $0.core.home(of: inode) : nil }
    }
    /// The files whose content must be settled before a namespace change. Call `moved` afterwards.
    func move(for change: Change) -> [InodeID] {
        withCore { core in
            let files = core.needingContent(for: change)
            core.move(files)
            return files
        } ?? []
    }
    func moved(_ files: [InodeID]) {
        if !files.isEmpty { state.withLock { $0.core.moved(files) } }
    }
    /// Withdraws an open end, because all writes to the file are committed or lost.
    func closeEnd(of inode: InodeID, _ deadline: Deadline) throws(FileError) {
        guard withCore({ core in core.hasEnd(of: inode) }) ?? false else { return }
        _ = try make(.unlock([.end(of: inode)]), deadline, returnsDelegation: false)
    }
    /// Records access times that the masters have committed.
    func note(_ accesses: [Access]) { state.withLock { $0.core.note(accesses) } }
    func handOver(_ inode: InodeID) { state.withLock { $0.core.handOver(inode) } }
    func didReturn(_ directories: [InodeID]) {
        state.update { $0.core.gave(directories, now: BootClock.now()) }
    }
    /// Delays a rename at the masters until the kernel no longer caches the name that it moves.
    func awaitKernel(before change: Change, _ deadline: Deadline) throws(FileError) {
        guard isEnabled else { return }
        let now = BootClock.now()
        let end = state.withLock { $0.core.cacheEnd(ofNamesMovedBy: change, now: now) }
        if now < end { try deadline.pause(end - now) }
    }
}
