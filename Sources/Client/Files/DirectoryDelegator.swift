// Acquires and returns directory delegations (K1). The client requests an existing directory that
// it uses heavily, and receives all of its entries and attributes. To return a directory, it
// settles the files first, then commits the journal, then releases the delegation.
//
// Invariant: while a directory is being acquired, this client has no request in progress there and
// none of its files open. The received content therefore stays current.

import Base
import FileTree
import Logging
import Platform
import Wire

/// Moves directories into and out of the `DelegationCache`.
final class DirectoryDelegator: Sendable {
    private static let timeout = Interval.seconds(1)
    /// A directory is returned after this idle time, so that no other client has to wait for it.
    private static let idle = Interval.seconds(60)
    private static let turn = Interval.seconds(1)

    private let metadata: MetadataClient
    private let data: DataPath
    private let table: OpenTable
    private var delegations: DelegationCache { metadata.delegations }

    init(metadata: MetadataClient, data: DataPath, table: OpenTable) {
        self.metadata = metadata
        self.data = data
        self.table = table
    }

    /// Acquires a directory if it is used often enough. Returns whether it did.
    func acquireIfHot(_ directory: InodeID) -> Bool {
        delegations.isWorthHaving(directory, uses: 1) && acquire(directory)
    }

    /// Makes a change locally if all affected directories are delegated or can be acquired. After
    /// nil, the caller must try once more inside `DelegationCache.remotely`, and then ask the
    /// masters.
    func make(_ change: Change, _ deadline: Deadline) throws(FileError) -> Outcome? {
        while true {
            if let outcome = try delegations.make(change, deadline, returnsDelegation: false) {
                return outcome
            }
            guard let directory = delegations.wish(for: change), acquire(directory) else {
                return nil
            }
        }
    }

    /// Caches a shared directory if it is read often enough. Returns whether it did.
    func cacheIfHot(_ directory: InodeID) -> Bool {
        delegations.copy(directory) { session, number, leader in
            let query = MetadataQuery.share(directory, number: number, leader: leader)
            let deadline = Deadline(Self.timeout)
            guard
                case .entry(let attributes)? = try? metadata.outcome(
                    of: query, session: session, deadline), delegations.isWorthCopying(attributes)
            else { return nil }
            return (try? names(of: directory, session, deadline)).map { (attributes, $0) }
        }
    }

    private func acquire(_ directory: InodeID) -> Bool {
        delegations.acquire { session in
            do throws(FileError) {
                return try request(for: directory, session)
            } catch {
                // The delegation may have been granted despite the error. If this release fails, a
                // later recall returns it.
                let back = Change.unlock([.names(of: directory)])
                if error != .notPermitted, error != .noLocks {
                    _ = try? metadata.change(back, session: session, Deadline(Self.timeout))
                }
                return nil
            }
        }
    }

    /// Errors: notPermitted (another client holds or uses the directory), and those of a query.
    private func request(
        for directory: InodeID, _ session: ClientSession
    ) throws(FileError) -> (Attributes, DirectoryContent) {
        let deadline = Deadline(Self.timeout)
        let lock = FileLock.names(of: directory)
        let outcome = try metadata.change(
            .lock(lock, waits: false), session: session, deadline)
        guard case .opened(let attributes, _) = outcome else { throw .notPermitted }
        let content = try names(of: directory, session, deadline)
        if content.names.contains(where: { table.isOpen($0.entry.inode) }) { throw .busy }
        return (attributes, content)
    }

    /// Reads all entries of a directory that cannot change meanwhile.
    private func names(
        of directory: InodeID, _ session: ClientSession, _ deadline: Deadline
    ) throws(FileError) -> DirectoryContent {
        var names: [KnownName] = []
        while true {
            let query = MetadataQuery.content(
                directory, after: names.last?.entry.cookie ?? 0)
            guard
                case .content(var page) = try metadata.query(query, session: session, deadline)
            else { throw .io }
            names += page.names
            guard page.atEnd else { continue }
            page.names = names
            return page
        }
    }

    /// Waits until directories are recalled or idle, and returns them.
    func returnLeaving() {
        delegations.waitForLeaving(atMost: Self.turn)
        delegations.dismiss(unusedFor: Self.idle)
        let leaving = delegations.leaving
        guard !leaving.isEmpty, let session = delegations.session else { return }
        let deadline = Deadline(Limits.commandDeadline)
        do throws(FileError) {
            let directories = leaving.map(\.directory)
            let gone = Set(directories)
            let files = data.flushList.nodes.filter { node in
                delegations.home(of: node.inode).map(gone.contains) ?? false
            }
            try data.flusher.settle(files, deadline)
            for inode in leaving.flatMap(\.files) { try registerOpen(inode, deadline) }
            _ = try metadata.change(
                .unlock(directories.map(FileLock.names)), session: session, deadline)
            delegations.didReturn(directories)
        } catch {
            clientLog.debug("the return of delegations is delayed: \(error)")
            _ = try? Deadline(Limits.requestTimeout).pause(Limits.retryFirst * 5)
        }
    }

    /// Registers a locally opened file with the leader (K13).
    func registerOpen(_ inode: InodeID, _ deadline: Deadline) throws(FileError) {
        while delegations.isOpen(inode) {
            guard let node = table.node(inode), let session = delegations.session else {
                // Another thread is opening or closing the file.
                try deadline.pause(.milliseconds(1))
                continue
            }
            let isWritable = node.state.withLock { $0.isWritable }
            _ = try metadata.open(inode, forWriting: isWritable, session: session, deadline)
            node.state.withLock { $0.handles.countOpen() }
            delegations.handOver(inode)
        }
    }
}
