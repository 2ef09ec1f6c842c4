// The path of a change through the leader. A *change* is a client request that needs a log entry.
//
//   admit       refuses a change that must not enter the log, and queues the others
//   nextEntry   parks a change that conflicts with another client, and batches the others (M7)
//   didApply    updates the leader's unreplicated state, and replies
//
// Some methods are `mutating` only because the compiler would copy the leader to call them.

import Base
import Consensus
import FileTree
import MasterState
import Supervisor
import Wire

extension Leader {
    mutating func admit(
        _ queued: QueuedChange, _ local: LocalMaster, _ context: inout MasterContext
    ) {
        if let refusal = refusal(of: queued, local, context) {
            sharing.didRefuse(queued.change)
            return context.reply(refusal, to: queued.address)
        }
        let isDeferred =
            !sharing.knowsLeases(now: context.now)
            && !context.metadata.tree.leasable(touchedBy: queued.change).isEmpty
        if !requests.enqueue(queued, isDeferred: isDeferred) {
            context.reply(.failed(.busy), to: queued.address)
        }
    }

    private mutating func refusal(
        of queued: QueuedChange, _ local: LocalMaster, _ context: MasterContext
    ) -> Outcome? {
        if local.resources.lacksRoom(for: queued.change), !queued.isSettled(context) {
            // The client must retry if an earlier attempt may still be applied (M12), or if the
            // leadership is moving to a master that may have space.
            return local.log.acceptsEntry() && !requests.hasPendingChanges
                ? .failed(.noSpace) : .retry
        }
        if !context.isUpgraded, queued.change.needsUpgrade { return .failed(.notSupported) }
        // A client of the previous release would ignore the quotas of owners (Q4).
        if case .volume(.acquire(let volume, _, _)) = queued.change,
            sessions.isOutdated[queued.session] == true || context.isOutdated(queued.address.peer),
            context.metadata.tree.volumes.limitsOwners(in: volume)
        {
            return .failed(.notSupported)
        }
        guard case .operate(let operation) = queued.change else { return nil }
        // A new leader logs the initial policy in its first round.
        guard context.metadata.policy.isSeeded else { return .retry }
        return LossCheck.refusal(of: operation, supervisor.cluster, context)
            ?? Retirement.refusal(of: operation, supervisor.cluster, context)
    }

    // MARK: Proposing

    /// Encodes the next log entry, or returns nil if there is nothing to propose.
    mutating func nextEntry(_ tags: inout TagSource, _ context: inout MasterContext)
        -> (tag: PaxosTag, entry: [UInt8])?
    {
        guard context.proposals.hasQueued || requests.canProposeChange else { return nil }
        var batch = CommandBatch(
            tag: tags.next(), time: context.logTime, date: context.date, now: context.now)
        while !batch.isFull {
            // The leader's own commands go first: they are few, and clients depend on them.
            if let (action, purpose) = context.proposals.next() {
                if purpose != .tick {
                    requests.add(action, from: .leader(purpose), to: &batch)
                } else if sessions.admitTick(context) {
                    let command = tick(context)
                    requests.add(command, from: .leader(purpose), to: &batch)
                } else {
                    finish(purpose, nil, &context)
                }
            } else if let queued = requests.takeChange() {
                propose(queued, in: &batch, &context)
            } else {
                break
            }
        }
        return requests.seal(&batch)
    }

    private mutating func propose(
        _ queued: QueuedChange, in batch: inout CommandBatch, _ context: inout MasterContext
    ) {
        var queued = queued
        if let hold = sharing.checkCaches(before: &queued, context) {
            return requests.hold(queued.request, hold, &context)
        }
        guard !sharing.enqueueIfBlocking(queued, &requests, &context) else { return }
        if let hold = sharing.checkWriters(before: queued, context)
            ?? checkVolumes(queued, &context)
        {
            return requests.hold(queued.request, hold, &context)
        }
        guard let action = command(for: queued, &context) else {
            return context.reply(.retry, to: queued.address)
        }
        if case .unlock(let ranges) = queued.change {
            sharing.handOver(ranges, of: queued.session, &requests, &context)
        }
        let author = context.metadata.tree.keepsChanges ? queued.request.message.author : nil
        requests.add(action, from: CommandOrigin(queued), by: author, to: &batch)
    }

    private mutating func checkVolumes(_ queued: QueuedChange, _ context: inout MasterContext)
        -> Hold?
    {
        if let conflict = permits.ledger.conflict(cloning: queued.change, context),
            !queued.isSettled(context)
        {
            return .park(conflict)
        }
        if case .volume = queued.change,
            let hold = sources.check(
                queued, &sharing, &permits.ledger, &supervisor.cluster, context)
        {
            return hold
        }
        if case .allocate(let file, _, _) = queued.change, context.metadata.tree.hasVolumes,
            supervisor.cluster.refusesChunks(of: context.metadata.tree.setClass(of: file)),
            !queued.isSettled(context)
        {
            return .refuse(.failed(.noSpace))
        }
        if !silent.spared.isEmpty, volumes.needsOrphans(for: queued, context),
            silent.needOrphans(inVolumes: true, context)
        {
            return .park(.orphans)
        }
        let hold = volumes.check(queued, sharing.files, context)
        guard case .park(let conflict)? = hold, case .barrier = conflict else { return hold }
        // The barrier need not wait if no client is writing to the volume.
        advanceBarriers(&context)
        return volumes.blocks(conflict, context) ? hold : nil
    }

    /// Builds the log command for a change. The leader adds the replica sets of new chunks, and the
    /// sessions that have a removed file open (M13). Returns nil if the client must retry.
    private mutating func command(for queued: QueuedChange, _ context: inout MasterContext)
        -> Command.Action?
    {
        var change = queued.change
        if queued.address.key != 0, !KeyCheck.isPlausible(change, supervisor.cluster, context) {
            return nil
        }
        let (session, message) = (queued.session, queued.request.message)
        switch change {
        case .openSession(let nonce, let label): return .openSession(nonce: nonce, label: label)
        case .create(var creation):
            creation.set =
                creation.kind == .file ? chooseSet(creation.parent, session, &context) : nil
            creation.isOpen = false
            change = .create(creation)
        case .unlink, .rename, .publish, .remove:
            change = sharing.completing(change, of: session, requests, context)
        case .allocate(let file, let first, let wanted):
            var sets: [SetID] = []
            for _ in wanted.prefix(Limits.chunksPerAllocation) {
                guard let set = chooseSet(file, ahead: sets.count, session, &context) else {
                    return nil
                }
                sets.append(set)
            }
            change = .allocate(file, first: first, sets: sets)
        case .reallocate(let place, _):
            // A refusal goes through the log too, because an earlier attempt may still apply.
            let setClass = context.metadata.tree.setClass(of: place.chunk.inode)
            let set = supervisor.chooseSet(
                of: setClass, replacing: place.set,
                avoiding: sessions.reports.unreachable(from: session), &context)
            change = .reallocate(place, to: set)
        case .volume(.overlay(let file, let index, _)):
            // The primary can then read inherited blocks itself. The many clones of one file must
            // not all write to its disk.
            let below = try? context.metadata.tree.chain(of: file, index: index).layers.first
            let neighbour = below?.chunk.inode == file ? below?.set : nil
            let set = chooseSet(file, near: neighbour, session, &context)
            change = .volume(.overlay(file, index: index, set: set ?? SetID.none))
        case .operate(let operation):
            change = .operate(LossCheck.completing(operation, supervisor.cluster, context))
        case .volume(.beginEncoding(let layer, _)):
            change = .volume(
                .beginEncoding(layer, group: supervisor.chooseGroup(for: layer, &context)))
        default: break
        }
        return .client(
            session, number: message.number, firstIncomplete: message.firstIncomplete, change)
    }

    /// Chooses a replica set for a new chunk. The set has the class of the inode's volume.
    /// Primaries that the client cannot reach are avoided.
    private mutating func chooseSet(
        _ inode: InodeID, near neighbour: SetID? = nil, ahead: Int = 0, _ session: SessionID,
        _ context: inout MasterContext
    )
        -> SetID?
    {
        supervisor.chooseSet(
            of: context.metadata.tree.setClass(of: inode),
            avoiding: sessions.reports.unreachable(from: session), near: neighbour, ahead: ahead,
            &context)
    }

    // MARK: Completing

    /// Asks the clients of a failed proposal to retry. Its entry may still be chosen (S7, M12).
    mutating func failEntry(_ tag: PaxosTag, _ context: inout MasterContext) {
        for origin in requests.takeFailed(tag) {
            switch origin {
            case .leader(let purpose): finish(purpose, nil, &context)
            case .client(let address, _, _): context.reply(.retry, to: address)
            }
            supervisor.requestRound()
        }
    }

    /// Updates the leader's state after a command was applied, and replies to its client.
    /// `origin` is nil if an earlier leader proposed the command.
    mutating func didApply(
        _ action: Command.Action, _ outcome: Outcome, _ origin: CommandOrigin?,
        _ local: LocalMaster, _ context: inout MasterContext
    ) {
        supervisor.didApply(action, outcome, &context)
        if context.metadata.tree.hasVolumes {
            permits.ledger.didApply(action, &supervisor.cluster, context)
            if case .cloned(let files) = outcome { losses.noteClones(files) }
            switch (action, outcome) {
            case (.client(_, _, _, .volume(.cloneContent)), .opened(let file, _)),
                (.client(_, _, _, .volume(.share)), .opened(let file, _)):
                losses.noteClones([file.inode])
            default: break
            }
        }
        guard let origin else { return }
        switch origin {
        case .leader(let purpose): finish(purpose, outcome, &context)
        case .client(let address, let opensFile, _):
            let outcome = located(volumes.attributed(outcome, of: action), &context)
            var reply = MetadataReply.outcome(outcome)
            if case .client(let session, let number, _, let change) = action {
                sharing.didApply(change, outcome, by: session, opens: opensFile, context)
                didApplyChange(change, number, of: session, address, local, &context)
                reply = extendedReply(outcome, to: change, by: session, context)
                if address.key != 0 {
                    KeyCheck.countDenial(outcome, of: change, &context)
                    reply = permits.attach(
                        to: reply, after: change, for: session, address.key, sharing.writers,
                        context)
                }
                reply = Self.fenced(reply, to: change, context)
            } else if case .session(let session, _) = outcome {
                sessions.register(session, at: address, local, &context)
                // The chunk servers need a new key only once it has a session.
                if address.key != 0 { supervisor.announceKeys(context) }
            } else if address.key != 0, outcome == .failed(.accessDenied) {
                context.work.deniedRequests += 1
            }
            supervisor.announceFences(version: context.metadata.sessions.fenceVersion)
            context.reply(reply, to: address)
        }
    }

    /// Updates the leader's state after a change of a session, a volume or a client key.
    private mutating func didApplyChange(
        _ change: Change, _ number: RequestNumber, of session: SessionID, _ address: ReplyAddress,
        _ local: LocalMaster, _ context: inout MasterContext
    ) {
        switch change {
        case .renewSession:
            sessions.register(session, at: address, local, &context)
            if context.metadata.sessions.contains(session) { resume(session) }
        case .closeSession:
            sharing.recordExpiries(context)
            end(session)
        case .succeed(.supersede(let old, _, _))
        where context.metadata.predecessors.of(session).contains(old):
            sharing.recordExpiries(context)
            sharing.supersede(old, by: session)
            end(old)
            supervisor.requestRound()
        case .operate(.evict): sharing.recordExpiries(context)
        case .volume(let change): volumes.didApply(change, number, of: session, context)
        case .operate(.revoke): supervisor.announceKeys(context)
        default: break
        }
    }

    /// Adds the fence version to a grant. The previous holder may have lost it to a fence that an
    /// unreachable set does not know yet (K9).
    private static func fenced(
        _ reply: MetadataReply, to change: Change, _ context: MasterContext
    ) -> MetadataReply {
        switch change {
        case .lock, .delegate:
            let version = context.metadata.sessions.fenceVersion
            return version > 0 ? .fenced(version, reply) : reply
        default: return reply
        }
    }

    /// Translates an outcome for a client, and adds the current locations of its sets.
    private mutating func located(_ outcome: Outcome, _ context: inout MasterContext) -> Outcome {
        func locate(_ layout: Layout) -> Layout {
            supervisor.cluster.servers.locate(layout, context)
        }
        switch outcome {
        case .conflict: return .retry
        case .set: return .done
        case .created(let attributes, let layout): return .created(attributes, locate(layout))
        case .opened(let attributes, let layout): return .opened(attributes, locate(layout))
        case .layout(let layout): return .layout(locate(layout))
        case .reserved(var reservation):
            reservation.sets = supervisor.reserveSets(avoiding: [], &context)
            return .reserved(reservation)
        default: return outcome
        }
    }

    /// Adds the content of delegated directories, a chain or the parent's attributes to a reply.
    /// This saves the client a query.
    @inline(never) private mutating func extendedReply(
        _ outcome: Outcome, to change: Change, by session: SessionID, _ context: MasterContext
    ) -> MetadataReply {
        if case .delegated(let directories) = outcome {
            let held = directories.filter { context.metadata.tree.isHeld($0, by: session) }
            let grants = DirectoryGrant.all(of: held, for: session, context.metadata)
            return DirectoryGrant.reply(grants, supervisor.cluster.servers, context)
        }
        if case .volume(.overlay(let file, let index, _)) = change,
            case .opened(let attributes, let layout) = outcome,
            context.metadata.reaches(file, session),
            let chain = try? VolumeReport(volumes.jobs, supervisor.cluster.servers, context)
                .chain(of: file, index: index)
        {
            return .volume(.overlay(attributes, layout, chain))
        }
        let parent =
            if case .rename(let source, _, _, _, _, _, _, _) = change { source } else {
                change.directory
            }
        guard let parent, outcome.isSuccess else { return .outcome(outcome) }
        var notes = ReplyNotes()
        // Read the current metadata, because a resent request's cached outcome may be outdated.
        if context.metadata.tree.delegation(over: parent)?.holder ?? session == session,
            context.metadata.reaches(parent, session)
        {
            notes.parent = try? context.metadata.tree.attributes(of: parent)
        }
        if case .created(let file, _) = outcome, file.kind == .file {
            let delegation = context.metadata.tree.delegation(over: file.inode)
            notes.isDelegated = delegation?.holder == session && delegation?.inode == file.inode
        }
        return .annotated(outcome, notes)
    }
}
