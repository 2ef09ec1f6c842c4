// Changes that were lost after their calls had succeeded (K6). Each loss is logged with its path,
// and fails the next sync that covers it.

package import Base
import ClientMetadata
package import ClientSessions
import Logging
import Platform
import Synchronization
import Wire

package final class LossLog: Sendable {
    private struct State {
        var pending: PendingErrors
        var count = 0
        var firstPaths: [String] = []
        var counted = RecentTable<InodeID, Bool>(generation: 16_384)
        var noted = RecentTable<InodeID, Instant>(generation: 256)
        var error = FileError.io
        /// The next sync of the whole client fails, and the next sync of all its names.
        var failsSync = false
        var failsNameSync = false
        /// Destructive calls fail if they begin before this time.
        var removalsResume = Instant.zero
        /// False until a takeover has decided whether the predecessor's refusal continues.
        var knowsRemovalPause: Bool
        var resumedRecord = RecoveryLog.Entry.none
        var summaryRecord = RecoveryLog.Entry.none
    }
    private static let logPause = Interval.seconds(10)
    private static let removalPause = Interval.seconds(5)

    private let names: NameHints
    private let recovery: RecoveryLog?
    private let state: Locked<State>
    private let hasFailed = Atomic<Bool>(false)
    /// The content of lost files.
    package let salvage: Salvage
    package let links: UnconfirmedLinks

    init(names: NameHints, recovery: RecoveryLog?, salvage: Salvage) {
        (self.names, self.recovery, self.salvage) = (names, recovery, salvage)
        links = UnconfirmedLinks(recovery: recovery)
        let isFirst = recovery?.hasPredecessor != true
        state = Locked(State(pending: PendingErrors(recovery), knowsRemovalPause: isFirst))
    }

    // MARK: Losses

    /// Whether any write has been lost, including those that a handle reports by itself.
    package var hasAny: Bool { hasFailed.load(ordering: .relaxed) }
    package func noteAny() { hasFailed.store(true, ordering: .relaxed) }

    /// Logs a loss that an open descriptor will report. A file's blocks fail one by one, so further
    /// losses of the file are not logged for a while.
    func note(_ inode: InodeID, _ error: FileError, _ description: String) {
        let now = BootClock.now()
        let isNew = state.withLock { state in
            state.pending.add(error, to: inode, .content)
            if let last = state.noted[inode], now - last < Self.logPause { return false }
            state.noted.set(inode, to: now)
            return true
        }
        if isNew { log(inode, description) }
    }

    private func log(_ inode: InodeID, _ description: String) {
        clientLog.error("\(names.path(of: inode)): inode \(inode): \(description)")
    }

    /// Makes the next sync of the mount repeat an error of `close`, which a shell ignores.
    package func noteFailedClose(of inode: InodeID, _ error: FileError) {
        state.withLock { state in
            // `record` has failed the sync already.
            let isNoted = state.pending.contains(inode) && state.counted[inode] == nil
            guard error == .noSpace || isNoted else { return }
            if !state.failsSync { (state.failsSync, state.error) = (true, error) }
            recordSummary(&state)
        }
    }

    /// Records a loss that no open descriptor may report.
    func record(
        _ inode: InodeID, _ error: FileError, _ description: String,
        scope: PendingErrors.Scope = .content, pausesRemovals: Bool = true
    ) {
        log(inode, description)
        let (path, parent) = (names.path(of: inode), names.parent(of: inode))
        state.withLock { state in
            defer { recordSummary(&state) }
            state.error = error == .noSpace ? error : .io
            (state.failsSync, state.failsNameSync) = (true, true)
            if pausesRemovals { pauseRemovals(&state) }
            state.pending.add(error, to: inode, scope)
            if let parent { state.pending.add(state.error, to: parent, .anyChange) }
            guard state.counted[inode] == nil else { return }
            state.counted.set(inode, to: true)
            state.count += 1
            if state.firstPaths.count < ClientReport.pathCount,
                path.utf8.count <= ClientReport.pathLength
            {
                state.firstPaths.append(path)
                _ = recovery?.add(.lostPath(inode, path))
            }
        }
    }

    /// Changes of names in these directories are lost. `record` gets the named inodes.
    func recordNames(in directories: [InodeID]) {
        state.withLock {
            for directory in directories { $0.pending.add(.io, to: directory, .anyChange) }
        }
    }

    private func pauseRemovals(_ state: inout State) {
        state.removalsResume = BootClock.now() + Self.removalPause
        recovery?.set(&state.resumedRecord, to: nil)
    }

    /// A crash may have interrupted the refusal of destructive calls, which then starts again.
    package func inheritRemovalPause(afterCrash: Bool) {
        state.withLock { state in
            state.knowsRemovalPause = true
            if afterCrash, state.failsSync, state.resumedRecord == .none { pauseRemovals(&state) }
        }
    }

    /// Tells a successor whether the refusal has run out. Call it periodically.
    package func recordRemovalPause() {
        state.withLock { state in
            let hasRunOut = state.failsSync && BootClock.now() >= state.removalsResume
            guard state.knowsRemovalPause, hasRunOut == (state.resumedRecord == .none) else {
                return
            }
            recovery?.set(&state.resumedRecord, to: hasRunOut ? .removalsResumed : nil)
        }
    }

    /// Follows the last `inherit`. The record of a file has no error, so it gets that of the mount.
    package func endInheritance() { state.withLock { $0.pending.setErrors(to: $0.error) } }

    /// The file was removed, so no sync covers its lost changes any more.
    package func dismiss(_ inode: InodeID) {
        state.withLock { _ = $0.pending.remove(inode) }
        salvage.dismiss(inode)
    }

    /// Runs a truncation to size 0. If that succeeds, no sync covers the content lost before it.
    package func emptying(_ inode: InodeID, _ truncate: () throws(FileError) -> Attributes)
        throws(FileError) -> Attributes
    {
        let count = state.withLock { $0.pending.lossCount }
        let attributes = try truncate()
        state.withLock { $0.pending.removeContent(of: inode, through: count) }
        return attributes
    }

    private func recordSummary(_ state: inout State) {
        let record = RecoveryRecord.losses(
            count: UInt64(state.count), state.error, failsSync: state.failsSync,
            failsNameSync: state.failsNameSync)
        recovery?.set(&state.summaryRecord, to: record)
    }

    /// Continues with a record of an earlier process.
    package func inherit(_ record: RecoveryRecord, _ entry: RecoveryLog.Entry) {
        if case .linker(let process) = record { return links.inherit(process, entry) }
        state.withLock { state in
            switch record {
            case .losses(let count, let error, let failsSync, let failsNameSync):
                (state.count, state.error) = (max(state.count, Int(clamping: count)), error)
                if failsSync { state.failsSync = true }
                if failsNameSync { state.failsNameSync = true }
                recordSummary(&state)
                recovery?.remove(entry)
            case .removalsResumed: state.resumedRecord = entry
            case .lostPath(let inode, let path):
                state.counted.set(inode, to: true)
                state.firstPaths.append(path)
            case .lostIn(let inode): state.pending.inherit(inode, entry)
            default: break
            }
        }
    }

    // MARK: Reports

    /// The number of affected files since the client started, and the first of their paths.
    package var summary: (count: Int, paths: [String]) {
        state.withLock { ($0.count, $0.firstPaths) }
    }

    /// Describes the losses for the end of the client; nil if there were none. Losses that a
    /// descriptor has reported count only if that was its `close`, and no sync has followed.
    package var finalReport: String? {
        var (count, paths) = summary
        let closed = state.withLock { state in
            // With a counted loss, the table also holds directories, which are not listed.
            let files = state.pending.inodes(losing: count == 0 ? nil : .content)
            return state.failsSync ? files.filter { state.counted[$0] == nil } : []
        }
        count += closed.count
        paths += closed.prefix(max(0, ClientReport.pathCount - paths.count)).map(names.path)
        guard count > 0 else { return nil }
        let list = (paths + (count > paths.count ? ["…"] : [])).joined(separator: ", ")
        return "changes to \(count) file\(count == 1 ? "" : "s") were lost: \(list)"
    }

    /// Whether a file has a loss that neither its own sync nor one of the mount has reported.
    package func isUnreported(_ inode: InodeID) -> Bool {
        state.withLock { $0.failsSync && $0.pending.contains(inode) }
    }
    /// The error for the first rename of such a file. Its next sync still fails.
    package func takeRenameError(of inode: InodeID) -> FileError? {
        state.withLock { $0.failsSync ? $0.pending.takeForRename(of: inode) : nil }
    }
    /// The error for a sync of one file or directory.
    package func takeError(of inode: InodeID, for report: SyncReport?) -> FileError? {
        state.withLock { $0.pending.take(of: inode, for: report) }
    }
    /// The error for a sync of all names.
    package func takeNameError() -> FileError? {
        state.withLock { exchange(&$0.failsNameSync, with: false) ? $0.error : nil }
    }
    /// The error that `takeSyncError` would return.
    package var syncError: FileError? { state.withLock { $0.failsSync ? $0.error : nil } }
    /// The error for a sync of the whole client.
    package func takeSyncError(for report: SyncReport?) -> FileError? {
        state.withLock { state in
            (state.failsNameSync, state.removalsResume) = (false, .zero)
            state.pending.endOverflow(for: report)
            guard exchange(&state.failsSync, with: false) else { return nil }
            let record = exchange(&state.summaryRecord, with: .none)
            recordSummary(&state)
            recovery?.remove(record, after: report)
            return state.error
        }
    }

    /// A destructive call fails if it has begun before a loss or shortly after it, unless a sync of
    /// the mount has reported the loss. The lost files may be that content's new copy (K19).
    package func refusesRemoval(begun: Instant) -> Bool {
        recordRemovalPause()
        return state.withLock { begun < $0.removalsResume }
    }
}
