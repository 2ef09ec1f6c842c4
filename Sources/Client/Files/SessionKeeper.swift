// Renews the session, and keeps the leader informed of open files, orphans and access times.

import Base
import ClientData
import ClientMetadata
import ClientSessions
import Logging
import Platform
import Wire

/// The state of the session thread.
struct SessionKeeper: Sendable {
    /// The limit on orphans in one release, which must fit a log entry.
    private static let releases = 16_384

    private let client: FileSystem
    /// Orphans that were unused at the last renewal.
    private var suspects: [InodeID] = []
    /// Orphans that the kernel has forgotten, but whose writes or sizes are still being committed.
    private var unsettled: [InodeID] = []
    /// The value of `leaderChanges` when all open files were last registered.
    private var registeredLeader: Int?
    /// The leadership that the client follows, and the last open that an earlier one may answer.
    /// That number is nil once the leader knows all open files.
    private var followed: (leader: UInt64, lastOpen: UInt64?) = (0, nil)
    /// The leader keeps every removed file for a successor until that has registered (K32).
    private var awaitsTakeover: Bool
    private var metadata: MetadataClient { client.metadata }
    private var masters: MasterSession { client.masters }
    private var data: DataPath { client.data }
    private var table: OpenTable { client.table }
    private var references: InodeReferences { client.references }

    init(_ client: FileSystem) {
        self.client = client
        awaitsTakeover = client.recovery?.hasPredecessor ?? false
        registeredLeader = awaitsTakeover ? nil : 0
    }

    /// Runs until `threads` closes.
    mutating func run(in threads: BackgroundThreads) {
        var due = BootClock.now() + Limits.sessionRenewal
        while threads.pause(.untilPoll) {
            releaseForgotten()
            // After a failure, the next round tries again.
            try? client.recalls.withdrawOverwrites(.idle, Deadline(Limits.requestTimeout))
            try? confirmOpenFiles()
            data.losses.recordRemovalPause()
            if awaitsTakeover, table.isComplete { (due, awaitsTakeover) = (.zero, false) }
            guard BootClock.now() >= due else { continue }
            let isRenewed = renew()
            due = BootClock.now() + (isRenewed ? Limits.sessionRenewal : Limits.retryLast)
        }
    }

    private mutating func releaseForgotten() {
        let forgotten = references.takeReleases(atMost: Self.releases - unsettled.count)
        guard !forgotten.isEmpty || !unsettled.isEmpty else { return }
        var unused = unsettled.filter { !references.isRetained($0) }
        unused += client.namespace.releaseOrphans(forgotten)
        let firstOpen = unused.partition(by: table.isOpen)
        unsettled = Array(unused[firstOpen...].prefix(Self.releases / 2))
        unused.removeSubrange(firstOpen...)
        guard !unused.isEmpty, let session = masters.liveSession else { return }
        // If this fails, `renew` finds the orphans again.
        _ = try? metadata.change(
            .releaseOrphans(unused), in: session, Deadline(Limits.requestTimeout))
    }

    /// Renews the session. Releases orphans that the leader has listed as open here twice in a row
    /// although they are closed (K13). Returns false if it should be repeated soon.
    private mutating func renew() -> Bool {
        // A failure is retried with the next renewal.
        try? masters.refresh(Deadline(Limits.requestTimeout))
        // Some files may have to wait until the old session's delegations have expired.
        let isReopened = reopen()
        guard let session = masters.liveSession else { return isReopened }
        do throws(FileError) {
            // A client that loses large packets cannot flush, so it must not keep its delegations.
            guard client.reporter.reachesAllServers || masters.passesLargePackets() else {
                clientLog.warning(
                    "the session was not renewed: no master answers a large probe (MTU?)")
                return false
            }
            // During a takeover, the table lacks files that the kernel has open (K32).
            let isComplete = table.isComplete
            if isComplete { try registerOpenFiles(session) }
            let orphans = try masters.renew(session, Deadline(Limits.sessionRenewal))
                .filter { inode in
                    // A file that was linked locally stops being an orphan once that is committed.
                    isComplete && !table.isOpen(inode) && !references.isRetained(inode)
                        && !client.grants.mayHaveJournaled(inode)
                }
            let released = Array(orphans.filter(Set(suspects).contains).prefix(Self.releases))
            suspects = Set(orphans).subtracting(released).sorted()
            if !released.isEmpty {
                let deadline = Deadline(Limits.sessionRenewal)
                try metadata.change(.releaseOrphans(released), in: session, deadline)
            }
            if metadata.hasJournal || client.isMount || session.knowsUpgrade {
                try masters.learnUpgrade(session, Deadline(Limits.requestTimeout))
            }
            try client.accesses.send(through: metadata, session)
            return isReopened
        } catch {
            let cause =
                session.isDead
                ? "it has expired, was evicted, or its key is invalid"
                : masters.lastError.map { "\($0)" } ?? "\(error)"
            clientLog.warning("the session was not renewed: \(cause)")
            return false
        }
    }

    /// Registers all open files with a new leader (K13).
    private mutating func registerOpenFiles(_ session: ClientSession) throws(FileError) {
        let leaderChanges = masters.leaderChanges
        guard registeredLeader != leaderChanges else { return }
        var rest = table.inodes(countedIn: session)[...]
        repeat {
            let page = rest.prefix(Limits.openFiles)
            rest = rest.dropFirst(page.count)
            let query = SessionCall.opened(Array(page), isAll: rest.isEmpty)
            try metadata.ask(.notice(query), in: session, Deadline(Limits.sessionRenewal))
        } while !rest.isEmpty
        registeredLeader = leaderChanges
    }

    /// Tells a new leader that it knows all open files, so that it delegates again without waiting
    /// for a session term (K13).
    private mutating func confirmOpenFiles() throws(FileError) {
        let leader = client.grants.leader
        if leader != followed.leader { followed = (leader, metadata.opens.last) }
        guard let last = followed.lastOpen, table.isComplete, let session = masters.liveSession,
            metadata.opens.wait(through: last, atMost: .zero)
        else { return }
        let deadline = Deadline(Limits.requestTimeout)
        if try masters.isUpgraded(in: session, deadline) {
            registeredLeader = nil
            try registerOpenFiles(session)
            // A deposed leader may have received some of them.
            guard registeredLeader == masters.leaderChanges else { return }
            try metadata.ask(.notice(.registered(leader: leader)), in: session, deadline)
        }
        followed.lastOpen = nil
    }

    /// Reopens the files of an ended session at once, so that unlinked ones are kept (K13). Returns
    /// false if some remain.
    private func reopen() -> Bool {
        for node in table.nodes where node.session.isDead {
            do throws(FileError) {
                try data.files.reopenIfExpired(node, Deadline(Limits.sessionRenewal))
            } catch {
                // The next call on a deleted file reports the error.
                if error != .stale { return false }
            }
        }
        return true
    }
}
