// Makes buffered writes durable, on request or by background write-back. To "settle" a write is to
// store its data on all replicas and then commit the file's size and mtime at the masters.
//
// Invariants:
//  1. A size is committed only after the data is on disk at every replica (K5).
//  2. Data that was acknowledged under an outdated truncation number is written again under the
//     new number, so that all of it follows the truncation.

package import Base
import Blocks
import ClientMetadata
import ClientPure
package import ClientSessions
import Logging
import Platform

/// A call that may leave the size and mtime uncommitted, if the masters can recover them.
package enum SyncCall {
    /// `fsync` and `fdatasync`. Other clients detect an overwrite only by its mtime (K11).
    case sync
    /// It does not wait for the journal, and so cannot rely on it.
    case close
}

/// Settles the writes of open files.
package final class Flusher: Sendable {
    /// A crash of the client loses no write that is older than this.
    package static let lossWindow = Interval.seconds(1)
    /// A write is sent at this age and settled in the next round. That leaves time for the journal
    /// within `lossWindow`.
    private static let age = Interval.milliseconds(650)

    /// The age for files that other clients can read; their caches add to the delay.
    private static let sharedAge = Interval.milliseconds(250)
    /// The age while the write buffer is under pressure.
    private static let pressureAge = Interval.milliseconds(100)
    private static let turn = Interval.milliseconds(100)
    /// The longest time for which one file may delay the write-back of others.
    private static let perFile = Interval.seconds(2)
    /// The number of layered files that are sent in parallel. Background flushes use fewer threads,
    /// because the requests of writers queue behind theirs, unless their backlog is long.
    private static let concurrency = (awaited: 16, background: 4, backlogPerThread: 32)

    private let metadata: MetadataClient
    private let files: FileMetadata
    private let writer: ChunkWriter
    private let routes: SetRoutes
    private let budget: WriteBudget
    private let flushList: FlushList
    private let losses: LossLog
    private let salvage: Salvage
    private var masters: MasterSession { metadata.masters }
    private var grants: Grants { metadata.grants }

    init(
        metadata: MetadataClient, files: FileMetadata, writer: ChunkWriter, routes: SetRoutes,
        budget: WriteBudget, flushList: FlushList, losses: LossLog, salvage: Salvage
    ) {
        self.metadata = metadata
        self.files = files
        self.writer = writer
        self.routes = routes
        self.budget = budget
        self.flushList = flushList
        self.losses = losses
        self.salvage = salvage
    }

    private enum Step {
        case send([FileBlock])
        case restore
        /// The session has ended.
        case ended
        case arrived
    }

    /// Settles all earlier writes to a file, or records their loss as an error of the file (K6).
    /// With `sync`, a size and mtime that the masters can recover after a crash of this client are
    /// left to write-back, which commits them within a second.
    package func settle(
        _ node: OpenInode, for sync: SyncCall? = nil, _ deadline: Deadline
    ) throws(FileError) {
        while true {
            do throws(FileError) {
                try files.reopenIfExpired(node, deadline)
            } catch {
                // The file no longer exists. Its buffered writes are recorded as lost.
                if error == .stale { return }
                throw error
            }
            let (last, blocks) = node.change { $0.demandAll() }
            let hasArrived = try node.session.extends.expecting { () throws(FileError) in
                try writer.send(blocks, of: node, isAwaited: true, deadline)
                if sync != nil { try delegateFile(node, through: last, deadline) }
                return try arrive(node, through: last, deadline)
            }
            guard hasArrived else { continue }
            if let sync, try isRecoverable(sync, of: node, deadline) { return }
            if try extend(node, deadline) { return }
        }
    }

    /// Waits until the replicas have all earlier writes to a file, without committing its size.
    package func store(_ node: OpenInode, _ deadline: Deadline) throws(FileError) {
        while true {
            do throws(FileError) {
                try files.reopenIfExpired(node, deadline)
            } catch {
                if error == .stale { return }
                throw error
            }
            let (last, blocks) = node.change { $0.demandAll() }
            try writer.send(blocks, of: node, isAwaited: true, deadline)
            if try arrive(node, through: last, deadline) { return }
        }
    }

    /// Settles stored writes with a publication, which `send` makes from their end and their record
    /// numbers (K37). Returns nil if they must be written again first.
    package func commit(
        _ node: OpenInode, _ deadline: Deadline,
        send: (FileEnd, [SetNumber]) throws(FileError) -> Outcome
    ) throws(FileError) -> Attributes? {
        try node.beginExtend(deadline)
        let (next, isStranded) = node.state.withLock {
            ($0.nextEnd(of: node.inode), $0.buffer.isStranded)
        }
        // With nothing to commit, the request must not delay the return of the write lease.
        if next == nil { node.endExtend() }
        defer { if next != nil { node.endExtend() } }
        guard !isStranded else { return nil }
        let end = next?.1 ?? FileEnd(inode: node.inode, end: 0, truncation: 0, modified: .zero)
        let numbers = routes.numbers { $0.toAnnounce }
        switch try send(end, numbers) {
        case .opened(let attributes, let layout):
            routes.numbers { $0.announced(numbers) }
            node.change { state in
                if let next { state.buffer.settle(next.0) }
                _ = state.adopt(attributes, layout, cutAt: attributes.size, knownChunks: 0)
            }
            return attributes
        case .extended: return nil
        default: throw .io
        }
    }

    /// Settles several files, ordered by inode.
    package func settle(_ nodes: [OpenInode], _ deadline: Deadline) throws(FileError) {
        try flush(nodes, threads: Self.concurrency.awaited, deadline)
        // Some files may have changed meanwhile, or have failed.
        for node in nodes { try settle(node, deadline) }
    }

    /// Makes one attempt to settle several files, ordered by inode. Their data is sent
    /// concurrently, and their sizes are committed in batches.
    func flush(_ nodes: [OpenInode], threads: Int = concurrency.background, _ deadline: Deadline)
        throws(FileError)
    {
        let sent = sending(nodes, threads: threads) { [writer] node in
            Result { () throws(FileError) in
                let (last, blocks) = node.change { $0.demandAll() }
                try writer.send(blocks, of: node, deadline)
                return last
            }
        }
        var arrived: [OpenInode] = []
        for (node, last) in zip(nodes, sent) where try arrive(node, through: last.get(), deadline) {
            arrived.append(node)
        }
        try extendTogether(arrived, deadline)
    }

    /// Runs `send` for each file. A layered file needs several round trips for its overlay and its
    /// fills, so such files get threads.
    private func sending<Value: Sendable>(
        _ nodes: [OpenInode], threads: Int, _ send: @escaping @Sendable (OpenInode) -> Value
    ) -> [Value] {
        let layered = nodes.count { $0.state.withLock { $0.map.isLayered } }
        guard layered > 1 else { return nodes.map(send) }
        let forBacklog = min(layered / Self.concurrency.backlogPerThread, Self.concurrency.awaited)
        return inParallel(nodes, threads: min(layered, max(threads, forBacklog)), send)
    }

    /// Commits the sizes of several files, ordered by inode, for their acknowledged data. This
    /// covers every completed `close` and `fsync`, and does not wait for writes that are stalled.
    func commitAcknowledged(_ nodes: [OpenInode], _ deadline: Deadline) throws(FileError) {
        try extendTogether(nodes, deadline)
        for node in nodes {
            let isCommitted = try extend(node, deadline)
            if !isCommitted || node.state.withLock({ $0.buffer.isStranded }) {
                try settle(node, deadline)
            }
        }
    }

    /// Waits for the replies to all writes up to `last`. Returns false if some must be repeated.
    private func arrive(
        _ node: OpenInode, through last: UInt64, _ deadline: Deadline
    ) throws(FileError) -> Bool {
        while true {
            let step = try node.state.wait(deadline) { state -> Step? in
                if state.session.isDead { return .ended }
                let ready = state.buffer.takeReady()
                if !ready.isEmpty { return .send(ready) }
                if state.buffer.isStranded, !state.buffer.hasOpenFlights { return .restore }
                return state.buffer.isPending(through: last) ? nil : .arrived
            }
            switch step {
            case .send(let blocks): try writer.send(blocks, of: node, deadline)
            case .restore:
                try restore(node, deadline)
                return false
            case .ended: return false
            case .arrived: return true
            }
        }
    }

    /// Commits the size and mtime for acknowledged data. Returns false if the data must be written
    /// again. `least` extends the file with zeros to that size.
    package func extend(
        _ node: OpenInode, to least: UInt64 = 0, _ deadline: Deadline
    ) throws(FileError) -> Bool {
        try node.beginExtend(deadline)
        defer { node.endExtend() }
        let now = least > 0 ? masters.writeTime() : .zero
        let next = node.state.withLock { $0.nextEnd(of: node.inode, atLeast: least, now) }
        guard let (settlement, end) = next else { return true }
        let session = node.session
        let outcome: FileEndOutcome
        do throws(FileError) {
            if let here = try extendLocally(
                end, isSynced: settlement.isSynced && least == 0, deadline)
            {
                outcome = here
                keepUntilConfirmed(settlement, of: node, here)
            } else {
                outcome = try session.extends.submit(end, deadline) { files throws(FileError) in
                    try extend(files, session, deadline)
                }
            }
        } catch {
            if error == .interrupted || error == .timedOut { throw error }
            // The commit is repeated in the next session.
            if session.isDead { return false }
            outcome = .failed(error)
        }
        switch outcome {
        case .done(let attributes):
            node.change { $0.settle(settlement, end, attributes) }
            return true
        case .failed(let error):
            if settlement.extents == 0 { throw error }
            // The masters refuse the commit permanently, so the data is lost.
            node.change { $0.buffer.refuse(settlement, error) }
            return true
        case .outdated(let attributes, let layout):
            node.state.update { state in
                state.adopt(attributes, layout, first: 0, count: 0)
                state.buffer.overtake()
            }
            try restoreWhenAnswered(node, deadline)
            return false
        }
    }

    /// Keeps the content of a commit that is only in the journal (K49).
    private func keepUntilConfirmed(
        _ settlement: Settlement, of node: OpenInode, _ outcome: FileEndOutcome
    ) {
        guard case .done(let after) = outcome else { return }
        let isKept = settlement.extents > 0 && !settlement.isSynced
        let writes = node.state.withLock { state in
            UnconfirmedWrites(
                before: state.attributes, after: after, truncation: state.map.truncation,
                layers: isKept && after.size <= max(settlement.end, state.attributes.size)
                    ? state.buffer.content(of: settlement) : nil)
        }
        let position = metadata.journalPosition
        salvage.release(through: position.confirmed)
        salvage.keep(writes, until: position.made)
    }

    /// Commits the sizes of shared files in batches, as far as their data is acknowledged.
    private func extendTogether(_ nodes: [OpenInode], _ deadline: Deadline) throws(FileError) {
        guard nodes.count > 1, let session = masters.liveSession else { return }
        var rest = nodes.filter {
            $0.session === session && !grants.holds(.delegation, on: $0.inode)
        }[...]
        while !rest.isEmpty {
            try extend(batch: rest.prefix(Limits.extendedFiles), session, deadline)
            rest = rest.dropFirst(Limits.extendedFiles)
        }
    }

    private func extend(
        batch arrived: ArraySlice<OpenInode>, _ session: ClientSession, _ deadline: Deadline
    ) throws(FileError) {
        var pending: [(node: OpenInode, settlement: Settlement, end: FileEnd)] = []
        defer { for file in pending { file.node.endExtend() } }
        for node in arrived {
            try node.beginExtend(deadline)
            if let (settlement, end) = node.state.withLock({ $0.nextEnd(of: node.inode) }) {
                pending.append((node, settlement, end))
            } else {
                node.endExtend()
            }
        }
        guard !pending.isEmpty, !session.isDead else { return }
        let outcomes: [FileEndOutcome]
        do throws(FileError) {
            outcomes = try extend(pending.map(\.end), session, deadline)
        } catch {
            if error == .interrupted || error == .timedOut { throw error }
            // Each file is committed separately later, in a new session if necessary.
            return
        }
        for (file, outcome) in zip(pending, outcomes) {
            guard case .done(let attributes) = outcome else { continue }
            file.node.change { $0.settle(file.settlement, file.end, attributes) }
        }
    }

    /// Commits a size to the journal. Returns nil if the file is not delegated.
    private func extendLocally(
        _ end: FileEnd, isSynced: Bool, _ deadline: Deadline
    ) throws(FileError) -> FileEndOutcome? {
        guard grants.holds(.delegation, on: end.inode) else { return nil }
        let numbers = routes.numbers { $0.toAnnounce }
        let outcome = try grants.commitLocally(end, numbers, isSynced: isSynced, deadline)
        if outcome != nil { routes.numbers { $0.announced(numbers) } }
        return outcome
    }

    /// Announces, while a sync sends its data, that a delegated file may be newer or longer than
    /// the masters know. Returns the journal position that includes the announcement, or nil if the
    /// size and mtime must be committed after the data.
    package func announceSync(_ node: OpenInode, _ deadline: Deadline) throws(FileError) -> UInt64?
    {
        let (isLonger, dated) = node.state.withLock { state -> (Bool?, UInt64?) in
            guard !state.buffer.isStranded, state.buffer.modified != nil else { return (nil, nil) }
            return (state.hasPlainEnd ? state.size > state.attributes.size : nil, state.datedEnd)
        }
        if let dated { return try grants.openEnd(of: node.inode, datedAt: dated, deadline) }
        guard let isLonger else { return nil }
        return try grants.openEnd(of: node.inode, isLonger: isLonger, deadline)
    }
    /// Requests the delegation of a shared file while its data is in flight (K22). That saves the
    /// commit after the data.
    private func delegateFile(
        _ node: OpenInode, through last: UInt64, _ deadline: Deadline
    ) throws(FileError) {
        guard let session = masters.liveSession, metadata.hasJournal,
            !grants.holds(.remainingDelegation, on: node.inode)
        else { return }
        try node.beginExtend(deadline)
        defer { node.endExtend() }
        let isLonger = node.state.withLock { state -> Bool? in
            guard state.session === session, state.buffer.isPending(through: last),
                !state.buffer.isStranded, state.buffer.failures == 0, state.hasPlainEnd
            else { return nil }
            guard state.size > state.attributes.size else { return false }
            return state.writes.tailCheckedAt == nil ? nil : true
        }
        guard let isLonger else { return }
        // Without a delegation, the caller commits the size and reports any error of that.
        try metadata.requestDelegation(of: node.inode, isLonger: isLonger, in: session, deadline)
    }

    /// Whether the masters know of the acknowledged data, or can recover it if this client dies.
    private func isRecoverable(
        _ call: SyncCall, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> Bool {
        let (isSizeKnown, hasPlainEnd, dated) = node.state.withLock {
            ($0.isSizeKnown, $0.hasPlainEnd, $0.datedEnd)
        }
        guard hasPlainEnd || dated != nil else { return false }
        // A commit in progress does not cover this data, and withdraws the announcement.
        try node.beginExtend(deadline)
        defer { node.endExtend() }
        if let dated {
            return call == .sync && grants.holds(.datedEnd(size: dated), on: node.inode)
        }
        return grants.holds(.fileEnd(isLonger: !isSizeKnown, in: node.session), on: node.inode)
            || call == .sync && grants.holds(.openEnd(isLonger: !isSizeKnown), on: node.inode)
    }

    private func extend(
        _ files: [FileEnd], _ session: ClientSession, _ deadline: Deadline
    ) throws(FileError) -> [FileEndOutcome] {
        // Settled data is acknowledged, so these record numbers cover it.
        let numbers = routes.numbers { $0.toAnnounce }
        let outcomes = try metadata.commit(files, numbers, in: session, deadline)
        routes.numbers { $0.announced(numbers) }
        return outcomes
    }

    /// Handles a truncation by another client: refreshes the file, and marks data dirty again that
    /// was refused or could be lost.
    private func restore(_ node: OpenInode, _ deadline: Deadline) throws(FileError) {
        // A commit in progress must complete before any data is written again.
        try node.beginExtend(deadline)
        defer { node.endExtend() }
        guard node.state.withLock({ $0.buffer.isStranded }) else { return }
        let before = node.state.withLock { $0.map.truncation }
        do throws(FileError) {
            try files.refresh([node], deadline)
        } catch {
            guard error == .stale else { throw error }
            return node.abandonMissing()
        }
        if node.state.withLock({ $0.map.truncation }) == before {
            // The chunk server has learned of the truncation before this client.
            try deadline.pause(Limits.retryFirst * 5)
        }
        try restoreWhenAnswered(node, deadline)
    }

    /// The caller has called `beginExtend`.
    private func restoreWhenAnswered(
        _ node: OpenInode, _ deadline: Deadline
    ) throws(FileError) {
        // Nothing is sealed while the buffer is stranded, so this ends.
        try node.state.wait(deadline) { $0.buffer.hasOpenFlights ? nil : () }
        node.change { state in
            state.buffer.restore(now: BootClock.now()) { try? BlockCodec.decode($0) }
        }
    }

    // MARK: Write-back

    /// Runs write-back until the flush list is closed. Calls `clean` for each file that has become
    /// clean.
    package func run(clean: (OpenInode) -> Void) {
        while let nodes = flushList.next(atMost: Self.turn) {
            var oldest = BootClock.now()
            let due = sending(nodes, threads: Self.concurrency.background) { [self] node in
                let isDue = attempt { (deadline) throws(FileError) in try writeOut(node, deadline) }
                return isDue == true ? node : nil
            }.compactMap(\.self)
            attempt { (deadline) throws(FileError) in try extendTogether(due, deadline) }
            for node in due {
                attempt { (deadline) throws(FileError) in _ = try extend(node, deadline) }
            }
            for node in nodes {
                let since = node.state.withLock {
                    $0.buffer.isDeferred ? $0.buffer.oldestWrite : nil
                }
                if let since {
                    oldest = min(oldest, since)
                } else if flushList.removeClean(node) {
                    clean(node)
                }
            }
            flushList.noteSettled(through: oldest)
            salvage.release(through: metadata.journalPosition.confirmed)
        }
    }

    @discardableResult
    private func attempt<Value>(_ body: (Deadline) throws(FileError) -> Value) -> Value? {
        do throws(FileError) {
            return try body(Deadline(Self.perFile))
        } catch {
            // The data stays buffered for the next round, or for a flush.
            clientLog.debug("write-back is delayed: \(error)")
            return nil
        }
    }

    /// Sends the file's old dirty blocks. Returns whether acknowledged data is due to be settled.
    private func writeOut(_ node: OpenInode, _ deadline: Deadline) throws(FileError) -> Bool {
        try files.reopenIfExpired(node, deadline)
        let (isUnderPressure, settleBytes) = (budget.isUnderPressure, budget.settleBytes)
        let now = BootClock.now()
        // Selecting blocks changes no account and nothing that another thread waits for.
        let (blocks, isStranded, isDue) = node.state.withLock { state in
            // The leader counts no opens of a file in a delegated directory.
            var age =
                isUnderPressure
                ? Self.pressureAge : state.handles.opens > 0 ? Self.sharedAge : Self.age
            if state.writes.isEmptied, state.handles.writers == 0 { age = .zero }
            let old = now + age * -1
            let blocks = state.buffer.takeReady() + state.buffer.demand(dirtySince: old)
            let isOld = state.buffer.unsettledSince.map { $0 <= old } ?? false
            let canRestore = state.buffer.isStranded && !state.buffer.hasOpenFlights
            return (blocks, canRestore, isOld || state.buffer.unsettledBytes >= settleBytes)
        }
        if !blocks.isEmpty { try writer.send(blocks, of: node, deadline) }
        if isStranded { try restore(node, deadline) }
        return isDue
    }

    /// Settles all closed files before a change destroys content of `victim` (K19). Their sizes
    /// then precede the change in the journal. The caller must not be in the `WriteGate` (V32).
    package func settleClosedFiles(before victim: InodeID?, _ deadline: Deadline) throws(FileError)
    {
        try flushClosedFiles(before: victim, deadline)
        try checkClosedFiles(deadline)
    }
    /// The same, but a loss does not refuse the change.
    package func flushClosedFiles(before victim: InodeID?, _ deadline: Deadline) throws(FileError) {
        guard metadata.hasJournal, flushList.hasDeferred else { return }
        let closed = flushList.nodes.filter { node in
            node.inode != victim && node.state.withLock { $0.buffer.isDeferred }
        }
        let start = BootClock.now()
        defer { SlowRequests.note("flush of files closed earlier", since: start) }
        try settle(closed, deadline)
    }

    /// Settles the closed files of one volume in a batch.
    package func settleClosedFiles(in volume: VolumeID, _ deadline: Deadline) throws(FileError) {
        let closed = flushList.nodes.filter { node in
            node.state.withLock { $0.buffer.isDeferred && $0.label.volume == volume }
        }
        try settle(closed, deadline)
        try checkClosedFiles(deadline)
    }

    /// Refuses to destroy content if closed files were lost (K19). It waits for no chunk server.
    package func checkClosedFiles(_ deadline: Deadline) throws(FileError) {
        guard metadata.hasJournal else { return }
        // The journal of a dead session is reported as lost before the change can proceed.
        try metadata.commitJournal(.endedSession, deadline)
        if losses.refusesRemoval(begun: deadline.begin) { throw .io }
    }
}
