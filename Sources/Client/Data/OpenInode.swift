// One file that is open here: everything the client knows of it and has not given back yet.
//
// Invariants:
//  1. All handles of a file share one, so that each sees the others' writes at once.
//  2. Calls that write bytes or truncate take turns, in which an appending write sees the end of
//     the file; reads, flushes and attributes never wait for a turn.
//  3. Attributes only go forward: an answer older than the newest one known changes nothing.
//  4. Nothing is read while a size could meet chunks of another content: attributes and layout
//     that came in different answers are torn until one answer has both.

import Base
import Caching
import Platform

/// A file that is open; shared by its handles, the flusher and answers from the network.
final class OpenInode: Sendable {

    let inode: InodeID
    let state: Monitor<InodeState>
    private let budget: WriteBudget
    /// Weak, because the list retains dirty files.
    private weak let flushList: FlushList?
    private let losses: LossLog

    init(
        _ attributes: Attributes, _ layout: Layout, session: ClientSession, data: DataPath
    ) {
        inode = attributes.inode
        budget = data.budget
        flushList = data.flushList
        losses = data.losses
        state = Monitor(InodeState(attributes, layout, session, data.invalidations), rank: .inode)
    }

    var session: ClientSession { state.withLock { $0.session } }
    var flags: InodeFlags { state.withLock { $0.attributes.flags } }

    /// Changes the write buffer, wakes who waits for it, keeps the accounts and tells of losses.
    func change<Result>(_ body: (inout InodeState) -> Result) -> Result {
        var (delta, mustList) = (0, false)
        let result = state.update { state -> Result in
            let (before, wasDeferred) = (state.buffer.accounts, state.buffer.isDeferred)
            let result = body(&state)
            mustList = !state.buffer.isClean && state.writes.enterFlushList()
            let after = state.buffer.accounts
            delta = after.bytes - before.bytes
            // Record a loss under the lock, before a waiting sync can see the buffer clean.
            if after.failures > before.failures {
                state.writes.noteLoss()
                budget.noteLoss()
                report(lostBytes: after.lost - before.lost, state, wasDeferred: wasDeferred)
            }
            if wasDeferred != state.buffer.isDeferred {
                flushList?.countDeferred(wasDeferred ? -1 : 1)
            }
            return result
        }
        if delta != 0 { budget.adjust(inode, by: delta) }
        if mustList { flushList?.add(self) }
        return result
    }

    private func report(lostBytes count: Int, _ state: InodeState, wasDeferred: Bool) {
        guard count > 0, let error = state.buffer.lastFailure, error != .stale, !state.isRemoved
        else { return }
        let description = "\(count) written bytes are lost: \(error)"
        if wasDeferred || state.handles.writers == 0 {
            losses.record(inode, error, description)
        } else {
            losses.log(inode, description)
        }
    }

    /// The cell answered one extent.
    func answer(_ block: FileBlock, _ outcome: ExtentOutcome) {
        let wantsFlusher = change { state -> Bool in
            state.buffer.answer(block, outcome)
            return state.buffer.hasReady || state.buffer.isStranded
                || state.buffer.unsettledBytes >= budget.settleBytes
        }
        if wantsFlusher { flushList?.wake() }
    }

    /// Its last name went: what nobody can read any more need not be written.
    func discardIfUnused() {
        change { state in
            if state.handles.users == 0 { state.buffer.abandon(nil) }
        }
    }
    /// The masters do not have the file. Only its open handles can miss the buffered data.
    func abandonMissing() {
        change { state in
            state.markRemoved()
            state.buffer.abandon(state.handles.users > 0 ? .io : nil)
        }
    }

    /// Takes the turn to write or truncate. Errors: interrupted, timedOut.
    func beginWrite(_ deadline: Deadline) throws(FileError) {
        try state.wait(deadline) { state -> Void? in
            state.pages.prefills == 0 && state.writes.beginWrite() ? () : nil
        }
    }
    func endWrite() { state.update { $0.writes.endWrite() } }

    /// Nobody else tells the masters where the file ends, until `endExtend`. Errors: interrupted,
    /// timedOut.
    func beginExtend(_ deadline: Deadline) throws(FileError) {
        try state.wait(deadline) { state -> Void? in
            state.writes.beginExtend() ? () : nil
        }
    }
    func endExtend() { state.update { $0.writes.endExtend() } }
}
