// The file system as Mount and the command line use it. All calls block the calling thread, which
// must be an ordinary one; they are safe from many threads.
//
// Invariants:
//  1. No call waits for another file's data: nothing is locked while a call waits.
//  2. Every call but `close` ends with `interrupted` soon after its cancellation, unless it ends
//     by itself, and with `timedOut` at the client's deadline, if there is one.

package import Base
import Caching
import Logging
import Platform
import Synchronization
import Transport
package import Wire

/// A cell, connected to.
package final class FileSystem: Sendable {
    /// How long `close` tries to bring unsafe bytes into safety.
    private static let closingTime = Interval.seconds(30)
    /// Orphans that one change releases: it has to fit an entry of the log.
    private static let releases = 16_384

    let metadata: MetadataClient
    let delegations: DelegationCache
    let data: DataPath
    let table = OpenTable()
    let locks: FileLocks
    let accesses: AccessTimes
    let storedSizes = StoredSizes()
    let references = InodeReferences()
    let closes = CloseLog()
    let reporter: Reporter
    /// Threads that lend to the kernel.
    let lenders = Mutex(0)
    private let connector: any ServerConnector
    private let options: ClientOptions
    private let threads = BackgroundThreads()
    private let isStarted = Atomic<Bool>(false)
    /// What the masters' `leaderChanges` were when the leader was told of all open files.
    private let registeredLeader = Mutex(0)

    /// Nothing is connected before `connect`.
    package convenience init(target: CellTarget, options: ClientOptions) {
        self.init(
            masters: target.masters, options: options,
            connector: Dialer(clientOf: target.cell, target.keys))
    }
    /// The same through any door.
    package init(masters: [MasterTarget], options: ClientOptions, connector: any ServerConnector) {
        precondition(!masters.isEmpty, "a cell without masters")
        self.connector = connector
        metadata = MetadataClient(masters: masters, label: options.label, connector: connector)
        delegations = DelegationCache(metadata: metadata, isEnabled: options.usesJournal)
        data = DataPath(
            metadata: metadata, delegations: delegations, connector: connector, options: options)
        delegations.learn.withLock { [data] in $0 = Hook { data.routes.learn($0) } }
        delegations.lost.withLock { [table, data] in
            $0 = Hook { (changed: [InodeID]) in
                for inode in changed {
                    data.losses.record(inode, .io, "unconfirmed changes are lost with the session")
                }
                table.noteLoss(of: changed)
                data.budget.noteLoss()
            }
        }
        let locks = FileLocks(metadata: metadata, data: data, table: table)
        self.locks = locks
        data.rights.withLock { $0 = Hook { locks.held($0) } }
        self.options = options
        reporter = Reporter(data: data, connector: connector)
        accesses = AccessTimes(options.accessRule)
    }

    /// Finds the leader. Must succeed before anything else is called, and may be tried again.
    package func connect() throws(ClientError) {
        start()
        let deadline = Deadline(options.deadline ?? Limits.commandDeadline)
        do throws(FileError) {
            _ = try metadata.reach(deadline)
        } catch {
            if error == .accessDenied { throw .revoked }
            switch metadata.lastError {
            case .refused(let reason, let text)?: throw .refused(reason, text)
            case let reason?: throw .unreachable("\(reason)")
            case nil: throw .unreachable("no master leads: a majority must be up")
            }
        }
    }

    private func start() {
        guard !isStarted.exchange(true, ordering: .acquiringAndReleasing) else { return }
        Memory.keepFreed()
        threads.start("write-back") { [data, table, metadata] in
            data.flushInBackground { table.release($0, metadata) }
        }
        threads.start("write-retry") { [queues = data.queues] in queues.runRetries() }
        threads.start("revalidate") { [self] in follow { threads.pause($0) } }
        threads.start("page-expiry") { [self] in
            while threads.pause(Deadline.poll) { expirePages() }
        }
        threads.start("report") { [reporter] in reporter.run() }
        if delegations.isEnabled {
            threads.start("journal") { [delegations] in delegations.runJournal() }
            threads.start("delegation") { [self] in while threads.pause(.zero) { giveBack() } }
            locks.startRecallThread()
        } else {
            // A new leader waits for its word; short commands are over before.
            threads.start("recall-start") { [self] in
                if threads.pause(.seconds(1)) { locks.startRecallThread() }
            }
        }
        threads.start("session") { [self] in
            var suspects: [InodeID] = []
            var due = BootClock.now() + Limits.sessionRenewal
            while threads.pause(Deadline.poll) {
                releaseForgotten()
                guard BootClock.now() >= due else { continue }
                let isRenewed = renew(&suspects)
                due = BootClock.now() + (isRenewed ? Limits.sessionRenewal : Limits.retryLast)
                Memory.giveBack()
            }
        }
    }

    /// Counts a reference of the kernel to an inode other than a directory.
    package func retain(_ inode: InodeID) { references.add(inode) }

    /// Drops references that `retain` has counted.
    package func forget(_ inode: InodeID, count: UInt64) {
        guard references.drop(inode, count: count) else { return }
        if let node = table.node(inode), delegations.isUnusedOrphan(inode) {
            node.discardIfUnused()
        }
        references.queueRelease(inode)
    }

    private func releaseForgotten() {
        let forgotten = references.takeReleases(atMost: Self.releases)
        guard !forgotten.isEmpty else { return }
        let unused = delegations.releaseOrphans(forgotten).filter { !table.isOpen($0) }
        guard !unused.isEmpty, let session = metadata.liveSession else { return }
        // If this fails, `renew` finds the orphans again.
        _ = try? metadata.change(
            .releaseOrphans(unused), session: session, Deadline(Limits.requestTimeout))
    }

    /// Keeps the session alive. Unlinked files that the leader takes for open here, twice in a
    /// row, and that are not: the leader may free them (K13). False: there is more to do soon.
    private func renew(_ suspects: inout [InodeID]) -> Bool {
        // A master that does not answer now is asked again the next time.
        try? metadata.refresh(Deadline(Limits.requestTimeout))
        // Some may have to wait until the old session's directories are free.
        let isReopened = reopen()
        guard let session = metadata.liveSession else { return isReopened }
        do throws(FileError) {
            try registerOpenFiles(session)
            let orphans = try metadata.renew(session, Deadline(Limits.sessionRenewal))
                .filter { inode in
                    // One that got a name here is no orphan when that is told.
                    !table.isOpen(inode) && !references.isRetained(inode)
                        && !delegations.state.withLock { $0.core.knows(inode) }
                }
            let released = Array(orphans.filter(Set(suspects).contains).prefix(Self.releases))
            suspects = Set(orphans).subtracting(released).sorted()
            if !released.isEmpty {
                let deadline = Deadline(Limits.sessionRenewal)
                _ = try metadata.change(.releaseOrphans(released), session: session, deadline)
            }
            try sendAccessTimes(session)
            return isReopened
        } catch {
            let cause =
                session.isDead
                ? "it has expired, was evicted, or its key is invalid"
                : metadata.lastError.map { "\($0)" } ?? "\(error)"
            DataPath.log.warning("the session was not renewed: \(cause)")
            return false
        }
    }

    /// A new leader does not know which files are open here (K13).
    private func registerOpenFiles(_ session: ClientSession) throws(FileError) {
        let leaderChanges = metadata.leaderChanges
        guard registeredLeader.withLock({ $0 != leaderChanges }) else { return }
        var rest = table.nodes.filter { node in
            node.state.withLock { $0.session === session && $0.opens > 0 }
        }[...]
        repeat {
            let page = rest.prefix(Limits.openFiles)
            rest = rest.dropFirst(page.count)
            let query = MetadataQuery.opened(page.map(\.inode), isAll: rest.isEmpty)
            _ = try metadata.query(query, session: session, Deadline(Limits.sessionRenewal))
        } while !rest.isEmpty
        registeredLeader.withLock { $0 = leaderChanges }
    }

    /// Files whose session ended go on in a new one, at once: unlinked ones are kept for who has
    /// them open (K13). False: not all of them yet.
    private func reopen() -> Bool {
        for node in table.nodes where node.session.isDead {
            do throws(FileError) {
                try data.reopenIfExpired(node, Deadline(Limits.sessionRenewal))
            } catch {
                // Whoever uses a file that is gone is told then.
                if error != .stale { return false }
            }
        }
        return true
    }

    /// Brings all unsafe bytes into safety, within 30 s, and ends the session and all threads.
    package func close() {
        let deadline = Deadline(options.deadline ?? Self.closingTime)
        var isSettled = true
        if (try? data.settle(data.flushList.nodes, deadline)) == nil {
            for node in data.flushList.nodes {
                do throws(FileError) {
                    try data.settle(node, deadline)
                } catch {
                    isSettled = false
                    node.change { $0.buffer.abandon(error) }
                }
            }
        }
        reporter.close()
        locks.close()
        do throws(FileError) {
            try delegations.confirm(deadline)
        } catch {
            isSettled = false
            DataPath.log.warning("the masters did not confirm the journal: \(error)")
        }
        delegations.close()
        // A session that expires is fenced, so that no write of it comes late; a closed one is not.
        if isSettled, let session = metadata.liveSession {
            try? sendAccessTimes(session)
            // Without an answer the session expires by itself.
            _ = try? metadata.change(
                .closeSession, session: session, Deadline(Limits.requestTimeout))
        }
        data.invalidations.close()
        data.flushList.close()
        data.queues.close()
        threads.close()
        delegations.resume(in: nil)
        data.pool.close()
        metadata.close()
        connector.shutDown()
    }

    func deadline(_ cancellation: Cancellation?) -> Deadline {
        Deadline(at: options.deadline.map { BootClock.now() + $0 }, cancellation: cancellation)
    }

    /// Describes the changes that were lost after their calls had succeeded; nil if none were.
    package var lossSummary: String? {
        let (count, paths) = data.losses.summary
        guard count > 0 else { return nil }
        let list = (paths + (count > paths.count ? ["…"] : [])).joined(separator: ", ")
        return "changes to \(count) file\(count == 1 ? "" : "s") were lost: \(list)"
    }

    /// What this client's key opens; nil: it has the cell's.
    package var ownKey: ClientKey? { metadata.ownKey }

    /// The state of the cell, as the leader sees it.
    package func status(_ cancellation: Cancellation? = nil) throws(FileError) -> CellStatus {
        do throws(FileError) {
            guard case .status(let status) = try metadata.query(.status, deadline(cancellation))
            else { throw .io }
            return status
        } catch {
            // The status of a large cell does not fit one frame.
            guard error == .invalid else { throw error }
        }
        var earlier: CellStatus?
        while true {
            let reply = try query(.status(after: earlier?.servers.last?.id), cancellation)
            guard case .status(var page, let isLast) = reply else { throw .io }
            page.servers = (earlier?.servers ?? []) + page.servers
            if isLast { return page }
            earlier = page
        }
    }

    /// Sends an operator's query. Errors: notSupported, if the leader runs an older release.
    package func query(_ query: CellQuery, _ cancellation: Cancellation? = nil) throws(FileError)
        -> CellReply
    {
        guard case .cell(let reply) = try metadata.query(.cell(query), deadline(cancellation))
        else { throw .io }
        return reply
    }
    /// Capacity and use.
    package func statistics(
        _ cancellation: Cancellation? = nil
    ) throws(FileError) -> CellStatistics {
        let reply = try metadata.query(.statistics, deadline(cancellation))
        guard case .statistics(let statistics) = reply else { throw .io }
        return statistics
    }
    /// Where sets are.
    package func sets(
        _ ids: [SetID], _ cancellation: Cancellation? = nil
    ) throws(FileError) -> [SetView] {
        try data.routes.fetch(ids, deadline(cancellation))
    }
}

/// The files that are open here.
final class OpenTable: Sendable {
    private struct State {
        var nodes: [InodeID: OpenInode] = [:]
        /// Files that are being opened, and how often.
        var opening: [InodeID: Int] = [:]
        /// Closed files of which something was lost that nobody heard of, the oldest first.
        var lost: [InodeID] = []

        /// Whether this is one of them; it is none any more.
        mutating func takeLoss(of inode: InodeID) -> Bool {
            guard let index = lost.firstIndex(of: inode) else { return false }
            lost.remove(at: index)
            return true
        }
    }
    private static let mostLost = 4_096
    private let known = Monitor(State(), rank: .table)

    func isOpen(_ inode: InodeID) -> Bool { known.withLock { $0.nodes[inode] != nil } }
    func node(_ inode: InodeID) -> OpenInode? { known.withLock { $0.nodes[inode] } }
    /// All of them, by ascending inode.
    var nodes: [OpenInode] {
        known.withLock { Array($0.nodes.values) }.sorted { $0.inode < $1.inode }
    }

    /// Whether something of a file was lost that nobody heard of; now somebody does.
    func reportLoss(of inode: InodeID) -> Bool {
        known.withLock { state in
            if state.takeLoss(of: inode) { return true }
            return state.nodes[inode]?.state.withLock { state in
                defer { state.heard = state.buffer.failures }
                return state.hasUnreportedLoss
            } ?? false
        }
    }

    /// Changes of these files were lost. Their present or next handles report the error.
    func noteLoss(of inodes: [InodeID]) {
        known.withLock { known in
            for inode in inodes { known.nodes[inode]?.state.update { $0.buffer.noteLoss() } }
            known.lost += inodes.filter { known.nodes[$0] == nil }
            known.lost.removeFirst(max(0, known.lost.count - Self.mostLost))
        }
    }
    /// Has a file opened by `body`. What is known of it stays meanwhile: the answer may be older.
    func opening<Value>(
        _ inode: InodeID, _ metadata: MetadataClient, _ body: () throws(FileError) -> Value
    ) throws(FileError) -> Value {
        known.withLock { $0.opening[inode, default: 0] += 1 }
        defer {
            let node = known.withLock { known -> OpenInode? in
                let count = known.opening[inode] ?? 1
                known.opening[inode] = count > 1 ? count - 1 : nil
                return known.nodes[inode]
            }
            if let node { release(node, metadata) }
        }
        return try body()
    }
    /// Counts one more handle of a file; `make` is called if it has none.
    func open(
        _ inode: InodeID, make: () -> OpenInode
    ) -> (node: OpenInode, isNew: Bool) {
        known.withLock { known in
            if let node = known.nodes[inode] {
                node.state.withLock { $0.users += 1 }
                return (node, false)
            }
            let node = make()
            let hasLoss = known.takeLoss(of: inode)
            node.state.withLock { state in
                state.users = 1
                if hasLoss { state.buffer.noteLoss() }
            }
            known.nodes[inode] = node
            return (node, true)
        }
    }
    /// Uses a file that is known, until `close`; false if it is not.
    func use(_ node: OpenInode) -> Bool {
        known.withLock { known in
            guard known.nodes[node.inode] === node else { return false }
            node.state.withLock { $0.users += 1 }
            return true
        }
    }
    /// One handle less.
    func close(_ node: OpenInode, _ metadata: MetadataClient) {
        known.withLock { _ in node.state.withLock { $0.users -= 1 } }
        release(node, metadata)
    }
    /// Forgets a file without handles and unsafe bytes, and tells the leader.
    func release(_ node: OpenInode, _ metadata: MetadataClient) {
        let opens = known.withLock { known -> Int in
            node.state.withLock { state -> Int in
                guard state.users == 0, state.buffer.isClean, known.opening[node.inode] == nil
                else { return 0 }
                defer { state.opens = 0 }
                if known.nodes[node.inode] === node {
                    known.nodes[node.inode] = nil
                    if state.hasUnreportedLoss {
                        known.lost.append(node.inode)
                        known.lost.removeFirst(max(0, known.lost.count - Self.mostLost))
                    }
                }
                return state.opens
            }
        }
        for _ in 0..<opens { metadata.post(.close(node.inode), session: node.session) }
    }
}
