// A file that is open in this client.
//
// Invariants:
//  1. All handles of a file share one `OpenInode`, so each sees the others' writes at once.
//  2. Writes and truncations are serialized by `beginWrite`, so an append sees the end of the file.
//     Reads, flushes and attribute calls never wait for that.
//  3. Attributes only advance. A reply older than the newest known one changes nothing.
//  4. No read combines a size with chunks of other content. Attributes and a layout from different
//     replies are inconsistent until one reply contains both.
//  5. Only `change` can buffer, settle or lose a write, so the accounts always follow the buffer.
//
// Other modules cannot see the state. They use the methods in `OpenInodeCalls.swift` and
// `OpenInodePages.swift`.

package import Base
import ClientMetadata
import ClientPure
package import ClientSessions
import Platform

/// Shared by the file's handles, the write-back thread and network callbacks.
package final class OpenInode: Sendable {
    package let inode: InodeID
    private let state: Monitor<InodeState>
    private let budget: WriteBudget
    /// Weak, because the list retains dirty files.
    private weak let flushList: FlushList?
    let losses: LossLog
    private let grants: Grants
    private let names: NameHints
    private let recovery: RecoveryLog?

    init(_ version: FileVersion, data: DataPath) {
        inode = version.attributes.inode
        (budget, grants) = (data.budget, data.grants)
        flushList = data.flushList
        (losses, names, recovery) = (data.losses, data.names, data.recovery)
        let layout = version.layout
        var first = InodeState(version.attributes, layout, version.session, epoch: version.epoch)
        if let chain = version.presumedChain {
            first.learn(chain, layout, of: 0, version: first.map.layers.version)
        }
        state = Monitor(first, rank: .inode)
    }

    // MARK: Access to the state

    @inline(__always) func inspect<Result>(_ body: (borrowing InodeState) -> Result) -> Result {
        state.withLock { body($0) }
    }

    /// Updates bookkeeping for which no thread waits. Traps if that affects the accounts.
    @inline(__always) func note<Result>(_ body: (inout InodeState) -> Result) -> Result {
        state.withLock { state in
            let before = state.buffer.accounts
            defer { precondition(state.buffer.accounts == before, "a note has changed the buffer") }
            return body(&state)
        }
    }

    /// Waits until `body`, which may make notes, returns a value. Errors: interrupted, timedOut.
    func wait<Result>(_ deadline: Deadline, _ body: (inout InodeState) -> Result?)
        throws(FileError) -> Result
    {
        try state.wait(deadline, body)
    }
    func wait<Result>(for body: (inout InodeState) -> Result?) -> Result { state.wait(for: body) }
    /// Returns whether the condition has come true in time.
    @discardableResult func wait(atMost interval: Interval, until isDone: (InodeState) -> Bool)
        -> Bool
    {
        state.wait(atMost: interval) { isDone($0) ? () : nil } != nil
    }

    /// Makes any change. Wakes waiting threads, updates the budget and records losses.
    func change<Result>(_ body: (inout InodeState) -> Result) -> Result {
        var (delta, mustList) = (0, false)
        var ended: (isStored: Bool, session: ClientSession)?
        let result = state.update { state -> Result in
            let (before, wasDeferred) = (state.buffer.accounts, state.buffer.isDeferred)
            let result = body(&state)
            if state.buffer.hasGaps { state.buffer.closeGaps(beyond: state.attributes.size) }
            if let isStored = state.advancePrecedence() { ended = (isStored, state.session) }
            mustList = !state.buffer.isClean && state.writes.enterFlushList()
            let after = state.buffer.accounts
            delta = after.bytes - before.bytes
            // Record a loss under the lock, before a waiting sync can see the buffer clean.
            if after.failures > before.failures {
                state.writes.noteLoss()
                state.pages.retention.markDiverged()
                losses.noteAny()
                report(lostBytes: after.lost - before.lost, state, wasDeferred: wasDeferred)
            }
            record(&state)
            if wasDeferred != state.buffer.isDeferred {
                flushList?.countDeferred(wasDeferred ? -1 : 1)
            }
            return result
        }
        if delta != 0 { budget.adjust(inode, by: delta) }
        if mustList { flushList?.add(self) }
        if let ended {
            grants.endDependency(on: inode, isStored: ended.isStored, in: ended.session)
        }
        return result
    }

    // MARK: Errors and the recovery log

    /// Makes the handles report a loss of which the `LossLog` knows already.
    func failHandles() {
        state.update { state in
            state.buffer.noteLoss()
            record(&state)
        }
    }
    /// Adds the first reference. `hasLoss` means that the last close has left a loss unreported.
    func enterTable(_ pages: PageLedger, hasLoss: Bool) {
        state.withLock { state in
            state.handles.retain()
            if hasLoss {
                state.buffer.noteLoss()
                record(&state)
            }
            pages.restore(inode, &state)
        }
    }

    /// Brings the recovery log up to date with the write buffer.
    private func record(_ state: inout InodeState) {
        if let recovery { state.records.update(inode, state.buffer, recovery, names) }
    }
    /// Lets a successor know that the kernel's size of the file is not too large (K34). An outdated
    /// record is harmless, so it is only written at an open, a truncation and a suspension.
    package func recordSize() {
        guard let recovery else { return }
        state.withLock { state in
            let isBounded = state.pages.order.sizeBound <= state.size
            state.records.noteSize(
                of: inode, truncation: isBounded ? state.map.truncation : nil, recovery)
        }
    }
    /// The errors that handles have taken so far have reached their programs.
    func confirmReports() {
        guard let recovery else { return }
        state.withLock {
            $0.records.noteReported($0.writes.reportedFailures, of: inode, $0.buffer, recovery)
        }
    }
    /// Continues with the errors that the file had in an earlier process.
    package func inherit(_ count: UInt64, reported: UInt64, _ error: FileError) {
        state.withLock { state in
            state.buffer.inherit(failures: count, error)
            state.writes.noteReported(reported)
            record(&state)
        }
        confirmReports()
    }

    private func report(lostBytes count: Int, _ state: InodeState, wasDeferred: Bool) {
        guard count > 0, let error = state.buffer.lastFailure, error != .stale, !state.isRemoved
        else { return }
        let cause = error == .noSpace ? "a disk is full (martlet health)" : "\(error)"
        let description = "at least \(count) written bytes are lost: \(cause)"
        if wasDeferred || state.handles.writers == 0 {
            losses.record(inode, error, description)
        } else {
            losses.note(inode, error, description)
        }
    }

    // MARK: Writes

    /// Applies the reply for one extent.
    func answer(_ block: FileBlock, truncation: UInt32, _ outcome: ExtentOutcome) {
        let wantsFlusher = change { state -> Bool in
            if case .done = outcome { state.noteWritten(block, truncation: truncation) }
            state.buffer.answer(block, outcome)
            return state.buffer.hasReady || state.buffer.isStranded
                || state.buffer.unsettledBytes >= budget.settleBytes
        }
        if wantsFlusher { flushList?.wake() }
    }

    /// Discards the buffered writes of a removed file that has no handle left.
    package func discardIfUnused() {
        change { state in
            if state.handles.users == 0, state.writes.precedence != .inFlight {
                state.buffer.abandon(nil)
            }
        }
    }
    /// The masters do not have the file. Only its open handles can miss the buffered data.
    func abandonMissing() {
        change { state in
            state.markRemoved()
            state.buffer.abandon(state.handles.users > 0 ? .io : nil)
        }
    }

    /// Excludes other writes and truncations until `endWrite`. Errors: interrupted, timedOut.
    func beginWrite(_ deadline: Deadline) throws(FileError) {
        try state.wait(deadline) { state -> Void? in
            state.pages.prefills == 0 && state.writes.precedence == nil && state.writes.beginWrite()
                ? () : nil
        }
    }
    func endWrite() { state.update { $0.writes.endWrite() } }

    /// Excludes other commits of the size until `endExtend`. Errors: interrupted, timedOut.
    func beginExtend(_ deadline: Deadline) throws(FileError) {
        try state.wait(deadline) { state -> Void? in
            state.writes.beginExtend() ? () : nil
        }
    }
    func endExtend() { state.update { $0.writes.endExtend() } }
    /// Waits until no commit is in progress, and returns the number of commits so far.
    package func awaitCommits(_ deadline: Deadline) throws(FileError) -> Int {
        try state.wait(deadline) { $0.writes.finishedCommits }
    }
}
