// Ends the delegations of single files (K22): it commits their sizes, which releases them, and
// unlocks those that had nothing to commit. It also returns grants whose replies were lost.

import Base
import Caching
import Logging
import Platform

final class FileReleaser: Sendable {
    /// How long a directory's acquisition waits for this client's new files to be closed.
    private static let closeTime = Interval.milliseconds(10)

    private let metadata: MetadataClient
    private let data: DataPath
    private let table: OpenTable
    private var held: FileDelegations { metadata.fileDelegations }

    init(metadata: MetadataClient, data: DataPath, table: OpenTable) {
        self.metadata = metadata
        self.data = data
        self.table = table
    }

    /// Runs on its own thread until `FileDelegations.close`.
    func run() {
        while let (due, optional) = held.waitForWork() {
            let inodes = (due + optional.filter(isClosed)).sorted()
            guard !inodes.isEmpty else { continue }
            let unknown = due.filter { !held.contains($0) }
            do throws(FileError) {
                let deadline = Deadline(RecallListener.releaseTimeout)
                try release(inodes, including: unknown, deadline)
                try returnDirectories(unknown, deadline)
            } catch {
                // The leader repeats its recall, and an old delegation stays due.
                clientLog.debug("the release of delegated files is delayed: \(error)")
            }
        }
    }

    /// Releases the files that would prevent the delegation of a directory.
    func releaseFiles(in directory: InodeID, _ deadline: Deadline) throws(FileError) {
        let end = BootClock.now() + Self.closeTime
        let inodes = held.inodes
        for inode in inodes where data.names.parent(of: inode) == directory {
            table.node(inode)?.state.wait(atMost: end - BootClock.now()) {
                $0.handles.writers == 0 ? () : nil
            }
        }
        try release(inodes.filter(isClosed), deadline)
        // A closed file counts as open until write-back has found it clean.
        for node in data.flushList.nodes { table.release(node, isUrgent: true) }
    }

    /// `unknown` lists recalled inodes whose grant reply may have been lost.
    func release(_ inodes: [InodeID], including unknown: [InodeID] = [], _ deadline: Deadline)
        throws(FileError)
    {
        guard !inodes.isEmpty else { return }
        guard let session = metadata.masters.liveSession else { return held.remove(inodes) }
        try held.releasing(inodes) { () throws(FileError) in
            let nodes = inodes.compactMap(table.node)
            try data.flusher.commitAcknowledged(nodes, deadline)
            // The leader counts a closed file as open until its size is committed.
            for node in nodes { table.release(node, isUrgent: true) }
            guard session.supportsGrants else { return }
            var rest = Set(inodes.filter(held.contains) + unknown).sorted()[...]
            while !rest.isEmpty {
                let page = Array(rest.prefix(Limits.unlocks))
                _ = try metadata.change(.unlock(page.map { .file($0) }), session: session, deadline)
                held.remove(page)
                rest = rest.dropFirst(page.count)
            }
        }
    }

    /// The call counts as remote, so the unlock cannot overtake a new grant of these directories.
    private func returnDirectories(_ inodes: [InodeID], _ deadline: Deadline) throws(FileError) {
        guard !inodes.isEmpty, let session = metadata.masters.liveSession else { return }
        try metadata.delegations.remotely(deadline) { () throws(FileError) in
            let unknown = metadata.delegations.unknown(inodes).prefix(Limits.unlocks)
            guard !unknown.isEmpty else { return }
            _ = try metadata.change(
                .unlock(unknown.map(FileLock.names)), session: session, deadline)
        }
    }

    private func isClosed(_ inode: InodeID) -> Bool {
        table.node(inode)?.state.withLock { $0.handles.writers == 0 } ?? true
    }
}
