// Ends the delegations of single files (K22): it commits their sizes, which releases them, and
// unlocks those that had nothing to commit. It also returns grants whose replies were lost.

import Base
import ClientSessions
import Logging
import Platform

struct FileReleaser: Sendable {
    /// How long a directory's acquisition waits for this client's new files to be closed.
    private static let closeTime = Interval.milliseconds(10)

    let metadata: MetadataClient
    let files: any OpenFiles
    private var held: FileDelegations { metadata.grants.fileDelegations }

    /// Runs on its own thread until `FileDelegations.close`.
    func run() {
        while let (due, optional) = held.waitForWork() {
            let inodes = (due + optional.filter(isClosed)).sorted()
            guard !inodes.isEmpty else { continue }
            let unknown = due.filter { !held.contains($0) }
            do throws(FileError) {
                let deadline = Deadline(Recalls.releaseTimeout)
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
        for inode in inodes where metadata.names.parent(of: inode) == directory {
            files.awaitLastWriter(of: inode, until: end)
        }
        try release(inodes.filter(isClosed), deadline)
        // A closed file counts as open until write-back has found it clean.
        files.dropClosed(files.written, isUrgent: true)
    }

    /// `unknown` lists recalled inodes whose grant reply may have been lost.
    func release(_ inodes: [InodeID], including unknown: [InodeID] = [], _ deadline: Deadline)
        throws(FileError)
    {
        guard !inodes.isEmpty else { return }
        guard let session = metadata.masters.liveSession else { return held.remove(inodes) }
        try held.releasing(inodes) { () throws(FileError) in
            try files.commitAcknowledged(inodes, deadline)
            // The leader counts a closed file as open until its size is committed.
            files.dropClosed(inodes, isUrgent: true)
            var rest = Set(inodes.filter(held.contains) + unknown).sorted()[...]
            while !rest.isEmpty {
                let page = Array(rest.prefix(Limits.unlocks))
                try metadata.change(.unlock(page.map { .file($0) }), in: session, deadline)
                held.remove(page)
                rest = rest.dropFirst(page.count)
            }
        }
    }

    /// The call counts as remote, so the unlock cannot overtake a new grant of these directories.
    private func returnDirectories(_ inodes: [InodeID], _ deadline: Deadline) throws(FileError) {
        guard !inodes.isEmpty, let session = metadata.masters.liveSession else { return }
        try metadata.grants.delegations.remotely(deadline) { () throws(FileError) in
            let unknown = metadata.grants.delegations.unknown(inodes).prefix(Limits.unlocks)
            guard !unknown.isEmpty else { return }
            try metadata.change(
                .unlock(unknown.map(FileLock.names)), in: session, deadline)
        }
    }

    private func isClosed(_ inode: InodeID) -> Bool { files.use(of: inode)?.hasWriter != true }
}
