// Makes buffered writes durable, on request or by background write-back. To "settle" a write is to
// store its data on all replicas and then commit the file's size and mtime at the masters.
//
// A sync runs `beginSync`, `settle`, `secureSize` and `endSync`, in this order. `SizeCommit` makes
// its decisions.
//
// Invariants:
//  1. A size is committed only after the data is on disk at every replica (K5).
//  2. Data that was acknowledged under an outdated truncation number is written again under the
//     new number, so that all of it follows the truncation.

package import Base
import Blocks
package import ClientMetadata
package import ClientPure
package import ClientSessions
import Logging
import Platform

/// A sync whose data is stored, and that has yet to wait for the journal.
package struct PendingSync {
    fileprivate let last: UInt64
    fileprivate let commitsSize: Bool
    /// The mtime was set after the last write.
    package let isDated: Bool
    /// The entries to wait for.
    package let journal: JournalScope
}

/// Settles the writes of open files.
package final class Flusher: Sendable {
    /// A crash of the client loses no write that is older than this.
    static let lossWindow = Interval.seconds(1)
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
    private let table: OpenTable
    private var salvage: Salvage { losses.salvage }
    private var masters: MasterSession { metadata.masters }
    private var grants: Grants { metadata.grants }

    init(
        metadata: MetadataClient, files: FileMetadata, writer: ChunkWriter, routes: SetRoutes,
        budget: WriteBudget, flushList: FlushList, losses: LossLog, table: OpenTable
    ) {
        self.metadata = metadata
        self.files = files
        self.writer = writer
        self.routes = routes
        self.budget = budget
        self.flushList = flushList
        self.losses = losses
        self.table = table
    }

    // MARK: Syncs

    /// Stores the earlier writes to a file, beginning with the stage `unsent`. The caller then
    /// commits the journal, which is already on its way, and calls `endSync`.
    package func beginSync(of node: OpenInode, for call: SyncCall, _ deadline: Deadline)
        throws(FileError) -> PendingSync
    {
        let (facts, last, isDated) = node.note { state in
            state.writes.isNew = false
            return (state.facts(for: call, at: .unsent), state.buffer.tick, state.writes.isDated)
        }
        var (journal, commitsSize) = (JournalScope.all, false)
        if case .announce(let end, let thenCommits) = SizeCommit.decide(facts),
            let position = try grants.announce(end, of: node.inode, deadline)
        {
            (journal, commitsSize) = (.changes(of: node.inode, andThrough: position), thenCommits)
        }
        if node.hasUnsettledWrites { try settle(node, for: call, deadline) }
        return PendingSync(last: last, commitsSize: commitsSize, isDated: isDated, journal: journal)
    }

    /// Settles all earlier writes to a file, or records their loss as an error of the file (K6).
    /// `SizeCommit` decides whether `call` may leave the size and mtime to write-back.
    package func settle(_ node: OpenInode, for call: SyncCall = .flush, _ deadline: Deadline)
        throws(FileError)
    {
        while try reopen(node, deadline) {
            let (last, blocks) = node.change { $0.demandAll() }
            let hasArrived = try node.session.extends.expecting { () throws(FileError) in
                try writer.send(blocks, of: node, isAwaited: true, deadline)
                if call != .flush { try delegateFile(node, for: call, through: last, deadline) }
                return try arrive(node, through: last, deadline)
            }
            if hasArrived, try secureSize(of: node, for: call, deadline) { return }
        }
    }

    /// The stage `inFlight`. Without a delegation, the next stage commits the size and reports any
    /// error of that.
    private func delegateFile(
        _ node: OpenInode, for call: SyncCall, through last: UInt64, _ deadline: Deadline
    ) throws(FileError) {
        guard let session = metadata.sessionToDelegate(node.inode) else { return }
        try node.beginExtend(deadline)
        defer { node.endExtend() }
        let facts = node.note { state in
            var facts = state.facts(for: call, at: .inFlight)
            facts.hasWrites = state.session === session && state.buffer.isPending(through: last)
            return facts
        }
        guard case .requestDelegation(let isLonger) = SizeCommit.decide(facts) else { return }
        try metadata.requestDelegation(of: node.inode, isLonger: isLonger, in: session, deadline)
    }

    /// The stage `stored`. Returns false if the data must be written again.
    private func secureSize(of node: OpenInode, for call: SyncCall, _ deadline: Deadline)
        throws(FileError) -> Bool
    {
        // A commit in progress does not cover this data, and withdraws the announcement.
        try node.beginExtend(deadline)
        defer { node.endExtend() }
        var facts = SyncFacts(call, .stored, end: nil)
        if call != .flush {
            let session: ClientSession
            (facts, session) = node.inspect { ($0.facts(for: call, at: .stored), $0.session) }
            facts.cover = facts.end.flatMap { grants.cover(of: $0, on: node.inode, in: session) }
        }
        return SizeCommit.decide(facts) == .commit ? try commitSize(of: node, deadline) : true
    }

    package func endSync(_ sync: PendingSync, of node: OpenInode, _ deadline: Deadline)
        throws(FileError)
    {
        node.change { $0.buffer.markSynced(through: sync.last) }
        if sync.commitsSize { _ = try extend(node, deadline) }
    }

    // MARK: Closes

    /// What the `close` of a descriptor must wait for.
    package func wait(atCloseOf file: OpenFile) -> CloseWait {
        var facts = CloseFacts(
            isDurable: metadata.hasJournal && !metadata.writesBack,
            isDelegated: grants.holds(.delegation, on: file.inode), mayWrite: file.options.write)
        if facts.isDelegated {
            file.node.inspect { state in
                (facts.isNew, facts.hasUnsynced) = (state.writes.isNew, state.buffer.hasUnsynced)
                (facts.isRemoved, facts.isInVolume) = (state.isRemoved, state.label.volume != .none)
            }
        }
        return CloseWait.decide(facts)
    }

    /// Leaves the writes of a closed descriptor to write-back. Returns false instead if write-back
    /// has fallen behind the loss window.
    package func deferWrites(of node: OpenInode) -> Bool {
        guard BootClock.now() - flushList.settledThrough < Self.lossWindow else { return false }
        node.change { $0.buffer.deferWrites() }
        return true
    }

    /// Stores the writes for a `close` that cannot rely on the journal.
    package func settleAtClose(_ node: OpenInode, _ deadline: Deadline) throws(FileError) {
        guard let last = node.inspect({ $0.buffer.isClean ? nil : $0.buffer.tick }) else { return }
        try settle(node, for: .close(awaitsJournal: false), deadline)
        if grants.holds(.fileDelegation, on: node.inode) {
            node.change { $0.buffer.markSynced(through: last) }
        }
    }

    /// Follows a close. If the file is likely to move to a shared directory next, its size leaves
    /// now, beside the lookups for that rename (K64).
    package func commitIfExporting(_ node: OpenInode) {
        guard node.hasUnsettledWrites, grants.isExporting(node.inode) else { return }
        attempt { (deadline) throws(FileError) in _ = try extend(node, deadline) }
        grants.hurryJournal()
    }

    // MARK: Stores and publications

    /// Waits until the replicas have all earlier writes to a file, without committing its size.
    package func store(_ node: OpenInode, _ deadline: Deadline) throws(FileError) {
        while try reopen(node, deadline) {
            let (last, blocks) = node.change { $0.demandAll() }
            try writer.send(blocks, of: node, isAwaited: true, deadline)
            if try arrive(node, through: last, deadline) { return }
        }
    }

    /// Makes the writes to a file durable before its publication.
    package func store(_ node: OpenInode, for publication: Publication, _ deadline: Deadline)
        throws(FileError)
    {
        let (volume, isNameless) = node.inspect { ($0.label.volume, $0.isNameless) }
        // Another thread can open the published file before the reply arrives. It would take an
        // uncommitted end for the size, so a file that is cut must have none.
        let isCut = publication.size < node.size
        // The leader may have to recall this client's own allowance for the new directories. The
        // return of a write lease waits for uncommitted sizes, so the publication must have none.
        if isCut || !publication.directories.isEmpty && grants.limitsFiles(in: volume) {
            try settle(node, deadline)
        } else {
            try store(node, deadline)
        }
        // A nameless file ends with its session.
        if node.session.isDead { throw isNameless ? .io : .notFound }
    }

    /// Settles stored writes with a publication, which `send` makes from their end and their record
    /// numbers (K37). Returns nil if they must be written again first.
    package func commit(
        _ node: OpenInode, _ deadline: Deadline,
        send: (FileEnd, [SetNumber]) throws(FileError) -> Outcome
    ) throws(FileError) -> Attributes? {
        try node.beginExtend(deadline)
        let (next, isStranded) = node.note { ($0.nextEnd(of: node.inode), $0.buffer.isStranded) }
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
                _ = state.applyTruncation(attributes, layout, to: attributes.size, knownChunks: 0)
            }
            return attributes
        case .extended: return nil
        default: throw .io
        }
    }

    // MARK: Several files

    /// Settles several files, ordered by inode.
    package func settle(_ nodes: [OpenInode], _ deadline: Deadline) throws(FileError) {
        try flush(nodes, threads: Self.concurrency.awaited, deadline)
        // Some files may have changed meanwhile, or have failed.
        for node in nodes { try settle(node, deadline) }
    }

    /// The files that write-back has not yet found clean, ordered by inode.
    package var unsettledFiles: [OpenInode] { flushList.nodes }
    package func settleAll(_ deadline: Deadline) throws(FileError) {
        try settle(unsettledFiles, deadline)
    }
    /// Records the writes that cannot be settled as lost. Returns false if there are any.
    package func settleOrAbandonAll(_ deadline: Deadline) -> Bool {
        if (try? settleAll(deadline)) != nil { return true }
        var isSettled = true
        for node in unsettledFiles {
            do throws(FileError) {
                try settle(node, deadline)
            } catch {
                isSettled = false
                node.change { $0.buffer.abandon(error) }
            }
        }
        return isSettled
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
        let layered = nodes.count { $0.inspect { $0.map.isLayered } }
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
            if !isCommitted || node.inspect({ $0.buffer.isStranded }) {
                try settle(node, deadline)
            }
        }
    }

    // MARK: Data and sizes

    /// Continues a file in a new session if necessary. Returns false if the file has ceased to
    /// exist. Its buffered writes are then recorded as lost.
    private func reopen(_ node: OpenInode, _ deadline: Deadline) throws(FileError) -> Bool {
        do throws(FileError) {
            try files.reopenIfExpired(node, deadline)
            return true
        } catch {
            guard error == .stale else { throw error }
            return false
        }
    }

    private enum Step {
        case send([FileBlock])
        case restore
        /// The session has ended, or another thread has restored the writes.
        case repeated
        case arrived
    }

    /// Waits for the replies to all writes up to `last`. Returns false if some must be repeated.
    private func arrive(
        _ node: OpenInode, through last: UInt64, _ deadline: Deadline
    ) throws(FileError) -> Bool {
        while true {
            let step = try node.wait(deadline) { state -> Step? in
                if state.session.isDead || state.buffer.wasRestored(through: last) {
                    return .repeated
                }
                let ready = state.buffer.takeReady()
                if !ready.isEmpty { return .send(ready) }
                if state.buffer.isStranded { return state.buffer.hasOpenFlights ? nil : .restore }
                // The move of a chunk discards acknowledged data (K60).
                if state.writes.isMoving { return nil }
                if state.buffer.isPending(through: last) { return nil }
                state.buffer.markArrived(through: last)
                return .arrived
            }
            switch step {
            case .send(let blocks): try writer.send(blocks, of: node, deadline)
            case .restore:
                try restore(node, deadline)
                return false
            case .repeated: return false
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
        return try commitSize(of: node, atLeast: least, deadline)
    }

    /// The caller has called `beginExtend`.
    private func commitSize(of node: OpenInode, atLeast least: UInt64 = 0, _ deadline: Deadline)
        throws(FileError) -> Bool
    {
        let now = least > 0 ? masters.writeTime() : .zero
        let next = node.note { $0.nextEnd(of: node.inode, atLeast: least, now) }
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
            node.change { state in
                state.adopt(attributes, layout, chunks: 0)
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
        let writes = node.inspect { state in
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
            // The file's directory may have been acquired meanwhile (K66).
            if !grants.holds(.delegation, on: node.inode),
                let (settlement, end) = node.note({ $0.nextEnd(of: node.inode) })
            {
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
        guard node.inspect({ $0.buffer.isStranded }) else { return }
        let before = node.inspect { $0.map.truncation }
        do throws(FileError) {
            try files.refresh([node], deadline)
        } catch {
            guard error == .stale else { throw error }
            return node.abandonMissing()
        }
        let isMoved = node.note { $0.writes.takeMove() }
        if !isMoved, node.inspect({ $0.map.truncation }) == before {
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
        try node.wait(deadline) { $0.buffer.hasOpenFlights ? nil : () }
        node.change { state in
            state.buffer.restore(now: BootClock.now()) { try? BlockCodec.decode($0) }
        }
    }

    // MARK: Write-back

    /// Runs write-back until the flush list is closed.
    func run() {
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
                let since = node.inspect { $0.buffer.isDeferred ? $0.buffer.oldestWrite : nil }
                if let since {
                    oldest = min(oldest, since)
                } else if flushList.removeClean(node) {
                    table.release(node)
                }
            }
            flushList.noteSettled(through: oldest)
            let position = metadata.journalPosition
            salvage.release(through: position.confirmed)
            losses.links.update(position)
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
        let (blocks, isStranded, isDue) = node.note { state in
            // The leader counts no opens of a file in a delegated directory.
            var age =
                isUnderPressure
                ? Self.pressureAge : state.handles.opens > 0 ? Self.sharedAge : Self.age
            if state.writes.isEmptied && state.handles.writers == 0
                || state.writes.precedence != nil
            {
                age = .zero
            }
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
}
