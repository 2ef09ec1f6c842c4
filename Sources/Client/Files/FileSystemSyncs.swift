// The calls that make writes durable, and that report their loss (K6).

package import Base
package import ClientData
import ClientMetadata
import ClientPure
package import ClientSessions
import Platform

extension FileSystem {
    /// Makes all earlier writes durable, with the size and mtime. Errors: io, interrupted,
    /// timedOut, and any loss that this handle has not reported (K6).
    package func flush(
        _ file: OpenFile, _ cancellation: Cancellation? = nil
    ) throws(FileError) {
        try settle(file, for: nil, deadline(cancellation))
        try reportFailures(file)
    }
    /// Makes the earlier writes to several files durable with shared requests. Each file reports
    /// its losses at its own next `flush`. Errors: interrupted, timedOut.
    package func flushTogether(_ files: [OpenFile], _ cancellation: Cancellation? = nil)
        throws(FileError)
    {
        let nodes = files.map(\.node).sorted { $0.inode < $1.inode }
        try data.flusher.settle(nodes, deadline(cancellation))
    }
    private func settle(
        _ file: OpenFile, for sync: SyncCall?, _ deadline: Deadline
    ) throws(FileError) {
        guard !file.node.state.withLock({ $0.buffer.isClean }) else { return }
        try data.flusher.settle(file.node, for: sync, deadline)
    }
    /// Throws a loss that the handle has not reported yet, or that no sync of its file has (K6).
    func reportFailures(_ file: OpenFile, isClose: Bool = false, to report: SyncReport? = nil)
        throws(FileError)
    {
        let own = file.takeFlushError(isClose: isClose)
        let pending = isClose ? nil : data.losses.takeError(of: file.inode, for: report)
        if let failure = own ?? pending {
            if isClose { data.losses.noteFailedClose(of: file.inode, failure) }
            throw failure
        }
        if locks.hasLost(file.id) { throw .io }
    }
    /// fsync and fdatasync. Unlike `flush`, it may leave the size and mtime uncommitted if the
    /// masters can recover them.
    package func sync(
        _ file: OpenFile, _ cancellation: Cancellation? = nil, report: SyncReport? = nil
    ) throws(FileError) {
        let deadline = deadline(cancellation)
        let last = file.node.state.withLock { $0.buffer.tick }
        let reported = try data.flusher.announceSync(file.node, deadline)
        try settle(file, for: .sync, deadline)
        try reportFailures(file, to: report)
        try metadata.commitJournal(
            reported.map { .changes(of: file.inode, andThrough: $0) } ?? .all, deadline)
        // Uncommitted changes may have been lost with the session meanwhile.
        try reportFailures(file, to: report)
        file.node.change { $0.buffer.markSynced(through: last) }
    }

    /// Makes all of this client's metadata changes durable. Errors: io or noSpace, once after a
    /// loss in `directory`, or after any loss if that is nil (K6).
    package func syncNames(
        in directory: InodeID? = nil, _ cancellation: Cancellation? = nil, report: SyncReport? = nil
    ) throws(FileError) {
        func takeError() -> FileError? {
            guard let directory else { return data.losses.takeNameError() }
            return data.losses.takeError(of: directory, for: report)
        }
        try reporting(takeError) { () throws(FileError) in
            try metadata.commitJournal(.all, deadline(cancellation))
        }
    }

    /// Makes all earlier writes and metadata changes durable. Errors as `syncNames`.
    package func syncAll(_ cancellation: Cancellation? = nil, report: SyncReport? = nil)
        throws(FileError)
    {
        func takeError() -> FileError? { data.losses.takeSyncError(for: report) }
        try reporting(takeError) { () throws(FileError) in
            try data.flusher.settle(data.flushList.nodes, deadline(cancellation))
            try metadata.commitJournal(.all, deadline(cancellation))
        }
        guard data.budget.hasLosses else { return }
        for node in table.nodes {
            if let error = node.state.withLock({ $0.handles.writers > 0 ? $0.unreportedLoss : nil })
            {
                throw error
            }
        }
    }

    private func reporting(_ takeError: () -> FileError?, after sync: () throws(FileError) -> Void)
        throws(FileError)
    {
        let result = Result(catching: sync)
        if case .failure(let error) = result, error != .io { throw error }
        if let error = takeError() { throw error }
        try result.get()
    }

    /// The kernel discards a mapped page whose write-back has failed.
    package func recordLostPage(of file: OpenFile, _ error: FileError) {
        guard !file.node.state.withLock({ $0.isRemoved }) else { return }
        data.losses.record(
            file.inode, error, "mapped pages are lost: \(error)", pausesRemovals: false)
    }

    /// A process closed a descriptor of the file. Its locks are released (K8). The call waits like
    /// `flush` unless the writes may be deferred.
    package func close(
        _ file: OpenFile, by owner: UInt64, _ cancellation: Cancellation? = nil
    ) throws(FileError) {
        defer { locks.flushed(file.id, owner: owner) }
        // A barrier that sees the number must also see the deferred writes.
        defer { editor.noteClose(of: file) }
        if !deferWrites(of: file), !file.node.state.withLock({ $0.buffer.isClean }) {
            let last = file.node.state.withLock { $0.buffer.tick }
            try data.flusher.settle(file.node, for: .close, deadline(cancellation))
            if grants.holds(.fileDelegation, on: file.inode) {
                file.node.change { $0.buffer.markSynced(through: last) }
            }
        }
        try reportFailures(file, isClose: true)
    }

    /// Writes are deferred only if no other client can see the file, the leader has granted space
    /// for them, and write-back keeps within the loss window (K18).
    private func deferWrites(of file: OpenFile) -> Bool {
        guard grants.holds(.delegation, on: file.inode) else { return false }
        // A volume keeps a removed file, so its content must be complete before it is released.
        if file.node.state.withLock({ $0.isRemoved && $0.label.volume != .none }) { return false }
        guard file.options.write,
            file.node.state.withLock({ $0.buffer.hasUnsynced && !$0.isRemoved })
        else { return true }
        guard reporter.covers(file.node),
            BootClock.now() - data.flushList.settledThrough < Flusher.lossWindow
        else { return false }
        file.node.change { $0.buffer.deferWrites() }
        return true
    }

    /// Follows a reply with an error of `file`, or of the sync that has filled `report`. Until
    /// then, a successor would report the error again (K33).
    package func confirm(_ report: SyncReport, of file: OpenFile?) {
        guard let log = data.recovery else { return }
        file?.confirmReports(in: log)
        for record in exchange(&report.records, with: []) { log.remove(record) }
    }
}
