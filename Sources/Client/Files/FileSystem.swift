// The client's file system interface. Calls are thread-safe and block, so they must not run on an
// event loop.
//
// This module is the fourth of the client's layers; ARCHITECTURE.md lists them. `LockRank`
// states the lock order.
//
// Invariants:
//  1. No call waits for another file's data, because no lock is held during a wait.
//  2. Every call except `close` throws `interrupted` soon after its cancellation, unless it
//     completes first, and `timedOut` at the client's deadline, if there is one.

package import Base
package import ClientData
package import ClientMetadata
import ClientPure
package import ClientSessions
import Logging
import Platform
import Synchronization
import Transport
package import Wire

/// A client of one cell. After `connect`, it is freed only once `close` has been called.
package final class FileSystem: Sendable {
    /// The time that `close` allows for settling buffered writes.
    private static let closingTime = Interval.seconds(30)

    package let metadata: MetadataClient
    package let data: DataPath
    package let references: InodeReferences
    package let invalidations = InvalidationQueue()
    let namespace: Namespace
    let recalls: Recalls
    package let locks: FileLocks
    package let editor: FileEditor
    let prefetcher: FilePrefetcher
    package let revalidator: Revalidator
    package let accesses: AccessTimes
    let storedSizes = StoredSizes()
    let reporter: Reporter
    let isMount: Bool
    let callingProcess: @Sendable () -> UnconfirmedLinks.Process?
    let refusalLog = Locked(LogThrottle())
    package let timeout: Interval?
    private let fileTimeout: Interval?
    private let threads = BackgroundThreads()
    private let ending = Cancellation()
    private let isStarted = Atomic<Bool>(false)

    package var masters: MasterSession { metadata.masters }
    package var grants: Grants { metadata.grants }
    package var table: OpenTable { data.table }

    /// Creates a client. It has no connection until `connect`.
    package convenience init(target: CellTarget, options: ClientOptions) {
        self.init(
            masters: target.masters, options: options.withAuthor,
            connector: Dialer(clientOf: target.cell, target.keys))
    }
    /// The same, for a process that must survive a failure to start a thread.
    package convenience init(starting target: CellTarget, options: ClientOptions)
        throws(ClientError)
    {
        self.init(
            masters: target.masters, options: options.withAuthor,
            connector: try Dialer.start(clientOf: target.cell, target.keys))
    }
    /// Creates a client that connects through `connector`, as the simulator does.
    package init(masters: [MasterTarget], options: ClientOptions, connector: any ServerConnector) {
        precondition(!masters.isEmpty, "a cell without masters")
        let masters = MasterSession(
            masters: masters, label: options.label, recovery: options.recovery,
            author: options.author, connector: connector, didLearn: options.didLearnMasters)
        let memory =
            options.memory
            ?? ClientMemory(
                cacheBytes: options.cacheBytes, writeBufferBytes: options.writeBufferBytes,
                writeBufferGrowth: options.writeBufferGrowth)
        metadata = MetadataClient(
            masters: masters, hasJournal: options.usesJournal,
            callerNeedsCommit: options.callerNeedsCommit)
        references = InodeReferences(recovery: options.recovery)
        data = DataPath(
            metadata: metadata, connector: connector, memory: memory, references: references,
            invalidations: invalidations)
        namespace = Namespace(metadata, RecalledFiles(data))
        recalls = Recalls(metadata, RecalledFiles(data))
        locks = FileLocks(recalls)
        editor = FileEditor(metadata, data, namespace, locks, timeout: options.fileDeadline)
        accesses = AccessTimes(options.accessRule)
        callingProcess = options.callingProcess ?? { nil }
        isMount = options.label.hasPrefix(ClientView.mountPrefix)
        reporter = Reporter(metadata: metadata, data: data, connector: connector, isMount: isMount)
        prefetcher = FilePrefetcher(namespace: namespace, metadata: metadata, data: data)
        revalidator = Revalidator(metadata: metadata, data: data, prefetcher: prefetcher)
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
        try metadata.awaitJournal(deadline(nil))
    }
    /// Whether changes in the directory need no request to the masters.
    package func isDelegated(_ directory: InodeID) -> Bool {
        grants.holds(.delegation, on: directory)
    }

    /// Starts the background threads. They retain the client until `close`.
    private func start() {
        guard !isStarted.exchange(true, ordering: .acquiringAndReleasing) else { return }
        data.start(in: threads)
        threads.start("revalidate") { [self] in
            while threads.pause(FileMetadata.revalidationInterval) {
                revalidator.revalidate()
                prefetcher.trim()
            }
        }
        threads.start("page-expiry") { [self] in
            while threads.pause(.untilPoll) {
                revalidator.expirePages()
                namespace.tick()
            }
        }
        threads.start("report") { [self] in reporter.run() }
        recalls.start(in: threads)
        // Other clients save their lost files at the next sync.
        if metadata.hasJournal, isMount {
            threads.start("salvage") { [self] in
                // A file stays for the next round if the cell is unavailable.
                while threads.pause(.seconds(1)) { try? saveLostFiles(Deadline(nil, ending)) }
            }
        }
        threads.start("session") { [self] in
            var keeper = SessionKeeper(self)
            keeper.run(in: threads)
        }
    }

    /// Settles all buffered writes, within 30 s, and ends the session and all threads.
    package func close() {
        let deadline = Deadline(timeout ?? Self.closingTime)
        let isSettled = data.flusher.settleOrAbandonAll(deadline)
        do throws(FileError) {
            try saveLostFiles(deadline)
        } catch {
            clientLog.error("the closed files of a lost session were not saved: \(error)")
        }
        ending.cancel()
        reporter.close()
        // Unsettled writes could arrive late. Only a session that expires is fenced against them.
        if recalls.stop(areWritesSettled: isSettled, deadline), let session = masters.liveSession {
            try? accesses.send(through: metadata, session)
            // If no reply comes, the session expires.
            _ = try? metadata.change(
                .closeSession, in: session, Deadline(Limits.requestTimeout))
        }
        invalidations.close()
        data.close {
            threads.close()
            recalls.abandonJournal()
        }
        masters.close()
    }

    /// Whether the features of the current release are on.
    package func isUpgraded(_ cancellation: Cancellation? = nil) throws(FileError) -> Bool {
        try masters.isUpgraded(Deadline(timeout, cancellation))
    }

    func deadline(_ cancellation: Cancellation?) -> Deadline {
        Deadline(fileTimeout, cancellation)
    }

    /// Describes the changes that were lost after their calls had succeeded; nil if none were.
    package var lossSummary: String? {
        guard let report = data.losses.finalReport else { return nil }
        let saved = data.losses.salvage.savedCount
        guard saved > 0 else { return report }
        return "\(report); \(saved) of them \(saved == 1 ? "is" : "are") saved as NAME.saved-NUMBER"
    }

    /// Whether `close` and changes of names may return before they are durable (K46). A client with
    /// a journal begins in this mode.
    package var writesBack: Bool {
        get { metadata.writesBack }
        set { metadata.writesBack = newValue }
    }

    /// Where a mount keeps the state that its successor needs.
    package var recovery: RecoveryLog? { masters.recovery }

    /// The time that a write would get as its mtime.
    package var now: Timestamp { masters.writeTime() }

    /// The client's restricted key, or nil if it uses the cell key.
    package var ownKey: ClientKey? { masters.ownKey }
    /// Whether the client has the cell key or an administrator's key.
    package var isOperator: Bool { ownKey?.role ?? .admin == .admin }

    /// The number of journal entries that are uncommitted or lost.
    package var backlog: Backlog { metadata.backlog }

    /// The capacity and usage of the cell.
    package func statistics(
        _ cancellation: Cancellation? = nil
    ) throws(FileError) -> CellStatistics {
        try metadata.ask(.statistics(), deadline(cancellation))
    }

    /// The capacity and usage as seen from an inode: in a volume, its quotas limit them.
    package func space(
        at inode: InodeID, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> VolumeSpace {
        let volume = namespace.cachedVolume(of: inode)
        if volume == VolumeID.none { return VolumeSpace(try statistics(cancellation)) }
        do throws(FileError) {
            // The usage includes this client's removals, and the masters know a new inode.
            if volume != nil { try metadata.commitJournal(.all, deadline(cancellation)) }
            return try metadata.ask(.space(at: inode), deadline(cancellation))
        } catch {
            // The inode may be removed.
            guard error == .stale else { throw error }
            return VolumeSpace(try statistics(cancellation))
        }
    }
}
