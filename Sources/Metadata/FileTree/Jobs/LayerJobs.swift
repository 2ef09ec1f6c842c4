// The leader's source of jobs for the layer workers (V6, V12, V29). This state is not replicated.
//
//   event                                       the leader inspects
//   a chain changes                             that chain
//   the goal of a volume changes                the files of that volume
//   the code or a medium of a volume changes    the files of that volume, and all layers
//   a cold barrier passes                       the files that have become cold
//   election, new cell goal, lost changes       all layers, and the volumes that have had a goal
//   the backlog overflows                       all layers, and the volumes that lost entries
//
// A *visit* is the lookup of one layer, reference or file. The clock paces the visits of sweeps, so
// their cost does not depend on the number of workers.

package import Base

package struct LayerJobs: Sendable {
    /// In each period, sweeps may make this many visits, and so may queries that find no job.
    package static let budget = (visits: 1_024, period: Interval.milliseconds(10))
    /// The most visits for changed chains in one turn of the leader.
    private static let changeVisits = 4_096
    /// A worker gets no more at once, so that it is soon free for another volume.
    private static let batch = (jobs: 16, bytes: 2 * Limits.chunk)
    /// An unfinished job is offered again after `jobTime`, and a declined job after `declinedTime`.
    private static let jobTime = Interval.seconds(60)
    private static let declinedTime = Interval.seconds(3_600)

    private var backlog: JobBacklog
    private var sweeps = SweepRotation()
    /// The sweep for what the backlog has dropped. It pauses while the backlog has no room.
    private var refill: LayerSweep?
    private var nextRefill = Instant.zero
    private var retainedCount = RetainedCount()
    /// The next entry of `LayerChanges`. The earlier ones include all goals up to `knownBarrier`.
    private var nextChange = 0
    private var knownBarrier = BarrierNumber.none
    /// The goal of the cell at the last step; nil before the first.
    private var cellGoal: Redundancy?
    private var nextPeriod = Instant.zero
    private var queryBudget = (visits: 0, until: Instant.zero)
    /// When `step` can continue unfinished work; nil if there is none.
    package private(set) var wakeTime: Instant?
    package private(set) var visits = 0

    package init(backlogLimit: Int = 1 << 20) { backlog = JobBacklog(limit: backlogLimit) }

    // MARK: Results

    /// The length of the chunk versions that snapshots keep and the live files have replaced.
    package var retained: [VolumeID: UInt64] { retainedCount.bytes }

    /// The bytes of a volume that are not stored at its goal; nil while they are being counted.
    package func movingBytes(in volume: VolumeID, _ volumes: VolumeTable) -> UInt64? {
        movingBytes(in: [volume], volumes)[volume]
    }

    package func movingBytes(in ids: [VolumeID], _ volumes: VolumeTable) -> [VolumeID: UInt64] {
        let overflowed = backlog.overflowed.union(refill?.volumes ?? [])
        let incomplete = Set(overflowed.flatMap(volumes.enclosing))
        var totals: [VolumeID: UInt64] = [:]
        for id in ids where !volumes.isWithin(sweeps.unswept, id) {
            let barrier = volumes.goalBarrier(of: id)
            if sweeps.sweepsLayers || sweeps.isCooling(id), volumes.code(of: id) != nil { continue }
            if barrier == .none || barrier <= knownBarrier && !incomplete.contains(id) {
                totals[id] = 0
            }
        }
        for (id, bytes) in backlog.movingBytes {
            for outer in volumes.chain(id) { totals[outer.key]? += UInt64(bytes) }
        }
        return totals
    }

    /// Whether some of the volume's own data is known not to be in its place.
    package func isMoving(_ volume: VolumeID) -> Bool { backlog.movingBytes[volume] != nil }

    /// Whether a snapshot of the volume would cover a chunk with `Limits.refusedDepth` layers.
    package func isTooDeep(_ volume: VolumeID, _ volumes: VolumeTable) -> Bool {
        backlog.deepChains.keys.contains { volumes.covers(volume, $0) }
    }

    // MARK: Finding work

    /// Whether `step` has anything to do. `changes` is `LayerTable.changeCount`.
    package func isDue(changes: Int, cellGoal: Redundancy, now: Instant) -> Bool {
        if changes != nextChange || cellGoal != self.cellGoal { return true }
        if let wakeTime { return now >= wakeTime }
        return mayRefill(now) || retainedCount.isGrantDue(changes: changes, now: now)
    }

    package mutating func step(_ inspector: ChainInspector, now: Instant) {
        if cellGoal != inspector.cellGoal { startOver(inspector) }
        followChanges(inspector, now: now)
        if now >= nextPeriod {
            nextPeriod = now + Self.budget.period
            sweep(inspector, now: now)
        }
        let isBehind = nextChange < inspector.tree.layers.changeCount
        let hasWork = isBehind || !sweeps.isIdle || retainedCount.hasWork || mayRefill(now)
        wakeTime = hasWork ? nextPeriod : nil
    }

    private mutating func startOver(_ inspector: ChainInspector) {
        sweeps = SweepRotation(covering: inspector.tree)
        nextChange = inspector.tree.layers.changeCount
        (cellGoal, knownBarrier) = (inspector.cellGoal, inspector.tree.volumes.counters.barrier)
    }

    private mutating func followChanges(_ inspector: ChainInspector, now: Instant) {
        var budget = Self.changeVisits
        defer { visits += Self.changeVisits - budget }
        while budget > 0, nextChange < inspector.tree.layers.changeCount {
            guard let change = inspector.tree.layers.changes[nextChange] else {
                return startOver(inspector)
            }
            nextChange += 1
            switch change {
            case .goal(let volume, let barrier):
                sweeps.request(volume)
                if inspector.tree.hasCodes { sweeps.requestLayers() }
                knownBarrier = barrier
            case .cold(let volume, let stamp): sweeps.request(cold: volume, from: stamp)
            case .chain(let head):
                backlog.review(head, inspector, &budget, now: now)
                for lower in inspector.layers(below: head, &budget) {
                    backlog.review(lower, inspector, &budget, now: now)
                }
                guard case .frozen(let chunk) = head else { continue }
                for higher in inspector.heads(above: chunk, &budget) {
                    backlog.review(higher, inspector, &budget, now: now)
                }
            }
        }
    }

    private func mayRefill(_ now: Instant) -> Bool {
        backlog.hasRoom && (refill != nil || !backlog.overflowed.isEmpty && now >= nextRefill)
    }

    /// Spends the budget of one period. Each kind of sweep passes on what it leaves of its share.
    private mutating func sweep(_ inspector: ChainInspector, now: Instant) {
        let quarter = Self.budget.visits / 4
        var budget = quarter
        retainedCount.step(inspector.tree, &budget, now: now)
        budget += quarter
        if mayRefill(now) {
            var sweep = refill ?? LayerSweep(of: backlog.takeOverflowed(), allLayers: true)
            backlog.review(&sweep, inspector, &budget, now: now, needsRoom: true)
            (refill, nextRefill) = (sweep.isFinished ? nil : sweep, now + Self.jobTime)
        }
        budget += 2 * quarter
        sweeps.step(&budget) { backlog.review(&$0, inspector, &$1, now: now) }
        visits += Self.budget.visits - budget
    }

    // MARK: Workers

    /// Postpones jobs that are not worth their copying, unless their chains have changed. A freeze
    /// or an encoding is declined only after a failure, and is soon repeated.
    package mutating func decline(_ jobs: [LayerJob], _ inspector: ChainInspector, now: Instant) {
        var budget = 0
        for job in jobs.prefix(2 * Self.batch.jobs) {
            guard let head = inspector.head(of: job),
                let work = backlog.review(head, inspector, &budget, now: now),
                work.jobs.last == job,
                var entry = backlog[head]
            else { continue }
            // No change tells when a warm layer becomes cold.
            let coldAfter = inspector.tree.volumes.storage(of: work.volume).coldAfter
            let warmPause = Interval.seconds(Int64(coldAfter / 4))
            let pause = work.isWarm ? min(warmPause, Self.declinedTime) : Self.declinedTime
            (entry.wasOffered, entry.due) = (true, now + pause)
            if job.concernsStripe { entry.postpone(now: now) }
            backlog.insert(entry)
        }
        visits -= budget
    }

    /// Returns jobs of the volume whose turn it is, and whether more chains are due. A job is
    /// offered only while its sets serve, because the worker would wait for them, and while its
    /// target has room.
    package mutating func take(
        _ inspector: ChainInspector, now: Instant, isServing: (SetID) -> Bool,
        hasRoom: (JobTarget) -> Bool
    ) -> (jobs: [LayerJob], hasMore: Bool) {
        if now >= queryBudget.until { queryBudget = (Self.budget.visits, now + Self.budget.period) }
        var jobs: [LayerJob] = []
        while jobs.isEmpty, queryBudget.visits > 0, let volume = backlog.nextVolume(now: now) {
            let before = visits
            jobs = takeBatch(of: volume, inspector, now: now) { work in
                work.sets.allSatisfy(isServing)
                    && work.target.map(hasRoom) ?? true
            }
            backlog.endTurn(of: volume, now: now)
            if jobs.isEmpty { queryBudget.visits -= visits - before }
        }
        return (jobs, backlog.nextVolume(now: now) != nil)
    }

    private mutating func takeBatch(
        of volume: VolumeID, _ inspector: ChainInspector, now: Instant,
        _ isReady: (ChainWork) -> Bool
    ) -> [LayerJob] {
        let share = Self.budget.visits / 4
        var (jobs, bytes, budget) = ([LayerJob](), 0, share)
        while budget > 0, jobs.count < Self.batch.jobs, bytes < Self.batch.bytes,
            let head = backlog.nextHead(in: volume, now: now)
        {
            guard let work = backlog.review(head, inspector, &budget, now: now),
                var entry = backlog[head]
            else { continue }
            if !work.jobs.isEmpty, isReady(work) {
                jobs += work.jobs
                // A repeated job may fail slowly again, so it counts as a whole chunk.
                bytes += entry.wasOffered ? Limits.chunk : Int(work.length)
                (entry.wasOffered, entry.due) = (true, now + Self.jobTime)
                backlog.insert(entry)
                // `isReady` reserves no room at a target, so large jobs each need a new check.
                if work.target != nil, bytes > Limits.replicatedChunk { break }
            } else {
                entry.postpone(now: now)
                backlog.insert(entry)
            }
        }
        visits += share - budget
        return jobs
    }
}
