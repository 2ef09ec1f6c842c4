// The state that a master has only while it leads. The leader serves metadata to clients, and its
// `Supervisor` manages the chunk servers. The methods of `Leader` route work between its fields.
// LeaderQueries.swift follows a query from arrival to reply, and LeaderChanges.swift does the same
// for a change. A *turn* is one call of `MasterCore.step`, which handles a batch of events. Codes
// such as M14 name rules in RULES.md.
//
// This state is not replicated. A new leader rebuilds it from the log, clients and chunk servers.

import Base
import Consensus
import FileTree
import MasterState
import Node
import Supervisor
import Wire

struct Leader: Sendable {
    var clock: LeaderClock
    /// Holds queries until a quorum confirms the leadership, and changes until they are applied.
    var requests: RequestPipeline
    /// Keeps the caches, open files and locks of clients coherent.
    var sharing: Sharing
    var sessions: SessionRegistry
    var blockers = BlockingClients()
    var silent = SilentSessions()
    var permits: PermitIssuer
    var sources = LiveSources()
    @Indirect var keys = KeyWatch()
    private var fences = FenceWatch()
    var volumes = VolumeScheduler()
    @Indirect var accounts = Accountant()
    /// Monitors chunk servers, and places, repairs and balances replicas.
    var supervisor: Supervisor
    /// Judges the chunks that a restore or a loss has put in doubt, and names all lost data.
    @Indirect var inquiries = InquiryRunner()
    @Indirect var losses = LossAccount()
    @Indirect private var archiver: Archiver
    private var transitions: TransitionWatch
    @Indirect private var labels = DiskLabelWatch()
    @Indirect var notifiers: NotifierRoster
    var rollback: RollbackWatch

    init(_ ballot: Ballot, _ configuration: MasterConfiguration, _ context: inout MasterContext) {
        clock = LeaderClock(time: context.logTime, at: context.now)
        requests = RequestPipeline(queriesPerTurn: configuration.queriesPerTurn)
        sharing = Sharing(term: ballot.term, grantPause: configuration.grantPause, context)
        sessions = SessionRegistry(headroom: configuration.spaceHeadroom, context)
        permits = PermitIssuer(term: ballot.term, masterSecret: configuration.secret)
        supervisor = Supervisor(&context)
        archiver = Archiver(now: context.now, time: context.logTime)
        transitions = TransitionWatch(after: context.metadata.events.all)
        notifiers = NotifierRoster(
            term: ballot.term, sender: context.metadata.notifications.record.sender,
            now: context.now)
        rollback = RollbackWatch(context.metadata)
        permits.ledger.setHorizon(&supervisor.cluster, context)
    }

    func wakeTime(_ context: MasterContext) -> Instant {
        var wake = min(supervisor.wakeTime(context), requests.wakeTime, sharing.wakeTime)
        if requests.hasDeferredChanges { wake = min(wake, sharing.leases.inheritedUntil) }
        if !rollback.hasLostEntries { wake = min(wake, archiver.wakeTime ?? wake) }
        return min(wake, volumes.wakeTime, inquiries.wakeTime ?? wake, losses.wakeTime ?? wake)
    }

    /// All clients that wait for a reply.
    var waiters: [ReplyAddress] { requests.waiters + sharing.waiters + requests.proposers }

    // MARK: Events

    /// Marks a disconnected chunk server as down. For a client, drops the requests that have not
    /// been proposed yet; the client resends them.
    mutating func disconnect(_ peer: Peer, now: Instant) {
        if case .server(let server) = peer { supervisor.disconnect(server, now: now) }
        guard case .client(let connection) = peer else { return }
        for query in requests.forget(peer) { sharing.cancelOpen(query) }
        sharing.forget(connection, now: now)
    }

    /// Handles a chunk server's reply to a probe, a volume notice or an archive write.
    mutating func receive(_ frame: Frame, from server: ServerID, _ context: MasterContext)
        throws(DecodeError)
    {
        switch frame.kind {
        case .linkProbe:
            let probe = try LinkProbe(frame)
            guard probe.to == server else {
                throw .invalid(field: "target", value: probe.to.rawValue)
            }
            supervisor.receive(probe, now: context.now)
        case .volumeReceipt:
            let isNew = supervisor.receive(try VolumeReceipt(frame), from: server)
            if isNew, awaitsReceipts(context) { supervisor.requestRound() }
        case .partialReceipt:
            let isNew = supervisor.cluster.record(try PartialReceipt(frame), of: server)
            if isNew, awaitsReceipts(context) { supervisor.requestRound() }
        case .keyListRequest: supervisor.receive(try KeyListRequest(frame), from: server)
        case .writeReply:
            archiver.receive(try WriteReply(frame), request: frame.request, now: context.now)
        default:
            let (reply, disks) = (
                try ProbeReply(frame), context.metadata.cluster.disks(of: server).map(\.id)
            )
            inquiries.prober.receive(reply, from: disks)
            losses.prober.receive(reply, from: disks)
        }
    }

    /// Completes a command that the leader issued itself. `outcome` is nil if its proposal failed.
    mutating func finish(_ purpose: Purpose, _ outcome: Outcome?, _ context: inout MasterContext) {
        supervisor.finish(purpose, outcome, &context)
        switch (purpose, outcome) {
        case (.volumeStep, _): volumes.finishStep(context)
        case (.archive, _): archiver.resume(now: context.now)
        case (.verdicts, _): inquiries.finishProposal(isApplied: outcome != nil)
        case (.schedule(let volume), let outcome?):
            volumes.finishSchedule(of: volume, outcome, &context)
        case (.coldBarrier(let volume), let outcome?):
            volumes.finishColdBarrier(of: volume, outcome, now: context.now)
        case (.tick, .some), (.skipRestore, .some), (.eviction, .some):
            sharing.recordExpiries(context)
            let awaited = accounts.gathering.sessions
            let expired = sessions.takeExpired(context) {
                sharing.sessions + volumes.sessions + awaited
            }
            for session in expired { end(session) }
            supervisor.announceFences(version: context.metadata.sessions.fenceVersion)
        default: break
        }
    }

    mutating func end(_ session: SessionID) {
        sessions.end(session)
        blockers.end(session)
        sharing.end(session)
        volumes.end(session)
        accounts.gathering.end(session)
    }

    private func awaitsReceipts(_ context: MasterContext) -> Bool {
        permits.ledger.awaitsReceipts || sources.awaitsReceipts || FenceWatch.isWaiting(context)
    }

    // MARK: The phases of a turn, in order

    /// Answers confirmed queries, as far as the turn has room. A turn begins with those that the
    /// last one has left, so that new queries need not queue behind them.
    mutating func answerReady(_ local: LocalMaster, _ context: inout MasterContext) {
        while let query = requests.queries.takeReady() { answer(query, local, &context) }
    }

    /// Performs one step of the supervisor, and the periodic work that depends on that step.
    mutating func supervise(_ local: LocalMaster, _ context: inout MasterContext)
        -> (step: RoundStep?, isLast: Bool)
    {
        let progress = supervisor.step(&context)
        switch progress.step {
        case .observe: supervisor.shareFaults(with: local.roster.known.membership, &context)
        case .inspect:
            sharing.observeFences(supervisor.cluster, context)
            upgrade(local, &context)
            fences.advance(supervisor.cluster, &context)
            permits.ledger.applyReceipts(&supervisor.cluster, context)
            sources.applyReceipts(&supervisor.cluster, context)
        case .plan:
            sessions.proposeTick(&context)
            accounts.dropIdleAudit(now: context.now)
            rollback.sendMarks(supervisor.cluster, &context)
            transitions.record(local, leadingSince: supervisor.cluster.servers.since, &context)
            labels.record(
                local.resources.surroundings.diskLabels, supervisor.cluster.servers, &context)
        default: break
        }
        return progress
    }

    /// Runs the volume timers, and resumes the requests whose conflicts have ended. If queries are
    /// queued, returns the tag under which the core must request a read index from Paxos.
    mutating func beginReads(
        _ tags: inout TagSource, _ local: LocalMaster, _ context: inout MasterContext
    )
        -> PaxosTag?
    {
        if context.metadata.tree.hasVolumes {
            volumes.advanceConversions(&sharing, &context)
            volumes.runTimers(local.resources, supervisor.cluster, &context)
            advanceBarriers(&context)
        }
        if requests.hasParked {
            let releases =
                sharing.releases(context) &+ volumes.releases(context) &+ permits.ledger.releases
                &+ sources.releases
            let resumed = requests.unpark(releases: releases, now: context.now) {
                sharing.blocks($0, context) || volumes.blocks($0, context)
                    || permits.ledger.blocks($0, context) || sources.blocks($0)
            }
            for request in resumed { admit(request, local, &context) }
        }
        if !silent.spared.isEmpty || context.metadata.tree.locks.overwriteCount > 0 {
            reviewSilentSessions(&context)
        }
        sharing.serveLocks(&requests, &context)
        return requests.queries.beginReads(&tags)
    }

    /// Answers the queries whose read index is confirmed. Then queues the checkpoint, the archive
    /// command and the deferred changes that are due.
    mutating func finishReads(_ local: LocalMaster, _ context: inout MasterContext) {
        requests.queries.advance(to: requests.lastApplied)
        answerReady(local, &context)
        requests.queries.endTurn()
        local.checkpoints.proposeIfDue(&context)
        if archiver.isDue(now: context.now), !rollback.hasLostEntries {
            archiver.advance(supervisor.cluster, local, &context)
        }
        followLosses(&context)
        if sharing.knowsLeases(now: context.now) { requests.releaseDeferredChanges() }
    }

    /// Sends recalls to clients and orders to chunk servers.
    mutating func endTurn(_ local: LocalMaster, _ context: inout MasterContext) {
        advanceBarriers(&context)
        for (session, address) in sharing.takeDuePolls(now: context.now) {
            var recalls = volumes.takeRecalls(of: session, context)
            if let recall = accounts.gathering.takeRecall(of: session, now: context.now) {
                recalls.append(recall)
            }
            context.reply(
                sharing.answerPoll(of: session, volumeRecalls: recalls, context), to: address)
        }
        supervisor.sendOrders(
            masters: local.masters, secret: permits.secret, changesSets: !rollback.hasLostEntries,
            &context)
    }

    /// Runs before the log entries of a turn, because an inquiry proposes verdicts.
    @inline(never) private mutating func followLosses(_ context: inout MasterContext) {
        if !context.metadata.doubts.inquiries.isEmpty || inquiries.wakeTime != nil {
            inquiries.step(supervisor.cluster, &context)
        }
        if losses.isDue(now: context.now) { losses.step(supervisor, &context) }
    }

    mutating func advanceBarriers(_ context: inout MasterContext) {
        if volumes.hasBarrierWork { volumes.advanceBarriers(requests, permits, &sharing, &context) }
    }
}

/// The clock that timestamps log entries (M14). It follows CLOCK_BOOTTIME, and runs an eighth
/// faster while the wall clock is ahead. A wall clock jump therefore cannot expire a session.
struct LeaderClock: Sendable {
    fileprivate var time: Timestamp
    fileprivate var at: Instant

    mutating func advance(to node: NodeTime) -> Timestamp {
        let passed = node.now - exchange(&at, with: node.now)
        time = time + passed
        if node.wall > time { time = time + min(node.wall - time, passed / 8) }
        return time
    }
}

extension Ballot {
    /// The number by which clients identify a leadership. It is never 0.
    fileprivate var term: UInt64 {
        UInt64(configuration) << 48 | (round & 0xFFFF_FFFF) << 16 | UInt64(node.rawValue)
    }
}
