// The path of a query through the leader. A query needs no log entry, but it may change the
// leader's unreplicated state. Its *read index* is a quorum's confirmation that this master still
// leads. A *parked* request waits until another client releases a lease or a delegation.
//
//   admit    answers notifications such as `close`; registers opens and leases
//   serve    answers a read at once if the leader has a lease, and queues the rest
//   answer   runs under a lease or after the read index (M10); parks a conflicting query
//   result   reads the metadata
//
// Invariant: an open or a lease is registered when its query arrives, so every later change sees
// it. The reply waits for the conflicting changes that were proposed earlier (K13, K17).

import Base
import Consensus
import FileTree
import MasterState
import Supervisor
import Wire

extension Leader {
    /// Accepts a new request, or resumes a parked one.
    mutating func admit(
        _ request: consuming ClientRequest, _ local: LocalMaster, _ context: inout MasterContext
    ) {
        guard
            request.address.key == 0
                || KeyCheck.admit(&request, &requests, sharing.writers, &context)
        else {
            return
        }
        keys.note(request, local, &context)
        if context.metadata.cluster.lastSet == 0 || rollback.hasLostEntries,
            awaitsRecovery(request, context)
        {
            return context.reply(.retry, to: request.address)
        }
        if silent.delays(request, context) { return context.reply(.retry, to: request.address) }
        if !context.isUpgraded { request.message = request.message.withoutAuthors }
        switch request.message.body {
        case .change(let change):
            admit(QueuedChange(request: request, change: change), local, &context)
        case .query(let query):
            let address = request.address
            if let reply = admit(query, of: request, local, &context) {
                context.reply(reply, to: address)
            }
        }
    }

    /// Whether the request is meant for a file system that the masters have lost (A8, M22). For
    /// masters without sets, the evidence is a set on a disk, or a session that they never opened.
    @inline(never) private func awaitsRecovery(_ request: ClientRequest, _ context: MasterContext)
        -> Bool
    {
        if request.session.rawValue > context.metadata.sessions.lastSession { return true }
        guard supervisor.cluster.hasUnknownSets || rollback.hasLostEntries else { return false }
        return switch request.message.body {
        case .query(let query): !query.subjects.isEmpty
        case .change(.openSession), .change(.renewSession), .change(.closeSession),
            .change(.operate):
            false
        case .change: true
        }
    }

    /// Admits a query. Returns its reply, or nil if the query was queued, parked or answered.
    private mutating func admit(
        _ query: MetadataQuery, of request: ClientRequest, _ local: LocalMaster,
        _ context: inout MasterContext
    ) -> MetadataReply? {
        guard case .session(let call) = query else {
            return serve(query, of: request, local, &context)
        }
        let session = request.session
        if call.needsSession, !context.metadata.sessions.contains(session) {
            return .outcome(.sessionDead)
        }
        switch call {
        // The reply to a poll would renew the client's leases (K48).
        case .wanted where silent.contains(session): return .outcome(.retry)
        case .close(let file): sharing.close(file, by: session)
        case .opened(let files, let isAll): sharing.reopen(files, isAll: isAll, by: session)
        case .registered(let term): sharing.confirmOpenFiles(of: session, term: term)
        case .writing(let files):
            for file in files { sharing.addWriter(session, to: file, context) }
        case .flushed(let files): sharing.confirmFlush(of: files, by: session)
        case .unshare(let directories, let number):
            sharing.returnLeases(directories, through: number, of: session)
        case .withdraw(let number):
            let attempts =
                requests.withdraw(number, of: session) + sharing.withdraw(number, of: session)
            for address in attempts { context.reply(.failed(.interrupted), to: address) }
        case .report(let report):
            return .spaceReserved(receive(report, of: session, local, &context))
        case .awaitLock(let lock, let timeout):
            sharing.awaitLock(lock, atMost: timeout, request, &requests, &context)
            return nil
        default: return serve(query, of: request, local, &context)
        }
        return .outcome(.done)
    }

    /// Answers a read under the lease (M11), or queues a query for its read index. Returns a reply
    /// only if there is no room.
    private mutating func serve(
        _ query: MetadataQuery, of request: ClientRequest, _ local: LocalMaster,
        _ context: inout MasterContext
    ) -> MetadataReply? {
        guard requests.queries.hasRoom(for: request.tenant) else { return .outcome(.failed(.busy)) }
        var queued = QueuedQuery(request: request, query: query)
        if let hold = sharing.register(&queued, requests, context) {
            requests.hold(request, hold, &context)
        } else if case .read = query, queued.awaitedEntry <= requests.lastApplied,
            local.log.isConfirmedLeader(now: context.now), requests.queries.bypass()
        {
            answer(queued, local, &context)
        } else {
            requests.queries.append(queued)
        }
        return nil
    }

    private mutating func receive(
        _ report: ClientReport, of session: SessionID, _ local: LocalMaster,
        _ context: inout MasterContext
    ) -> SpaceReservation {
        let hasRoom = local.resources.shortage == nil
        let space = sessions.receive(report, of: session, hasRoom: hasRoom, &supervisor, &context)
        if let checked = sessions.reports[session] {
            let isAwaited = !sharing.recalledDelegations(of: session, context).isEmpty
            blockers.review(checked, of: session, isAwaited: isAwaited, &context)
        }
        return space
    }

    /// Asks clients to retry the queries whose read index failed. This master may no longer lead.
    mutating func failReads(_ tag: PaxosTag, _ context: inout MasterContext) {
        for queued in requests.queries.takeFailedReads(tag) {
            sharing.cancelOpen(queued)
            context.reply(.retry, to: queued.address)
        }
    }

    mutating func answer(
        _ queued: QueuedQuery, _ local: LocalMaster, _ context: inout MasterContext
    ) {
        guard queued.address.key != 0 else { return answer(confined: queued, local, &context) }
        answer(confined: KeyCheck.confine(queued, sharing.writers, context), local, &context)
    }

    private mutating func answer(
        confined queued: QueuedQuery, _ local: LocalMaster, _ context: inout MasterContext
    ) {
        let (session, address) = (queued.session, queued.address)
        var reply: MetadataReply
        if !queued.leases.isEmpty, let grants = sharing.grantLeases(of: queued, context) {
            reply = DirectoryGrant.reply(grants, supervisor.cluster.servers, context)
        } else if address.key != 0,
            let refusal = KeyCheck.answer(queued, &permits, sharing.writers, &context)
        {
            sharing.cancelOpen(queued)
            reply = refusal
        } else if let place = queued.query.lookup {
            guard let found = lookUp(place, for: queued.request, &context) else { return }
            reply = found
        } else if case .session(.wanted(let backlog, _)) = queued.query {
            let isAwaited = accounts.gathering.awaits(session)
            let isUrgent = volumes.hasRecalls(for: session, context) || isAwaited
            return sharing.holdPoll(queued, backlog, hasVolumeRecalls: isUrgent, &context)
        } else if case .session(.describe(let request)) = queued.query {
            let hold = describe(request, for: queued, context)
            guard case .reply(let described) = hold else {
                return requests.hold(queued.request, hold, &context)
            }
            reply = described
        } else if let hold = recallConflicts(with: queued, context) {
            sharing.cancelOpen(queued)
            return requests.hold(queued.request, hold, &context)
        } else {
            do throws(FileError) { reply = try result(of: queued, local, context) } catch {
                sharing.cancelOpen(queued)
                reply = .outcome(.failed(error))
            }
        }
        if address.key != 0 {
            reply = permits.attach(to: reply, for: session, address.key, sharing.writers, context)
        }
        requests.queries.countReply(bytes: context.send(reply, to: address))
    }

    /// Returns the result of a lookup, or nil if a conflict has held the request.
    private mutating func lookUp(
        _ place: NamePlace, for request: ClientRequest, _ context: inout MasterContext
    ) -> MetadataReply? {
        let session = request.session
        var (found, outcome) = (Attributes?.none, Outcome.done)
        do throws(FileError) {
            found = try context.metadata.tree.lookup(place.parent, place.name)
        } catch {
            outcome = .failed(error)
        }
        let ofParent = sharing.recallConflict(over: place.parent, for: session, context)
        var conflict = ofParent
        if case nil = conflict, let found {
            conflict = sharing.recallConflict(over: found.inode, for: session, context)
        }
        if case nil = conflict {
            conflict = permits.ledger.conflict(reading: [place.parent], context)
        }
        guard let conflict else {
            guard let found else { return .outcome(outcome) }
            sharing.noteLookup(of: found, by: session, now: context.now)
            return .outcome(entry(found, for: request, context))
        }
        // The lookup of a delegated directory must not wait for the recall, because the caller's
        // kernel locks the parent directory meanwhile.
        var hold = Hold.park(conflict)
        if ofParent == nil, let found, found.kind == .directory {
            hold = .reply(.delegated(found))
        }
        requests.hold(request, hold, &context)
        return nil
    }

    /// A small file comes with its layout, so that the client can fetch it while it opens it (K29).
    private func entry(_ found: Attributes, for request: ClientRequest, _ context: MasterContext)
        -> Outcome
    {
        guard found.kind == .file, (1...Limits.smallFile).contains(found.size), context.isUpgraded,
            let layout = try? context.metadata.tree.layout(found.inode, first: 0, count: 1),
            !layout.isLayered, !context.isOutdated(request.address.peer)
        else { return .entry(found) }
        return .opened(found, supervisor.cluster.servers.locate(layout, context))
    }

    /// Answers a `describe` query once no other client has a delegation of what it describes (K39).
    /// The open that was registered with the query remains only if the path still leads there.
    private mutating func describe(
        _ request: DescribeRequest, for queued: QueuedQuery, _ context: MasterContext
    ) -> Hold {
        let (session, key) = (queued.session, context.metadata.keys.key(queued.address.key))
        var isOpened = false
        defer { if !isOpened { sharing.cancelOpen(queued) } }
        do throws(FileError) {
            var reply = try context.metadata.describe(request, with: key, by: session)
            let inodes = [request.directory] + reply.items.compactMap { $0?.attributes.inode }
            if let conflict = sharing.recallConflicts(over: inodes, for: session, context)
                ?? permits.ledger.conflict(reading: inodes, context)
            {
                return .park(conflict)
            }
            guard request.scope == .openedPath, reply.items.count > request.names.count,
                case let last?? = reply.items.last
            else { return .reply(.described(reply)) }
            if last.attributes.inode == queued.openedFile {
                let layout = try context.metadata.tree.layout(
                    last.attributes.inode, first: 0, count: UInt32(Limits.chunksPerAllocation))
                reply.layout = supervisor.cluster.servers.locate(layout, context)
                isOpened = true
            } else {
                sharing.noteLookup(of: last.attributes, by: session, now: context.now)
            }
            return .reply(.described(reply))
        } catch {
            return .refuse(.failed(error))
        }
    }

    /// Recalls the delegations and buffered writes of other clients that conflict with the query.
    /// Returns nil if the query can be answered now.
    private mutating func recallConflicts(with queued: QueuedQuery, _ context: MasterContext)
        -> Hold?
    {
        if let conflict = sharing.recallConflict(to: queued.query, for: queued.session, context)
            ?? permits.ledger.conflict(reading: queued.query.subjects, context)
        {
            return .park(conflict)
        }
        guard case .session(.openForWriting(let file)) = queued.query else { return nil }
        return sharing.awaitWriters(
            of: file, by: queued.session, timeout: Limits.shareTerm, context.now)
    }

    private mutating func result(
        of queued: QueuedQuery, _ local: LocalMaster, _ context: MasterContext
    )
        throws(FileError) -> MetadataReply
    {
        switch queued.query {
        case .read(let read): try result(of: read, for: queued, context)
        case .session(let call): try result(of: call, for: queued, context)
        case .admin(.cell(.checkIn(let checkIn))): orders(for: checkIn, context)
        case .admin(let query):
            try CellReport(self, local, context).answer(query, to: queued.address)
        }
    }

    @inline(never) private mutating func orders(
        for checkIn: NotifierCheckIn, _ context: MasterContext
    ) -> MetadataReply {
        let (table, mutes) = (context.metadata.notifications, context.metadata.cellFacts.muted)
        return .cell(.checkIn(notifiers.answer(checkIn, table, mutes: mutes, now: context.now)))
    }

    private mutating func result(of read: Read, for queued: QueuedQuery, _ context: MasterContext)
        throws(FileError) -> MetadataReply
    {
        let session = queued.session
        switch read {
        case .layout(let file, let first, let count):
            let layout = try context.metadata.tree.layout(file, first: first, count: count)
            return .outcome(.layout(supervisor.cluster.servers.locate(layout, context)))
        case .sets(let sets):
            return .sets(sets.compactMap { supervisor.cluster.servers.locate($0, context) })
        case .look(let files):
            return .outcome(.extended(revalidate(files: files, by: session, context)))
        case .volume(.lostFiles):
            let files =
                inquiries.unchecked(context.metadata) > 0
                ? nil : losses.liveFiles(supervisor, context)
            return .volume(.lostFiles(files?.filter { context.metadata.reaches($0, session) }))
        case .volume(.verdicts(let chunks)):
            return .volume(.verdicts(inquiries.verdicts(on: chunks, context.metadata)))
        case .volume(.account(let request)):
            let (reply, asked) = try accounts.answer(request, to: queued, sessions, context)
            sharing.notify(asked)
            return .volume(.account(reply))
        case .volume(let query):
            let key = context.metadata.keys.key(queued.address.key)
            let reply = try volumes.answer(query, by: session, key, &supervisor, context)
            if case .volume(.jobs([], _)) = reply, let job = losses.takeEncoding(now: context.now) {
                return .volume(.jobs([job], isSweeping: true))
            }
            guard case .volume(let inner) = reply, context.isOutdated(queued.address.peer) else {
                return reply
            }
            return .volume(inner.withoutNewFields)
        case .extendedAttributes(let inode)
        where context.metadata.keys.key(queued.address.key)?.account != nil:
            let names = try context.metadata.tree.extendedAttributes(inode)
            return .names(names.filter { !$0.starts(with: "trusted.".utf8) })
        case .statistics:
            let statistics = supervisor.cluster.servers.statistics(context)
            return statistics.map { .statistics($0) } ?? .outcome(.retry)
        default: return try context.metadata.answer(read, by: session)
        }
    }

    private mutating func result(
        of call: SessionCall, for queued: QueuedQuery, _ context: MasterContext
    ) throws(FileError) -> MetadataReply {
        let session = queued.session
        switch call {
        case .open(let file): return try open(file, for: queued, context)
        case .openForWriting(let file):
            guard !file.isHistorical else { throw .readOnly }
            let reply = try open(file, for: queued, context)
            sharing.addWriter(session, to: file, context)
            return reply
        case .abandoned(let version):
            return .abandoned(sharing.abandonedFiles(since: version, for: session, context))
        case .downgrade(let leases, let term):
            return .outcome(sharing.downgrade(leases, term: term, of: session, context))
        // A lease request reaches this point only if it has no name, and was not granted.
        case .lease(let lease): return .outcome(.held(.none, .names(of: lease.directory)))
        // A client with the cell key needs no permits.
        case .permits: return .permits([])
        default: throw .invalid
        }
    }

    private func open(_ inode: InodeID, for queued: QueuedQuery, _ context: MasterContext)
        throws(FileError) -> MetadataReply
    {
        guard !context.metadata.tree.isForeignOrphan(inode, for: queued.session) else {
            throw .stale
        }
        if context.metadata.doubts.isActive, context.isOutdated(queued.address.peer),
            try awaitsVerdicts(inode, context)
        {
            return .outcome(.retry)
        }
        let count = UInt32(Limits.chunksPerAllocation)
        let layout = try context.metadata.tree.layout(inode, first: 0, count: count)
        let file = try context.metadata.tree.attributes(of: inode)
        let opened = Outcome.opened(file, supervisor.cluster.servers.locate(layout, context))
        // The kernel reads the extended attribute `security.capability` before each write.
        // Reporting its absence here saves the client that query.
        guard let names = try? context.metadata.tree.extendedAttributes(file.inode),
            !names.contains(ExtendedAttribute.capability)
        else { return .outcome(opened) }
        var notes = ReplyNotes()
        notes.lacksCapability = true
        return .annotated(opened, notes)
    }

    /// A client of the previous release asks for no verdicts, so it cannot open a file in doubt.
    @inline(never) private func awaitsVerdicts(_ file: InodeID, _ context: MasterContext)
        throws(FileError) -> Bool
    {
        let verdicts = context.metadata.tree.layers(of: file).map {
            context.metadata.verdict(on: $0.place)
        }
        guard !verdicts.contains(.doubtful), !verdicts.contains(.lost) else { throw .io }
        return verdicts.contains(.pending)
    }

    /// Checks whether a client's view of its open files is still current (K2).
    private func revalidate(files: [FileEnd], by session: SessionID, _ context: MasterContext)
        -> [FileEndOutcome]
    {
        files.map { file in
            let outcome = context.metadata.tree.look(file)
            guard case .done(let attributes) = outcome else { return outcome }

            guard file.modified != .zero,
                sharing.writes.isWritten(attributes, after: file.modified, notBy: session),
                let layout = try? context.metadata.tree.layout(file.inode, first: 0, count: 0)
            else { return outcome }
            return .outdated(attributes, layout)
        }
    }
}

extension SessionCall {
    /// Whether the call is refused without a live session.
    fileprivate var needsSession: Bool {
        switch self {
        case .open, .openForWriting, .writing, .awaitLock, .wanted, .abandoned: true
        case .describe(let request): request.scope == .openedPath
        default: false
        }
    }
}
