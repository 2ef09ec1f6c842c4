// The leader's work for volumes: barriers, recalls of allowances, schedules and background steps.

import Base
import Consensus
import FileTree
import MasterState
import Node
import Wire

/// The leader's timers for volumes.
struct VolumeTimers: Sendable {
    /// The pause between two steps of background work, which leaves room for clients' changes.
    static let stepPause = Interval.milliseconds(2)
    static let checkInterval = Interval.seconds(1)
    /// The scheduled barriers that run at once, and the failures after which one counts as missed.
    static let schedules = 4
    static let attempts = 3

    var nextCheck = Instant.zero
    /// Nil while there is no background work.
    var nextStep: Instant?
    /// The consecutive failures of each schedule, and the time of its next attempt.
    var failures: [VolumeID: (count: Int, retry: Instant)] = [:]
    /// The last conversion whose sessions have been notified.
    var refreshed: UInt32?
}

extension MasterCore {
    // MARK: Requests

    /// Answers or parks a change that must not be proposed now. Returns false if it can proceed.
    mutating func interceptsVolumeChange(_ queued: QueuedChange) -> Bool {
        let (session, number) = (queued.request.session, queued.request.message.number)
        let change: VolumeChange? =
            if case .volume(let change) = queued.change { change } else { nil }
        guard change != nil || metadata.tree.hasVolumes,
            !metadata.sessions.isSettled(session, number)
        else { return false }
        if let change, change.needsCellKey {
            guard queued.address.grant == 0 else { return false }
            if let refusal = refusal(of: change) {
                reply(refusal, to: queued.address)
                return true
            }
            guard let volume = metadata.tree.barrier(of: change, by: session),
                metadata.tree.refusal(of: change, by: session) == nil
            else { return false }
            lead?.barriers.begin(
                .request(session, number), in: volume, metadata.tree, now: time.now)
            advanceBarriers()
            guard lead?.barriers.delays(.request(session, number)) == true else { return false }
            park(queued.request, behind: .barrier(session, number))
        } else if case .acquire(let volume, _, _) = change,
            lead?.barriers.withholds(volume, metadata.tree) == true
        {
            park(queued.request, behind: .pause(volume))
        } else {
            return awaitsQuota(queued)
        }
        return true
    }

    /// Parks a change for which the quota will have room. Returns false if it can proceed.
    private mutating func awaitsQuota(_ queued: QueuedChange) -> Bool {
        switch metadata.tree.verdict(on: queued.change) {
        case .fits: return false
        case .blocked(let volume):
            lead?.barriers.recallAllowances(in: volume, metadata.tree)
            park(queued.request, behind: .allowances(volume))
        case .exceeds:
            // A client releases an unused orphan at its second renewal.
            let since = logTime + Limits.sessionRenewal * -3
            guard metadata.tree.fits(queued.change, withoutOrphansSince: since) else {
                return false
            }
            park(queued.request, behind: .orphans)
        }
        return true
    }

    /// The refusals that depend on what only the leader knows.
    private func refusal(of change: VolumeChange) -> Outcome? {
        switch change {
        case .create where !metadata.tree.hasVolumes:
            for server in metadata.cluster.serverRecords
            where versions[.server(server.id), default: .max] < Hello.withVolumes {
                return .refused(Refusal(.olderServer, UInt64(server.id.rawValue)))
            }
            let sessions = metadata.sessions.views.map(\.id)
            if let older = sessions.first(where: {
                lead?.sessionVersions[$0] ?? .max < Hello.withVolumes
            }) {
                return .refused(Refusal(.olderClient, older.rawValue))
            }
            // The next renewal of a session reveals its version.
            return sessions.contains { lead?.sessionVersions[$0] == nil } ? .retry : nil
        case .remove(let volume):
            let isSettled = lead?.jobs.movingBytes(in: volume, metadata.tree.volumes) == 0
            let hadGoal = metadata.tree.volumes[volume]?.goalBarrier ?? .none != .none
            return hadGoal && !isSettled ? .refused(Refusal(.hasOwnGoal, 0)) : nil
        case .snapshot where lead?.jobs.depth ?? 0 >= Limits.refusedDepth:
            return .refused(Refusal(.layersTooDeep, 0))
        default: return nil
        }
    }

    /// Updates the soft state after a client's change was applied.
    mutating func trackVolumes(after action: Command.Action) {
        guard case .client(let session, let number, _, .volume(let change)) = action else { return }
        switch change {
        case .release(let volume, _):
            // A release does not cover a request that was in flight, so the recall may still stand.
            let isHeld = metadata.tree.leases.lease(of: session, in: volume) != nil
            if isHeld {
                lead?.barriers.notify([session])
            } else {
                lead?.barriers.noteRelease(of: volume, by: session)
            }
        // A pause may have begun while this grant was on its way.
        case .acquire(let volume, _, _)
        where lead?.barriers.withholds(volume, metadata.tree) == true:
            lead?.barriers.notify([session])
        case .snapshot, .configure, .mirror, .create:
            lead?.barriers.finish(.request(session, number))
            lead?.volumeTimers.nextCheck = time.now
            announceBarrier()
        default: break
        }
    }

    /// Chunk servers learn with their orders that older write permits are void (V10).
    private mutating func announceBarrier() {
        guard !metadata.keys.all.isEmpty else { return }
        for server in servers.states where server.isUp { orders.owe(server.id) }
    }

    // MARK: Every turn

    mutating func superviseVolumes() {
        guard metadata.tree.hasVolumes, let nextCheck = lead?.volumeTimers.nextCheck else { return }
        if time.now >= nextCheck {
            lead?.volumeTimers.nextCheck = time.now + VolumeTimers.checkInterval
            beginSchedules()
            if metadata.tree.hasExpired(at: logTime, isShortOfSpace: isNearlyFull) {
                lead?.volumeTimers.nextStep = time.now
            }
        }
        if let conversion = metadata.tree.conversion {
            recall(metadata.tree.conversionObstacle)
            if !conversion.awaited.isEmpty, lead?.volumeTimers.refreshed != conversion.number {
                lead?.volumeTimers.refreshed = conversion.number
                lead?.barriers.notify(conversion.awaited)
            }
        }
        takeStep()
        advanceBarriers()
    }

    private mutating func takeStep() {
        guard !proposals.isPending(.volumeStep) else { return }
        guard let due = lead?.volumeTimers.nextStep ?? (metadata.tree.hasSteps ? time.now : nil),
            time.now >= due
        else { return }
        lead?.volumeTimers.nextStep = nil
        submit(.maintainVolumes(isShortOfSpace: isNearlyFull), for: .volumeStep)
    }
    /// A lack of space frees only one step's worth each second, because disks report it late.
    mutating func finishStep() {
        guard
            metadata.tree.hasSteps
                || metadata.tree.hasExpired(at: metadata.time, isShortOfSpace: false)
        else { return }
        lead?.volumeTimers.nextStep = time.now + VolumeTimers.stepPause
    }
    private var isNearlyFull: Bool {
        guard knowsSpace, metadata.tree.deleted.count > 0 else { return false }
        let space = statistics
        return space.free < space.capacity / 20
    }

    /// Does nothing while no barrier is being prepared and no recall is new.
    mutating func advanceBarriers() {
        guard lead?.barriers.isIdle == false, let applied = lead?.appliedTag else { return }
        let proposed = lead?.batches.last?.tag ?? applied
        lead?.barriers.advance(metadata.tree, proposed: proposed, applied: applied, now: time.now)
        for session in lead?.barriers.takeUnnotified() ?? [] { lead?.recalls.notify(session) }
        for volume in lead?.barriers.schedules ?? []
        where lead?.barriers.delays(.schedule(volume)) == false
            && !proposals.isPending(.schedule(volume))
        {
            submit(.scheduledSnapshot(volume, identity: newIdentity()), for: .schedule(volume))
        }
    }
    /// The seed of `random` may repeat between cells; the secret does not.
    private mutating func newIdentity() -> UInt64 {
        let digest = Digest(hmacOf: Array("\(random.next())".utf8), key: lead?.secret ?? [])
        return digest.bytes.prefix(8).reduce(0) { $0 << 8 | UInt64($1) } | 1
    }

    // MARK: Schedules

    private mutating func beginSchedules() {
        guard !memory.isFull, !space.isShort, lead?.jobs.depth ?? 0 < Limits.refusedDepth else {
            return
        }
        for volume in metadata.tree.volumes.all where volume.dueSnapshot(at: logTime) != nil {
            guard lead?.barriers.schedules.count ?? 0 < VolumeTimers.schedules else { break }
            guard lead?.volumeTimers.failures[volume.id]?.retry ?? .zero <= time.now else {
                continue
            }
            lead?.barriers.begin(.schedule(volume.id), in: volume.id, metadata.tree, now: time.now)
        }
    }

    mutating func finishSchedule(of volume: VolumeID, _ outcome: Outcome) {
        lead?.barriers.finish(.schedule(volume))
        lead?.volumeTimers.nextCheck = time.now + VolumeTimers.stepPause
        guard case .refused(let refusal) = outcome else {
            lead?.volumeTimers.failures[volume] = nil
            return announceBarrier()
        }
        let count = (lead?.volumeTimers.failures[volume]?.count ?? 0) + 1
        let pause = Limits.barrierRetry * (count < VolumeTimers.attempts ? 1 : 30)
        lead?.volumeTimers.failures[volume] = (count, time.now + pause)
        guard count == VolumeTimers.attempts,
            let due = metadata.tree.volumes[volume]?.dueSnapshot(at: logTime)
        else { return }
        let name =
            VolumeSnapshot.name(of: due.kind, at: logTime)
            + String(decoding: metadata.tree.path(of: volume), as: UTF8.self)
        report("the scheduled snapshot \(name.debugDescription) failed: \(refusal)")
        record(.snapshotMissed, subject: UInt64(volume.rawValue), name: name)
    }
}
