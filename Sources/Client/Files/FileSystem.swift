// The client's file system interface. Calls are thread-safe and block, so they must not run on an
// event loop.
//
// The module has four layers, and each calls only those before it:
//   Session    connections, the leader, retries, routes to replica sets
//   Metadata   delegated and cached directories, the journal, the order of requests
//   Data       the state of open files, reads, writes, write-back
//   Files      this interface, locks, kernel cache control, administration, threads
// `LockRank` states the lock order.
//
// Invariants:
//  1. No call waits for another file's data, because no lock is held during a wait.
//  2. Every call except `close` throws `interrupted` soon after its cancellation, unless it
//     completes first, and `timedOut` at the client's deadline, if there is one.

package import Base
import Caching
import Logging
import Platform
import Synchronization
import Transport
package import Wire

/// A client of one cell. After `connect`, it is freed only once `close` has been called.
package final class FileSystem: Sendable {
    /// The time that `close` allows for settling buffered writes.
    private static let closingTime = Interval.seconds(30)

    /// Cache control for a kernel in front of this client.
    package let kernelCache: KernelCache
    let metadata: MetadataClient
    let data: DataPath
    let table: OpenTable
    let prefetcher: FilePrefetcher
    let delegator: DirectoryDelegator
    let directoryReleaser: DirectoryReleaser
    let fileReleaser: FileReleaser
    let volumeReleaser: VolumeReleaser
    let locks: FileLocks
    let accesses: AccessTimes
    let storedSizes = StoredSizes()
    let references: InodeReferences
    let closes = CloseLog()
    let reporter: Reporter
    private let recalls: RecallListener
    private let timeout: Interval?
    private let fileTimeout: Interval?
    private let threads = BackgroundThreads()
    private let isStarted = Atomic<Bool>(false)

    /// The administration calls of the cell.
    package var admin: AdminClient { AdminClient(metadata: metadata, data: data, timeout: timeout) }
    var masters: MasterSession { metadata.masters }
    var delegations: DelegationCache { metadata.delegations }

    /// Creates a client. It has no connection until `connect`.
    package convenience init(target: CellTarget, options: ClientOptions) {
        self.init(
            masters: target.masters, options: options,
            connector: Dialer(clientOf: target.cell, target.keys))
    }
    /// The same, for a process that must survive a failure to start a thread.
    package convenience init(starting target: CellTarget, options: ClientOptions)
        throws(ClientError)
    {
        self.init(
            masters: target.masters, options: options,
            connector: try Dialer.start(clientOf: target.cell, target.keys))
    }
    /// Creates a client that connects through `connector`, as the simulator does.
    package init(masters: [MasterTarget], options: ClientOptions, connector: any ServerConnector) {
        precondition(!masters.isEmpty, "a cell without masters")
        let masters = MasterSession(masters: masters, options: options, connector: connector)
        let names = NameHints(recovery: options.recovery)
        references = InodeReferences(recovery: options.recovery)
        let reachability = Reachability(connector: connector)
        let routes = SetRoutes(masters: masters, reachability: reachability)
        let pool = ConnectionPool(connector: connector, reachability: reachability)
        let delegations = DelegationCache(
            masters: masters, routes: routes, names: names, isEnabled: options.usesJournal)
        metadata = MetadataClient(masters: masters, routes: routes, delegations: delegations)
        accesses = AccessTimes(options.accessRule)
        data = DataPath(
            metadata: metadata, routes: routes, pool: pool, names: names, options: options)
        reporter = Reporter(metadata: metadata, data: data, connector: connector)
        table = OpenTable(
            leases: metadata.leases, references: references, recovery: options.recovery,
            client: data.number)
        directoryReleaser = DirectoryReleaser(metadata: metadata, data: data, table: table)
        prefetcher = FilePrefetcher(metadata: metadata, data: data, table: table)
        fileReleaser = FileReleaser(metadata: metadata, data: data, table: table)
        delegator = DirectoryDelegator(
            metadata: metadata, data: data, table: table, files: fileReleaser)
        volumeReleaser = VolumeReleaser(
            metadata: metadata, data: data, table: table, files: fileReleaser)
        recalls = RecallListener(
            metadata: metadata, data: data, table: table, volumes: volumeReleaser)
        locks = FileLocks(metadata: metadata, data: data, recalls: recalls)
        kernelCache = KernelCache(
            metadata: metadata, data: data, table: table, references: references,
            prefetcher: prefetcher)
        (timeout, fileTimeout) = (options.deadline, options.fileDeadline)
    }

    /// Finds the leader. Must succeed before any other call, and may be retried.
    package func connect() throws(ClientError) {
        start()
        if let failure = threads.failure { throw .local(failure.description) }
        let deadline = Deadline(timeout ?? Limits.commandDeadline)
        do throws(FileError) {
            _ = try masters.reach(deadline)
        } catch {
            if error == .accessDenied { throw .revoked }
            switch masters.lastError {
            case .refused(let reason, let text)?: throw .refused(reason, text)
            case let reason?: throw .unreachable("\(reason)")
            case nil: throw .unreachable("no master leads: a majority must be up")
            }
        }
    }

    /// Waits until the client can use delegations, if it has a journal. Earlier calls work, but
    /// each of them needs the masters. Errors: timedOut.
    package func awaitJournal() throws(FileError) {
        try delegations.awaitSession(deadline(nil))
    }
    /// Whether changes in the directory need no request to the masters.
    package func isDelegated(_ directory: InodeID) -> Bool { delegations.serves(directory) }

    /// Starts the background threads. They retain the client until `close`.
    private func start() {
        guard !isStarted.exchange(true, ordering: .acquiringAndReleasing) else { return }
        threads.start("write-back") { [self] in data.flusher.run { table.release($0) } }
        threads.start("write-retry") { [self] in data.queues.runRetries() }
        threads.start("revalidate") { [self] in
            while threads.pause(FileMetadata.revalidationInterval) {
                kernelCache.revalidate()
                prefetcher.trim()
            }
        }
        threads.start("page-expiry") { [self] in
            while threads.pause(.untilPoll) {
                kernelCache.expirePages()
                metadata.leases.sendOpens()
            }
        }
        threads.start("report") { [self] in reporter.run() }
        threads.start("volume-release") { [self] in volumeReleaser.run() }
        if delegations.isEnabled {
            threads.start("journal") { [self] in
                delegations.runJournal(reportLoss: reportJournalLoss)
            }
            threads.start("delegation") { [self] in
                directoryReleaser.run(in: threads, makeRoom: delegator.makeRoom)
            }
            threads.start("file-release") { [self] in fileReleaser.run() }
        }
        if !delegations.isEnabled || !recalls.start() {
            // A new leader waits for this client's poll. Short commands end before it starts.
            threads.start("recall-start") { [self] in
                while threads.pause(.seconds(1)), !recalls.start() {}
            }
        }
        threads.start("session") { [self] in
            var keeper = SessionKeeper(
                metadata: metadata, data: data, table: table, references: references,
                accesses: accesses)
            keeper.run(in: threads)
        }
    }

    /// Unconfirmed changes to these inodes and their names were lost with their session.
    private func reportJournalLoss(_ inodes: [InodeID], in directories: [InodeID]) {
        data.losses.recordNames(in: directories)
        reportLoss(of: inodes, "unconfirmed changes are lost with the session")
    }
    func reportLoss(of inodes: [InodeID], _ description: String) {
        for inode in inodes { data.losses.record(inode, .io, description, scope: .anyChange) }
        table.noteLoss(of: inodes)
        data.budget.noteLoss()
    }

    /// Settles all buffered writes, within 30 s, and ends the session and all threads.
    package func close() {
        let deadline = Deadline(timeout ?? Self.closingTime)
        var isSettled = true
        if (try? data.flusher.settle(data.flushList.nodes, deadline)) == nil {
            for node in data.flushList.nodes {
                do throws(FileError) {
                    try data.flusher.settle(node, deadline)
                } catch {
                    isSettled = false
                    node.change { $0.buffer.abandon(error) }
                }
            }
        }
        reporter.close()
        recalls.close()
        volumeReleaser.close()
        metadata.fileDelegations.close()
        do throws(FileError) {
            try delegations.confirm(deadline)
        } catch {
            isSettled = false
            clientLog.warning("the masters did not confirm the journal: \(error)")
        }
        delegations.close()
        // Unsettled writes could arrive late. Only a session that expires is fenced against them.
        if isSettled, let session = masters.liveSession {
            volumeReleaser.releaseAll(in: session)
            try? accesses.send(through: metadata, session)
            // If no reply comes, the session expires.
            _ = try? metadata.change(
                .closeSession, session: session, Deadline(Limits.requestTimeout))
        }
        data.invalidations.close()
        data.flushList.close()
        data.queues.close()
        threads.close()
        delegations.resume(in: nil, reportJournalLoss)
        data.pool.close()
        data.budget.close()
        masters.close()
    }

    func deadline(_ cancellation: Cancellation?) -> Deadline {
        Deadline(fileTimeout, cancellation)
    }

    /// Describes the changes that were lost after their calls had succeeded; nil if none were.
    package var lossSummary: String? {
        let (count, paths) = data.losses.summary
        guard count > 0 else { return nil }
        let list = (paths + (count > paths.count ? ["…"] : [])).joined(separator: ", ")
        return "changes to \(count) file\(count == 1 ? "" : "s") were lost: \(list)"
    }

    /// Where a mount keeps the state that its successor needs.
    package var recovery: RecoveryLog? { masters.recovery }

    /// The client's restricted key, or nil if it uses the cell key.
    package var ownKey: ClientKey? { masters.ownKey }

    /// The number of journal entries that are uncommitted or lost.
    package var backlog: Backlog { delegations.backlog }

    /// The capacity and usage of the cell.
    package func statistics(
        _ cancellation: Cancellation? = nil
    ) throws(FileError) -> CellStatistics {
        let reply = try metadata.query(.statistics, deadline(cancellation))
        guard case .statistics(let statistics) = reply else { throw .io }
        return statistics
    }

    /// The capacity and usage as seen from an inode: in a volume, its quotas limit them.
    package func space(
        at inode: InodeID, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> VolumeSpace {
        let volume = cachedVolume(of: inode)
        if volume == VolumeID.none { return VolumeSpace(try statistics(cancellation)) }
        do throws(FileError) {
            // The usage includes this client's removals, and the masters know a new inode.
            if volume != nil { try delegations.confirm(deadline(cancellation)) }
            let reply = try metadata.query(.volume(.space(inode)), deadline(cancellation))
            guard case .volume(.space(let space)) = reply else { throw .io }
            return space
        } catch {
            // The inode may be removed, or the leader may run an older release.
            guard error == .stale || error == .notSupported else { throw error }
            return VolumeSpace(try statistics(cancellation))
        }
    }
}
