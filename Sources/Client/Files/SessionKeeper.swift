// Renews the session, and keeps the leader informed of open files, orphans and access times.

import Base
import Logging
import Platform
import Transport
import Wire

/// The state of the session thread.
struct SessionKeeper: Sendable {
    /// Orphans that one change releases: it has to fit an entry of the log.
    private static let releases = 16_384

    private let metadata: MetadataClient
    private let data: DataPath
    private let table: OpenTable
    private let references: InodeReferences
    private let accesses: AccessTimes
    /// Orphans that were unused at the last renewal.
    private var suspects: [InodeID] = []
    /// The value of `leaderChanges` when all open files were last registered.
    private var registeredLeader = 0
    private var masters: MasterSession { metadata.masters }
    private var delegations: DelegationCache { metadata.delegations }

    init(
        metadata: MetadataClient, data: DataPath, table: OpenTable, references: InodeReferences,
        accesses: AccessTimes
    ) {
        self.metadata = metadata
        self.data = data
        self.table = table
        self.references = references
        self.accesses = accesses
    }

    /// Runs until `threads` closes.
    mutating func run(in threads: BackgroundThreads) {
        var due = BootClock.now() + Limits.sessionRenewal
        while threads.pause(Deadline.poll) {
            releaseForgotten()
            guard BootClock.now() >= due else { continue }
            let isRenewed = renew()
            due = BootClock.now() + (isRenewed ? Limits.sessionRenewal : Limits.retryLast)
        }
    }

    private func releaseForgotten() {
        let forgotten = references.takeReleases(atMost: Self.releases)
        guard !forgotten.isEmpty else { return }
        let unused = delegations.releaseOrphans(forgotten).filter { !table.isOpen($0) }
        guard !unused.isEmpty, let session = masters.liveSession else { return }
        // If this fails, `renew` finds the orphans again.
        _ = try? metadata.change(
            .releaseOrphans(unused), session: session, Deadline(Limits.requestTimeout))
    }

    /// Keeps the session alive. Unlinked files that the leader takes for open here, twice in a
    /// row, and that are not: the leader may free them (K13). False: there is more to do soon.
    private mutating func renew() -> Bool {
        // A master that does not answer now is asked again the next time.
        try? masters.refresh(Deadline(Limits.requestTimeout))
        // Some may have to wait until the old session's directories are free.
        let isReopened = reopen()
        guard let session = masters.liveSession else { return isReopened }
        do throws(FileError) {
            try registerOpenFiles(session)
            let orphans = try masters.renew(session, Deadline(Limits.sessionRenewal))
                .filter { inode in
                    // One that got a name here is no orphan when that is told.
                    !table.isOpen(inode) && !references.isRetained(inode)
                        && !delegations.knows(inode)
                }
            let released = Array(orphans.filter(Set(suspects).contains).prefix(Self.releases))
            suspects = Set(orphans).subtracting(released).sorted()
            if !released.isEmpty {
                let deadline = Deadline(Limits.sessionRenewal)
                _ = try metadata.change(.releaseOrphans(released), session: session, deadline)
            }
            try accesses.send(through: metadata, session)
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

    /// A new leader does not know which files are open here (K13).
    private mutating func registerOpenFiles(_ session: ClientSession) throws(FileError) {
        let leaderChanges = masters.leaderChanges
        guard registeredLeader != leaderChanges else { return }
        var rest = table.nodes.filter { node in
            node.state.withLock { $0.session === session && $0.handles.opens > 0 }
        }[...]
        repeat {
            let page = rest.prefix(Limits.openFiles)
            rest = rest.dropFirst(page.count)
            let query = MetadataQuery.opened(page.map(\.inode), isAll: rest.isEmpty)
            _ = try metadata.query(query, session: session, Deadline(Limits.sessionRenewal))
        } while !rest.isEmpty
        registeredLeader = leaderChanges
    }

    /// Files whose session ended go on in a new one, at once: unlinked ones are kept for who has
    /// them open (K13). False: not all of them yet.
    private func reopen() -> Bool {
        for node in table.nodes where node.session.isDead {
            do throws(FileError) {
                try data.files.reopenIfExpired(node, Deadline(Limits.sessionRenewal))
            } catch {
                // Whoever uses a file that is gone is told then.
                if error != .stale { return false }
            }
        }
        return true
    }
}
