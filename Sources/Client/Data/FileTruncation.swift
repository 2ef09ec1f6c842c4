// Truncation, and the removal of lost data from beyond the end of a file.

package import Base
import ClientMetadata
import ClientPure
package import ClientSessions
import Platform

extension FileEditor {
    /// Sets the size of a file, whether or not it is open.
    package func truncate(
        _ inode: InodeID, to size: UInt64, _ deadline: Deadline
    ) throws(FileError) -> Attributes {
        if let node = data.table.node(inode) { return try truncate(node, to: size, deadline) }
        return try data.gate.truncating(to: size, deadline) { () throws(FileError) in
            let file = try namespace.attributes(of: inode, deadline).attributes
            if size < file.size, !inode.isHistorical {
                try data.closedFiles.settleAll(before: inode, deadline)
            }
            return file
        } _: { (old) throws(FileError) in
            if size < old { try data.closedFiles.checkLosses(deadline) }
            if size > old, !grants.wasNeverShared(inode) {
                _ = try truncateAtMasters(inode, to: Change.currentSize, deadline)
            }
            return try applyTruncation(inode, to: size, deadline).0
        }
    }

    /// Extends or empties a delegated file locally. The masters perform all other truncations.
    private func applyTruncation(
        _ inode: InodeID, to size: UInt64, _ deadline: Deadline
    ) throws(FileError) -> (Attributes, Layout) {
        let change = Change.truncate(inode, size: size)
        if case .opened(let attributes, let layout)? = try grants.changeLocally(change, deadline) {
            return (attributes, layout)
        }
        guard let truncated = try truncateAtMasters(inode, to: size, deadline) else { throw .io }
        return truncated
    }

    /// Truncates an open file. This client's writes are settled first, so the truncation follows
    /// them.
    package func truncate(
        _ node: OpenInode, to size: UInt64, _ deadline: Deadline
    ) throws(FileError) -> Attributes {
        if node.inode.isHistorical { throw .readOnly }
        var mayDestroy = false
        let turn = try data.gate.beginOrdered(node, .upTo(size), thaws: false, deadline) {
            () throws(FileError) -> Bool in
            if size > 0 { try prepareGap(in: node, upTo: size, deadline) }
            mayDestroy = !grants.holds(.delegation, on: node.inode) || size < node.size
            return mayDestroy && data.flushList.hasDeferred
        } wait: { () throws(FileError) in
            try data.closedFiles.settleAll(before: node.inode, deadline)
        }
        defer { data.gate.end(turn) }
        defer { node.recordSize() }
        if mayDestroy { try data.closedFiles.checkLosses(deadline) }
        if size == 0, let emptied = try empty(node, deadline) { return emptied }
        try data.flusher.settle(node, deadline)
        let (attributes, layout) = try applyTruncation(node.inode, to: size, deadline)
        return node.change { $0.applyTruncation(attributes, layout, to: size) }
    }

    /// Empties a delegated file and discards its writes, including those in flight. Returns nil if
    /// the file is not delegated.
    private func empty(
        _ node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> Attributes? {
        guard grants.holds(.delegation, on: node.inode) else { return nil }
        // A concurrent commit would report discarded data.
        try node.beginExtend(deadline)
        defer { node.endExtend() }
        let change = Change.truncate(node.inode, size: 0)
        guard
            case .opened(let attributes, var layout)? = try grants.changeLocally(change, deadline)
        else { return nil }
        // Allocate the first chunk now, so that it is committed before there is data to send.
        let beginning = Change.allocate(node.inode, first: 0, count: 1)
        if case .layout(let found)? = try grants.changeLocally(beginning, deadline) {
            layout = found
        }
        return node.change { state in
            state.buffer.abandon(nil)
            state.writes.noteEmptied()
            return state.applyTruncation(attributes, layout, to: 0)
        }
    }

    /// Ensures that the range from the end of the file to `end` reads as zeros once the file covers
    /// it. Lost writes can leave data there (K21). The caller has the file's turn.
    func prepareGap(in node: OpenInode, upTo end: UInt64, _ deadline: Deadline) throws(FileError) {
        try data.files.validate(node, deadline)
        let now = BootClock.now()
        let (size, checked, failures) = node.inspect {
            ($0.size, $0.writes.tailCheckedAt, $0.buffer.failures)
        }
        if end <= size || failures == 0 && grants.wasNeverShared(node.inode) {
            return
        }
        if let checked,
            now - checked < Flusher.lossWindow || grants.holds(.delegation, on: node.inode)
        {
            return
        }
        try data.flusher.settle(node, deadline)
        let trimmed = try truncateAtMasters(node.inode, to: Change.currentSize, deadline)
        node.change { state in
            if let (attributes, layout) = trimmed {
                state.adopt(attributes, layout, chunks: 1)
            }
            state.writes.noteTailChecked(at: now)
        }
    }

    private func truncateAtMasters(_ inode: InodeID, to size: UInt64, _ deadline: Deadline)
        throws(FileError) -> (Attributes, Layout)?
    {
        try grants.changeAtMasters(inode, deadline) { () throws(FileError) in
            let outcome = try metadata.change(.truncate(inode, size: size), deadline)
            return if case .opened(let file, let layout) = outcome { (file, layout) } else { nil }
        }
    }
}
