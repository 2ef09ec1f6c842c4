// The leader's part of the metadata archive (decision 0054). It decides when to copy entries and
// when to start a checkpoint. This is soft state: a new leader continues from `ArchiveState`.
//
// Invariants:
//  1. At most one command is undecided, and no step runs meanwhile.
//  2. Entries are copied while a checkpoint is being written, so its size adds no lag.

import Base
import Consensus
import FileTree
import MasterState
import Supervisor
import Wire

struct Archiver: Sendable {
    /// The delay before a change is archived. `awaited` applies while chunk deletions are waiting
    /// for the archive.
    private static let delay = (usual: Interval.seconds(10), awaited: Interval.seconds(1))
    /// The pause between two steps: while a checkpoint is being encoded, and otherwise.
    private static let pause = (busy: Interval.milliseconds(1), idle: Interval.milliseconds(250))
    /// The time between two examinations of the archive's sets.
    private static let reviewPause = Interval.seconds(5)
    /// A checkpoint is due once log chunks outnumber checkpoint chunks by more than this.
    private static let surplusChunks = 32

    private let since: Instant
    private var placement = ArchivePlacement()
    private var log: LogCopy?
    private var checkpoint: CheckpointCopy?
    private var nextStep: Instant
    private var nextReview: Instant
    private var lastRound = Instant.zero
    private var isProposing = false
    private var lastRequest: UInt64

    /// Request numbers start at the log time, so that they differ from those of earlier leaders.
    init(now: Instant, time: Timestamp) {
        (since, nextStep, nextReview) = (now, now, now)
        lastRequest = UInt64(truncatingIfNeeded: time.nanoseconds)
    }

    func isDue(now: Instant) -> Bool { !isProposing && now >= nextStep }
    /// The time of the next step; nil unless a checkpoint is being copied and can proceed.
    var wakeTime: Instant? { isProposing || checkpoint == nil ? nil : nextStep }

    /// Resumes archiving after the pending command was applied or has failed.
    mutating func resume(now: Instant) { (isProposing, nextStep) = (false, now) }

    mutating func receive(_ reply: WriteReply, request: UInt64, now: Instant) {
        log?.stream.receive(reply.status, request: request, now: now)
        checkpoint?.stream.receive(reply.status, request: request, now: now)
        nextStep = now
    }

    mutating func advance(
        _ cluster: LiveCluster, _ local: LocalMaster, _ context: inout MasterContext
    ) {
        guard let paxos = local.log.paxos else { return }
        let cell = ArchiveContext(
            metadata: context.metadata, paxos: paxos, masters: local.roster.known, cluster: cluster,
            versions: context.versions, goal: (context.goal, cluster.goals(context).upperBound),
            checkpoint: local.checkpoints.newestSlot, logTime: context.logTime, now: context.now)
        let effects = step(cell, local.configuration)
        for (server, frame) in effects.writes { context.send(.server(server), frame) }
        if let step = effects.command { context.submit(.archive(step), for: .archive) }
    }

    private mutating func step(_ cell: ArchiveContext, _ options: MasterConfiguration)
        -> ArchiveEffects
    {
        var effects = ArchiveEffects(lastRequest: lastRequest)
        if let archive = cell.metadata.archive.id {
            placement.followLoans(of: cell.metadata.archive)
            log?.stream.settle(&placement, cell)
            checkpoint?.stream.settle(&placement, cell)
            planCheckpoint(cell, options)
            planRound(cell)
            log?.produce(for: archive, cell)
            checkpoint?.produce(for: archive, now: cell.now)
            effects.command = takeResult(cell.metadata.archive)
            log?.stream.send(&placement, cell, &effects)
            checkpoint?.stream.send(&placement, cell, &effects)
        } else if mayStart(cell) {
            effects.command = .start
        }
        (isProposing, lastRequest) = (effects.command != nil, effects.lastRequest)
        nextStep =
            cell.now + (checkpoint?.stream.isIdle == true ? Self.pause.busy : Self.pause.idle)
        return effects
    }

    private func mayStart(_ cell: ArchiveContext) -> Bool {
        let restore = cell.metadata.restore
        // An older archive may have metadata that these masters lack. Do not supersede it (A5).
        guard !restore.awaitsOperator, restore.count > 0 || !cell.cluster.hasUnknownSets else {
            return false
        }
        // After a grace period, a disconnected server no longer delays the start of the archive.
        let areAwaited = cell.now - since < Limits.evictionGrace
        let servers = areAwaited ? cell.metadata.cluster.serverRecords : []
        return servers.allSatisfy { cell.versions[.server($0.id)] != nil }
            && placement.choose(cell) != nil
    }

    private mutating func planCheckpoint(_ cell: ArchiveContext, _ options: MasterConfiguration) {
        let state = cell.metadata.archive
        if log == nil, !state.checkpoints.isEmpty { log = LogCopy(after: state.through) }
        // Abandon a stalled checkpoint, because it keeps a copy of the metadata in memory.
        if checkpoint?.stream.isStalled == true { checkpoint = nil }
        let lacksEntries = log.map { $0.position < cell.paxos.start } ?? true
        if lacksEntries, let slot = checkpoint?.slot ?? state.checkpoints.last,
            slot >= cell.paxos.start
        {
            log = LogCopy(after: max(slot, state.through))
            return
        }
        guard checkpoint == nil else { return }
        var isBroken = lacksEntries || log?.origin ?? .none > state.through
        var isDue = state.logBytes > max(state.checkpointBytes, options.archiveLogBytes)
        if cell.now >= nextReview, let newest = state.checkpoints.last {
            nextReview = cell.now + Self.reviewPause
            let needed = state.chunks(from: newest)
            let logChunks = needed.count(where: \.place.isLog)
            isBroken = isBroken || placement.isLost(needed, cell)
            isDue =
                isDue || logChunks > needed.count - logChunks + Self.surplusChunks
                || placement.isWeak(needed, cell)
        }
        guard isBroken || isDue && log?.isBetweenRounds == true, placement.choose(cell) != nil
        else { return }
        checkpoint = CheckpointCopy(cell, smallBound: options.smallCheckpointBlocks)
        if isBroken { log = LogCopy(after: cell.paxos.delivered) }
        log?.beginRound(through: cell.paxos.delivered, at: cell.logTime, isCheckpoint: true)
    }

    private mutating func planRound(_ cell: ArchiveContext) {
        let state = cell.metadata.archive
        guard let position = log?.position, log?.isBetweenRounds == true, state.changed > position
        else { return }
        let isAwaited = state.hasPins || cell.cluster.awaitsArchive
        let delay = isAwaited ? Self.delay.awaited : Self.delay.usual
        let isDue = state.lag(at: cell.logTime) >= delay && cell.now - lastRound >= delay
        // Archive entries at once if a local checkpoint covers them: the log will drop them (M16).
        guard isDue || cell.checkpoint > position else { return }
        lastRound = cell.now
        log?.beginRound(through: state.changed, at: cell.logTime)
    }

    private mutating func takeResult(_ state: ArchiveState) -> ArchiveStep? {
        let loans = placement.loans
        if let step = log?.takeResult(state, loans: loans) { return step }
        guard let step = checkpoint?.takeResult(loans: loans) else { return nil }
        checkpoint = nil
        return step
    }
}

extension ArchiveStatus {
    init(_ metadata: MasterState, at time: Timestamp) {
        let (archive, restore) = (metadata.archive, metadata.restore)
        self.init(
            id: archive.id, through: archive.through,
            lagSeconds: restore.awaitsOperator ? 0 : archive.lag(at: time).wholeSeconds,
            restoredFrom: restore.count > 0 ? archive.restoredFrom : nil)
    }
}
