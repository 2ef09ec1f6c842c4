// Ends the delegations of single files (K22): it commits their sizes, which releases them, and
// unlocks those that had nothing to commit. It also returns append rights (K7), and grants whose
// replies were lost.

import Base
import ClientSessions
import Logging
import Platform

struct FileReleaser: Sendable {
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
        let inodes = held.inodes
        try release(
            inodes.filter { isClosed($0) || metadata.names.parent(of: $0) == directory }, deadline)
        // A closed file counts as open until write-back has found it clean.
        files.dropClosed(files.written, isUrgent: true)
        let rights = metadata.grants.locks.leavingRights(isOpen: files.isOpen)
        releaseAppendRights(rights.filter { metadata.names.parent(of: $0) == directory }, deadline)
    }

    /// Releases the append rights that no local append uses, after the writes under them.
    func releaseAppendRights(_ inodes: [InodeID], _ deadline: Deadline) {
        let locks = metadata.grants.locks
        let begun = inodes.prefix(Limits.unlocks).compactMap { inode in
            locks.beginRelease(ofRight: inode).map { (inode: inode, session: $0) }
        }
        let living = begun.filter { !$0.session.isDead }
        do throws(FileError) {
            for right in living { try files.settle(right.inode, deadline) }
            if let session = living.last?.session {
                held.hurry()
                let ranges = living.map { FileLock(inode: $0.inode, flavour: .append, owner: 0) }
                try metadata.change(.unlock(ranges), in: session, deadline)
            }
            for right in begun { locks.didRelease(ofRight: right.inode, right.session) }
        } catch {
            // The writes are not settled yet, or no master replies. The polling thread retries.
            for right in begun { locks.appendUncertain(right.inode, right.session) }
        }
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
