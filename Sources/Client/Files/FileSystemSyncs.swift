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
        if file.node.hasUnsettledWrites {
            try data.flusher.settle(file.node, deadline(cancellation))
        }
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
        try sync(file, for: .fsync, deadline(cancellation), report: report)
    }

    private func sync(
        _ file: OpenFile, for call: SyncCall, _ deadline: Deadline, report: SyncReport? = nil
    ) throws(FileError) {
        let sync = try data.flusher.beginSync(of: file.node, for: call, deadline)
        try reportFailures(file, isClose: call != .fsync, to: report)
        // The recovery of an announced overwrite would replace the mtime that was set (K50).
        if sync.isDated { try recalls.withdrawOverwrites(.file(file.inode), deadline) }
        try metadata.commitJournal(sync.journal, deadline)
        // Uncommitted changes may have been lost with the session meanwhile.
        try reportFailures(file, isClose: call != .fsync, to: report)
        try data.flusher.endSync(sync, of: file.node, deadline)
    }

    /// Follows a write of a mount. If a full disk may refuse the data, the call waits for it,
    /// because many programs ignore the result of `close` (K52).
    package func storeIfNearlyFull(
        _ file: OpenFile, at offset: UInt64, _ cancellation: Cancellation? = nil
    ) throws(FileError) {
        guard reporter.isNearlyFull(file.node, at: offset) else { return }
        try data.flusher.store(file.node, deadline(cancellation))
        if let failure = file.takeWriteError() { throw failure }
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
        try syncAll(cancellation) { data.losses.takeSyncError(for: report) }
    }

    /// The same for a caller that may never see the result, such as sync(2). A loss therefore also
    /// fails the next sync.
    package func syncAllKeepingErrors(_ cancellation: Cancellation? = nil) throws(FileError) {
        try syncAll(cancellation) { data.losses.syncError }
    }

    private func syncAll(_ cancellation: Cancellation?, _ takeError: () -> FileError?)
        throws(FileError)
    {
        try reporting(takeError) { () throws(FileError) in
            try data.flusher.settleAll(deadline(cancellation))
            try recalls.withdrawOverwrites(.all, deadline(cancellation))
            let committed = Result { () throws(FileError) in
                try metadata.commitJournal(.all, deadline(cancellation))
            }
            try saveLostFiles(deadline(cancellation))
            try committed.get()
        }
        if data.losses.hasAny, let error = table.unreportedWriteError { throw error }
    }

    private func reporting(_ takeError: () -> FileError?, after sync: () throws(FileError) -> Void)
        throws(FileError)
    {
        let result = Result(catching: sync)
        data.losses.links.update(metadata.journalPosition)
        if case .failure(let error) = result, error != .io { throw error }
        if let error = takeError() { throw error }
        try result.get()
    }

    /// A process closed a descriptor of the file. Its locks are released (K8). Unless it
    /// `mayHaveWritten`, it waits for nothing (K61).
    package func close(
        _ file: OpenFile, by owner: UInt64, mayHaveWritten: Bool = true,
        _ cancellation: Cancellation? = nil
    ) throws(FileError) {
        defer { locks.flushed(file.id, owner: owner) }
        // A barrier that sees the number must also see the deferred writes.
        defer { editor.noteClose(of: file) }
        let node = file.node
        switch mayHaveWritten ? data.flusher.wait(atCloseOf: file) : .nothing {
        case .nothing: break
        case .dataUnlessReserved:
            if !reporter.covers(node) || !data.flusher.deferWrites(of: node) { fallthrough }
        case .data: try data.flusher.settleAtClose(node, deadline(cancellation))
        case .dataThenJournal:
            let deadline = deadline(cancellation)
            try data.flusher.settleAtClose(node, deadline)
            node.noteFirstClose()
            try metadata.commitJournal(.changes(of: file.inode, andThrough: 0), deadline)
        case .sync: return try sync(file, for: .close(awaitsJournal: true), deadline(cancellation))
        }
        try reportFailures(file, isClose: true)
    }

    /// Follows a reply with an error of `file`, or of the sync that has filled `report`. Until
    /// then, a successor would report the error again (K33).
    package func confirm(_ report: SyncReport, of file: OpenFile?) {
        guard let log = recovery else { return }
        file?.confirmReports(in: log)
        for record in exchange(&report.records, with: []) { log.remove(record) }
    }
}
