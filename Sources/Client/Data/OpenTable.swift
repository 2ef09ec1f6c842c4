// The table of open files, and of closed files with unreported losses.
//
// Invariant (K24): a reply never replaces newer attributes. A query can overlap with the commit of
// a file's size, after which the file leaves the table. The table therefore remembers the last
// attributes of such files for the queries that began earlier.

package import Base
package import ClientMetadata
import ClientPure
package import ClientSessions
import Platform
import Synchronization

package final class OpenTable: Sendable {
    /// The number of files that had left the table when a query began.
    package struct Mark {
        fileprivate let departures: Int
    }
    private struct State {
        var pages: PageLedger
        var departed = RecentTable<InodeID, (number: Int, attributes: Attributes)>(
            generation: OpenTable.mostDeparted)
        var nodes: [InodeID: OpenInode] = [:]
        /// The number of `keeping` calls in progress for each file.
        var kept: [InodeID: Int] = [:]
        /// The number of descriptions in progress that may open a file.
        var watchers = 0
        /// Closed files with an unreported loss, oldest first.
        var lost: LostFiles
    }
    private static let mostDeparted = 4_096
    private let departures = Atomic(0)
    private let metadata: MetadataClient
    private let recovery: RecoveryLog?
    private let references: InodeReferences
    private let known: Monitor<State>
    private let lastHandle: Atomic<UInt64>
    private let isInheriting: Atomic<Bool>

    init(metadata: MetadataClient, references: InodeReferences, client: UInt64) {
        (self.metadata, self.references) = (metadata, references)
        recovery = metadata.masters.recovery
        let generation = recovery?.generation ?? 0
        // Each process, and each client that shares its memory, has its own range of handles.
        lastHandle = Atomic((generation &+ client) &<< 40)
        isInheriting = Atomic(generation > 0)
        known = Monitor(
            State(pages: PageLedger(references), lost: LostFiles(recovery)), rank: .table)
    }

    /// False until the files of an earlier process have been opened again (K32).
    package var isComplete: Bool { !isInheriting.load(ordering: .acquiring) }
    package func endTakeover() { isInheriting.store(false, ordering: .releasing) }

    /// Makes the handle for an open, and returns it with the file's attributes. Calls `make` if the
    /// file is not in the table.
    package func open(
        _ version: FileVersion, _ counter: OpenCounter, _ options: OpenOptions,
        make: (FileVersion) -> OpenInode
    ) -> (OpenFile, Attributes) {
        let (node, isNew) = retain(version.attributes.inode) {
            let node = make(version)
            if case .nobody(let time) = counter { node.renew(at: time) }
            return node
        }
        let (shown, isCounted) = node.addHandle(version, counter, options, isNew: isNew)
        if !isCounted { metadata.close(node.inode, in: version.session) }
        let isLocal = if case .delegation = counter { true } else { false }
        let number = lastHandle.add(1, ordering: .relaxed).newValue
        return (OpenFile(number: number, node: node, options: options, isLocal: isLocal), shown)
    }

    /// Ends a handle. Write-back continues with its unsettled data.
    package func close(_ file: OpenFile) {
        let node = file.node
        node.noteFirstClose()
        // A journal or a kernel can refer to a nameless file without a handle, and releases it.
        let isAbandoned =
            !metadata.hasJournal && recovery == nil
            && node.inspect { $0.isNameless && $0.handles.users == 1 }
            && !references.contains(file.inode)
        if isAbandoned { node.discardNameless() }
        if file.options.write { node.removeWriter(file.options) }
        close(node)
        if isAbandoned { references.queueRelease(file.inode) }
    }

    package var count: Int { known.withLock { $0.nodes.count } }
    package func isOpen(_ inode: InodeID) -> Bool { known.withLock { $0.nodes[inode] != nil } }
    package func node(_ inode: InodeID) -> OpenInode? { known.withLock { $0.nodes[inode] } }
    /// All open files, by ascending inode.
    package var nodes: [OpenInode] {
        known.withLock { Array($0.nodes.values) }.sorted { $0.inode < $1.inode }
    }

    /// The files whose opens the leader counts for this session, in ascending order.
    package func inodes(countedIn session: ClientSession) -> [InodeID] {
        nodes.filter { $0.inspect { $0.session === session && $0.handles.opens > 0 } }.map(\.inode)
    }
    /// A loss that the handles of a file that is open for writing have not reported yet.
    package var unreportedWriteError: FileError? {
        for node in nodes {
            if let error = node.inspect({ $0.handles.writers > 0 ? $0.unreportedLoss : nil }) {
                return error
            }
        }
        return nil
    }

    package var mark: Mark { Mark(departures: departures.load(ordering: .acquiring)) }
    /// Runs a query that passes its attributes to `shown`. Repeats it if the table may have
    /// forgotten a file that has left meanwhile.
    package func querying<Value>(_ query: (Mark) throws(FileError) -> Value) throws(FileError)
        -> Value
    {
        while true {
            let start = mark
            let value = try query(start)
            if mark.departures - start.departures <= Self.mostDeparted { return value }
        }
    }
    /// Merges a reply with this client's writes. `isOwn`: it comes from a delegated directory.
    package func shown(_ reply: Attributes, since mark: Mark, isOwn: Bool) -> Attributes {
        let (node, newest) = known.withLock { known -> (OpenInode?, Attributes) in
            let node = known.nodes[reply.inode]
            guard self.mark.departures > mark.departures, let last = known.departed[reply.inode],
                last.number > mark.departures, reply.isOlder(than: last.attributes)
            else { return (node, reply) }
            return (node, last.attributes)
        }
        return node?.change { state in
            state.adopt(newest, own: isOwn ? newest.size : nil)
            return state.shown
        } ?? newest
    }

    /// Returns whether a file has an unreported loss, and marks it as reported.
    package func reportLoss(of inode: InodeID) -> Bool {
        known.withLock { state in
            if let record = state.lost.take(inode) {
                recovery?.remove(record)
                return true
            }
            guard let node = state.nodes[inode] else { return false }
            defer { node.confirmReports() }
            return node.note { state in
                defer { state.writes.noteReported(state.buffer.failures) }
                return state.hasUnreportedLoss
            }
        }
    }

    /// Changes of these files were lost. Their present or next handles report the error.
    package func noteLoss(of inodes: [InodeID]) {
        known.withLock { known in
            for inode in inodes { known.nodes[inode]?.failHandles() }
            for inode in inodes {
                known.nodes[inode]?.markPagesDiverged()
                known.pages.discard(inode)
            }
            for inode in inodes where known.nodes[inode] == nil { known.lost.add(inode) }
        }
    }
    /// Marks the kernel's pages of some files as stale. Returns the open ones among those files.
    func discardPages(of inodes: [InodeID]) -> [OpenInode] {
        known.withLock { known in
            for inode in inodes {
                known.pages.discard(inode)
                known.nodes[inode]?.change { $0.discardContent() }
            }
            return inodes.compactMap { known.nodes[$0] }
        }
    }
    /// The kernel's pages of a file that is not in the table, as an open would find them.
    func retention(of node: OpenInode) -> PageRetention {
        var state = node.inspect { copy $0 }
        known.withLock { $0.pages.restore(node.inode, &state) }
        return state.pages.retention
    }
    /// Makes the next open of each file drop the kernel's pages.
    func outdatePages() {
        known.withLock { known in
            known.pages.discardAll()
            for inode in known.nodes.keys.sorted() {
                known.nodes[inode]?.markPagesOutdated()
            }
        }
    }
    /// Runs `body`, which opens or changes a file. The file's entry is kept meanwhile, because the
    /// reply may be older than the cached state.
    package func keeping<Value, Failure>(
        _ inode: InodeID, _ body: () throws(Failure) -> Value
    ) throws(Failure) -> Value {
        known.withLock { $0.kept[inode, default: 0] += 1 }
        defer {
            let node = known.withLock { known -> OpenInode? in
                let count = known.kept[inode] ?? 1
                known.kept[inode] = count > 1 ? count - 1 : nil
                return known.nodes[inode]
            }
            if let node { release(node) }
        }
        return try body()
    }
    /// Runs a query that may open a file. It cannot use `keeping` before it knows the file, so the
    /// table remembers all files that leave meanwhile.
    package func watching<Value>(_ query: (Mark) throws(FileError) -> Value) throws(FileError)
        -> Value
    {
        known.withLock { $0.watchers += 1 }
        defer { known.withLock { $0.watchers -= 1 } }
        return try query(mark)
    }
    /// Whether the file may have left the table with a newer state since `start`.
    package func isOutdated(_ reply: Attributes, since start: Mark) -> Bool {
        known.withLock { known in
            mark.departures - start.departures > Self.mostDeparted
                || known.departed[reply.inode].map {
                    $0.number > start.departures && reply.isOlder(than: $0.attributes)
                } ?? false
        }
    }
    /// Adds a reference to a file. Calls `make` if the file is not in the table.
    private func retain(_ inode: InodeID, make: () -> OpenInode) -> (node: OpenInode, isNew: Bool) {
        known.withLock { known in
            if let node = known.nodes[inode] {
                node.note { $0.handles.retain() }
                return (node, false)
            }
            let node = make()
            let loss = known.lost.take(inode)
            node.enterTable(known.pages, hasLoss: loss != nil)
            if let loss { recovery?.remove(loss) }
            known.nodes[inode] = node
            return (node, true)
        }
    }
    /// Adds a reference to a file until `close`. Returns false if the file has left the table.
    package func use(_ node: OpenInode) -> Bool {
        known.withLock { known in
            guard known.nodes[node.inode] === node else { return false }
            node.note { $0.handles.retain() }
            return true
        }
    }
    /// Drops a reference.
    package func close(_ node: OpenInode) {
        known.withLock { _ in node.note { $0.handles.release() } }
        release(node)
    }
    /// Removes a file that has no references and no unsettled writes, and notifies the leader.
    func release(_ node: OpenInode, isUrgent: Bool = false) {
        var isAdopted = false
        let opens = known.withLock { known -> Int in
            node.note { state -> Int in
                guard state.handles.users == 0, state.buffer.isClean,
                    known.kept[node.inode] == nil
                else { return 0 }
                if known.nodes[node.inode] === node {
                    known.nodes[node.inode] = nil
                    known.pages.save(node.inode, state)
                    if state.writes.hasCommitted || known.watchers > 0 {
                        let number = departures.add(1, ordering: .releasing).newValue
                        known.departed.set(node.inode, to: (number, state.attributes))
                    }
                    if state.hasUnreportedLoss { known.lost.add(node.inode) }
                    if let recovery { state.records.end(recovery) }
                }
                isAdopted = exchange(&state.handles.isAdopted, with: false)
                return state.handles.takeOpens()
            }
        }
        if isAdopted {
            metadata.grants.endAdoption(
                of: node.inode, isRetained: references.isRetained(node.inode))
        }
        for _ in 0..<opens { metadata.close(node.inode, in: node.session, isUrgent: isUrgent) }
    }
}

/// The most recently closed files that have an unreported loss, oldest first.
private struct LostFiles {
    private static let most = 4_096
    private let recovery: RecoveryLog?
    private var files: [(inode: InodeID, record: RecoveryLog.Entry)] = []

    init(_ recovery: RecoveryLog?) { self.recovery = recovery }

    mutating func add(_ inode: InodeID) {
        guard !files.contains(where: { $0.inode == inode }) else { return }
        files.append((inode, recovery?.add(.failures(inode, count: 1, reported: 0, .io)) ?? .none))
        guard files.count > Self.most else { return }
        let oldest = files.removeFirst()
        recovery?.remove(oldest.record)
    }

    /// Removes a listed file. The caller removes its record, after any that replaces it (K33).
    mutating func take(_ inode: InodeID) -> RecoveryLog.Entry? {
        files.firstIndex { $0.inode == inode }.map { files.remove(at: $0).record }
    }
}
