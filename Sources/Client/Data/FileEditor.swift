// Changes the content of files. This file has the writes. The others named after their calls have
// truncation, fallocate and copy_file_range.
//
// Invariant (K19): a change destroys durable content only after the files that were closed before
// it are durable.

package import Base
package import ClientMetadata
package import ClientSessions
import Platform

package final class FileEditor: Sendable {
    let metadata: MetadataClient
    let data: DataPath
    let namespace: Namespace
    let locks: FileLocks
    private let timeout: Interval?
    private let closes = CloseLog()
    var grants: Grants { metadata.grants }

    package init(
        _ metadata: MetadataClient, _ data: DataPath, _ namespace: Namespace, _ locks: FileLocks,
        timeout: Interval?
    ) {
        (self.metadata, self.data, self.namespace) = (metadata, data, namespace)
        (self.locks, self.timeout) = (locks, timeout)
    }

    func deadline(_ cancellation: Cancellation?) -> Deadline { Deadline(timeout, cancellation) }

    /// Follows the close of a descriptor, whose writes later overwrites must wait for.
    package func noteClose(of file: OpenFile) {
        guard file.options.write, let home = grants.delegatedDirectory(of: file.inode) else {
            return
        }
        closes.record(in: home)
    }

    /// Buffers bytes, at the end of the file if `appends`. Returns the number accepted and their
    /// offset. An error after the first byte shortens the write, and the next call reports it.
    /// Errors: badHandle, tooLarge, noSpace, quota, io, interrupted, timedOut, and any loss that
    /// this handle has not reported (K6). A loss does not fail the write-back of a mapped page,
    /// because the kernel would discard the page.
    package func writeSome(
        _ file: OpenFile, at offset: UInt64, _ bytes: UnsafeRawBufferPointer, appends: Bool,
        isMapped: Bool = false, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> (count: Int, start: UInt64) {
        guard file.options.write else { throw .badHandle }
        guard !bytes.isEmpty else { return (0, offset) }
        if locks.hasLost(file.id) { throw .io }
        let node = file.node
        let modified = metadata.masters.writeTime()
        let deadline = deadline(cancellation)
        try data.files.reopenIfExpired(node, deadline)
        // The file may have become immutable since it was opened.
        if node.flags.contains(.immutable) { throw .notPermitted }
        if !isMapped, let failure = file.takeWriteError() { throw failure }
        let count = UInt64(bytes.count)
        func fits(at start: UInt64) -> Bool {
            start < Limits.fileSize && count <= Limits.fileSize - start
        }
        let turn: WriteGate.Turn
        if appends {
            turn = try data.gate.begin(node, .by(count), writes: true, deadline)
        } else {
            guard fits(at: offset) else { throw .tooLarge }
            turn = try beginWrite(
                through: file, at: offset, .upTo(offset + count), writes: true, isMapped: isMapped,
                deadline)
        }
        defer { data.gate.end(turn) }
        if turn.isInVolume, !isMapped { noteWriter(of: node) }
        // No other client can append to a delegated file.
        let home = appends ? grants.pin(node.inode) : nil
        if appends, home == nil {
            try data.files.validate(node, deadline)
            try beginAppend(node, deadline)
        }
        defer {
            if let home {
                grants.unpin(home)
            } else if appends {
                locks.endAppend(node.inode, in: node.session)
            }
        }
        let start = appends ? node.size : offset
        guard fits(at: start) else { throw .tooLarge }
        // Fills take several round trips, which would prolong the pause of all writers.
        let written = try data.writer.write(
            bytes, to: node, at: start, modified, defersFills: !turn.precedesDrain, deadline)
        return (written, start)
    }

    /// Makes the caller the author of the file's next size and mtime (H1).
    package func noteWriter(of node: OpenInode) {
        guard let author = metadata.masters.author?() else { return }
        node.note { $0.writes.author = author }
    }

    /// Takes the turn for a write that may leave a gap or overwrite stored content.
    func beginWrite(
        through file: OpenFile, at start: UInt64, _ growth: WriteGate.Growth, writes: Bool,
        isMapped: Bool = false, _ deadline: Deadline
    ) throws(FileError) -> WriteGate.Turn {
        try data.gate.beginOrdered(file.node, growth, writes: writes, deadline) {
            () throws(FileError) -> Bool in
            if start > file.node.size {
                try prepareGap(in: file.node, upTo: start, deadline)
            }
            return mustOrderOverwrite(through: file, at: start, isPunch: false)
        } wait: { () throws(FileError) in
            try orderOverwrites(through: file, isMapped: isMapped, deadline)
        }
    }

    /// Whether a write must follow closed files, because it destroys durable content (K19). After a
    /// descriptor's first overwrite, only closes in the file's own directory count. Otherwise every
    /// write of a database would wait for the files of unrelated programs.
    func mustOrderOverwrite(through file: OpenFile, at start: UInt64, isPunch: Bool) -> Bool {
        let (size, stored) = file.node.inspect { ($0.size, $0.attributes.size) }
        guard start < size else { return false }
        if let ordered = file.overwriteOrder,
            closes.last(in: isPunch ? nil : ordered.directory) <= ordered.close
        {
            return false
        }
        // After `fsync`, content is durable before the masters know its size.
        return start < stored || grants.holds(.openEnd(isLonger: true), on: file.inode)
            || grants.holds(.fileDelegation, on: file.inode)
    }

    /// Makes the files that are closed by now durable, ahead of a descriptor's overwrites.
    func orderOverwrites(through file: OpenFile, isMapped: Bool = false, _ deadline: Deadline)
        throws(FileError)
    {
        let close = closes.last()
        try data.closedFiles.flushAll(before: file.inode, deadline)
        do throws(FileError) {
            try data.closedFiles.checkLosses(deadline)
            // Data does not pass through the journal, so it could overtake the sizes.
            try metadata.commitJournal(.all, deadline)
        } catch {
            guard isMapped, error == .io else { throw error }
        }
        // The root is never delegated, so no close is recorded for it.
        let directory =
            grants.delegatedDirectory(of: file.inode) ?? data.names.parent(of: file.inode) ?? .root
        file.orderOverwrites(after: close, in: directory)
    }

    /// Acquires the append right, in a new session if necessary.
    private func beginAppend(_ node: OpenInode, _ deadline: Deadline) throws(FileError) {
        while true {
            try data.files.reopenIfExpired(node, deadline)
            let session = node.session
            let granted: Void? = try session.unlessEnded { () throws(FileError) in
                try locks.beginAppend(node.inode, in: session, deadline)
            }
            if granted != nil { return }
        }
    }
}
