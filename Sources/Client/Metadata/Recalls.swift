// Returns the rights in `Grants`. One thread polls the leader for recalls, and passes each to the
// thread of its right. It releases append rights and retries failed unlocks itself.

package import Base
package import ClientSessions
import FileTree
import Logging
import Platform
import Wire

package final class Recalls: Sendable {
    /// The deadline of one release. After it the thread continues with others, and retries later.
    static let releaseTimeout = Interval.seconds(5)

    let metadata: MetadataClient
    let files: any OpenFiles
    private let volumes: VolumeReleaser
    private let ending = Cancellation()
    private var grants: Grants { metadata.grants }
    private var held: HeldLocks { grants.locks }
    private var fileReleaser: FileReleaser { FileReleaser(metadata: metadata, files: files) }

    package init(_ metadata: MetadataClient, _ files: any OpenFiles) {
        (self.metadata, self.files) = (metadata, files)
        volumes = VolumeReleaser(metadata: metadata, files: files)
    }

    // MARK: Threads

    /// Starts the threads that return rights, and the one that sends the journal.
    package func start(in threads: BackgroundThreads) {
        let buffers = OwnerQuotas.Buffers(files: files) { [metadata] (deadline) throws(FileError) in
            try metadata.commitJournal(.all, deadline)
        }
        grants.quotas.buffers.withLock { $0 = buffers }
        threads.start("volume-release") { [self] in volumes.run() }
        if metadata.hasJournal {
            threads.start("journal") { [self] in grants.delegations.runJournal(reportingTo: files) }
            threads.start("delegation") { [self] in
                DirectoryReleaser(metadata: metadata, files: files).run(in: threads)
            }
            threads.start("file-release") { [self] in fileReleaser.run() }
            if startPolling() { return }
        }
        // A new leader waits for this client's poll. Short commands end before it starts.
        threads.start("recall-start") { [self] in
            while threads.pause(.seconds(1)), !startPolling() {}
        }
    }

    /// Returns false if the system refuses the thread.
    @discardableResult func startPolling() -> Bool { held.startThread { [self] in run() } }

    /// Commits the journal, and makes the threads end. Returns whether all changes are stored, in
    /// which case it has returned the write leases. The other rights end with the session.
    package func stop(areWritesSettled: Bool, _ deadline: Deadline) -> Bool {
        ending.cancel()
        grants.quotas.buffers.withLock { $0 = nil }
        held.close()
        volumes.close()
        grants.fileDelegations.close()
        defer { grants.delegations.close() }
        do throws(FileError) {
            try metadata.commitJournal(.all, deadline)
        } catch {
            clientLog.warning("the masters did not confirm the journal: \(error)")
            return false
        }
        if areWritesSettled, let session = metadata.masters.liveSession {
            volumes.releaseAll(in: session)
        }
        return areWritesSettled
    }

    /// Reports the uncommitted journal entries as lost. The threads must have ended.
    package func abandonJournal() { grants.delegations.resume(in: nil, files) }

    // MARK: Releases without a recall

    /// Tells the masters of every change whose `close` or sync has returned (Q8).
    package func commitClosedFiles(_ deadline: Deadline) throws(FileError) {
        try volumes.commitClosedFiles(deadline)
    }

    /// Ends the delegation of a file, if it has one (K22).
    package func releaseFile(_ inode: InodeID, _ deadline: Deadline) throws(FileError) {
        if grants.fileDelegations.contains(inode) { try fileReleaser.release([inode], deadline) }
    }
    /// A writer has closed a shared file. After a recent recall, another client will need it too.
    package func didCloseWriter(of inode: InodeID) {
        grants.fileDelegations.didClose(inode)
        guard held.hasRight(inode), grants.fileDelegations.isInDemand,
            files.use(of: inode)?.hasWriter != true
        else { return }
        held.recall([inode])
        fileReleaser.releaseAppendRights([inode], isStalled(inode) ? briefDeadline : nextDeadline)
    }

    /// Releases a range, after the writes under it.
    func unlock(_ range: FileLock, _ session: ClientSession, _ deadline: Deadline)
        throws(FileError)
    {
        guard !session.isDead else { return }
        // A delegated file is settled when its directory is returned.
        _ = try changeLocks(.unlock([range]), of: range.inode, in: session, deadline) {
            () throws(FileError) in
            try files.settle(range.inode, deadline)
            grants.fileDelegations.hurry()
        }
    }

    /// Returns false on failure.
    func perform(_ request: HeldLocks.Unlock, _ deadline: Deadline) -> Bool {
        let done: Void? = try? held.perform(request, deadline) { (range) throws(FileError) in
            try unlock(range, request.session, deadline)
        }
        return done != nil
    }

    typealias LockReply = (outcome: Outcome, notes: ReplyNotes?)

    /// Locks or unlocks a file, in the journal if it is delegated. Otherwise `prepare` precedes the
    /// request, and the reply has notes.
    func changeLocks(
        _ change: Change, of file: InodeID, in session: ClientSession, _ deadline: Deadline,
        prepare: () throws(FileError) -> Void = { () throws(FileError) in }
    ) throws(FileError) -> LockReply {
        if let outcome = try grants.delegations.make(change, deadline) { return (outcome, nil) }
        return try grants.delegations.locking(file, waits: change.isForJournals, deadline) {
            () throws(FileError) in
            if let outcome = try grants.delegations.make(change, deadline) { return (outcome, nil) }
            try prepare()
            let reply = try metadata.reply(to: change, in: session, deadline).annotatedOutcome()
            return (reply.outcome, reply.notes)
        }
    }

    /// Leaves the release of a lock to the polling thread.
    func unlockLater(_ unlock: HeldLocks.Unlock) {
        held.queue(unlock)
        startPolling()
    }

    // MARK: Polling

    private var nextDeadline: Deadline { Deadline(Self.releaseTimeout, ending) }
    private var briefDeadline: Deadline { Deadline(MasterSession.briefTimeout, ending) }

    /// Whether a write to the file has already taken longer than a release may. Such files share a
    /// brief deadline, because no recall arrives while this thread waits (V32). Write-back
    /// continues with them.
    private func isStalled(_ inode: InodeID) -> Bool {
        files.use(of: inode)?.oldestWrite.map { BootClock.now() - $0 >= Self.releaseTimeout }
            ?? false
    }

    private func run() {
        while !ending.isCancelled {
            let session = held.waitForWork {
                metadata.hasJournal ? grants.delegations.session : metadata.masters.liveSession
            }
            retryUnlocks()
            guard let session else {
                // The remaining unlocks have just failed.
                held.pauseBeforeRetry()
                continue
            }
            let asked = BootClock.now()
            let poll = Query.recalls(metadata.backlog, leader: grants.leases.leader)
            switch try? metadata.ask(poll, in: session, nextDeadline) {
            case .rights(let inodes, let leases, let leader):
                // A new leader delays changes until the next poll shows that the client follows it.
                if leader == grants.leases.leader || registerWriters(session) {
                    grants.leases.applyRecalls(leader, leases, asked: asked, session)
                }
                recallExclusive(inodes)
            case .writes(let inodes): grants.leases.pausing { flush(inodes, session) }
            case .volumes(let recalls): volumes.add(recalls)
            case .lostWriter: files.noteLostWriter()
            case nil: held.pauseBeforeRetry()
            }
            let leaving = held.leavingRights(isOpen: files.isOpen)
            guard !leaving.isEmpty else { continue }
            let brief = briefDeadline
            grants.leases.pausing {
                let stalled = leaving.filter(isStalled)
                fileReleaser.releaseAppendRights(
                    leaving.filter { !stalled.contains($0) }, nextDeadline)
                for inode in stalled { fileReleaser.releaseAppendRights([inode], brief) }
            }
        }
    }

    /// A recall names only the inode. If no table has it, the reply with its grant was lost.
    private func recallExclusive(_ inodes: [InodeID]) {
        grants.delegations.recall(inodes)
        grants.fileDelegations.recall(
            inodes.filter(grants.fileDelegations.contains)
                + grants.delegations.unknown(inodes.filter { !held.hasRight($0) }))
        held.recall(inodes)
        if inodes.contains(where: held.hasRight) { grants.fileDelegations.noteDemand() }
    }

    private func retryUnlocks() {
        let brief = briefDeadline
        held.retryUnlocks { perform($0, isStalled($0.range.inode) ? brief : nextDeadline) }
    }

    /// Registers the files that may have buffered writes with a new leader (K20). Returns false on
    /// failure.
    private func registerWriters(_ session: ClientSession) -> Bool {
        let inodes = files.inodes.compactMap(files.use)
            .filter { $0.isRegistered && ($0.hasWriter || $0.isBusy) }.map(\.inode)
        do throws(FileError) {
            for start in stride(from: 0, to: inodes.count, by: Limits.openFiles) {
                let page = Array(inodes[start...].prefix(Limits.openFiles))
                try metadata.ask(
                    .notice(.writing(page)), in: session, Deadline(Limits.requestTimeout))
            }
            return true
        } catch {
            return false
        }
    }

    /// Flushes files that another client is about to truncate or write (K20). The leader repeats
    /// its request for each file that is not confirmed.
    private func flush(_ inodes: [InodeID], _ session: ClientSession) {
        let deadline = nextDeadline
        grants.fileDelegations.noteDemand()
        files.writeMappedPages(of: inodes)
        let brief = briefDeadline
        let flushed = inodes.filter {
            (try? files.settle($0, isStalled($0) ? brief : deadline)) != nil
        }
        // A closed file must not count as being written, or it could not be cloned (V34).
        files.dropClosed(flushed, isUrgent: true)
        try? metadata.ask(.notice(.flushed(flushed)), in: session, Deadline(Limits.requestTimeout))
    }
}
