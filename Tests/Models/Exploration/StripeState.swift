// A model of one chunk on its way from replicas to a stripe (E1 to E3, E9, E11). A writer keeps its
// layout across the freeze, and its volume may be removed. A worker may be suspended until its
// session ends, and continue later. The group may get a replacement. The archive lags.

package struct StripeState: RuleState {
    package enum Rule: CaseIterable, Sendable {
        case barrierWaitsForLease, freezeTestsStamp, relabelFetchesLayout, attemptHasOwnShards
        case finishNamesAttempt, finishNeedsCurrentGroup, archivePinsOldCopy, writeRequestsBarriers
    }
    private struct Worker: Hashable {
        let attempt: Int
        let group: Int
        var content: Int?
        var hasWritten = false
    }

    private let broken: Rule?
    private var bornFault: String?

    // The writer. The content of the chunk is the number of its last write.
    private var latest = 0
    private var leases = 2
    private var lease: Int?
    private var knowsFreeze = false
    private var knowsRemoval = false
    // The disks.
    private var replica: Int? = 0
    private var overlay: Int?
    private var shards: [Int: Int] = [:]
    /// The shards whose deletion is on its way.
    private var doomed: Set<Int> = []
    // The log.
    private var stamp = 0
    private var lastBarrier = 0
    private var previousBarrier = 0
    private var dueBarriers = 2
    private var isFrozen = false
    private var isRemoved = false
    private var isKept = false
    private var attempts = 0
    private var open: Int?
    private var stripe: Int?
    private var group = 0
    private var isArchived = false
    // The workers.
    private var hasFreezeJob = false
    private var workers: [Worker] = []
    private var expiries = 1

    package init(without rule: Rule?) { broken = rule }

    package var isGoal: Bool { isRemoved || stripe != nil && replica == nil }

    package var fault: String? {
        let base = stripe.map { shards[name(of: $0)] } ?? replica
        if overlay ?? base != latest || base == nil {
            return "a read does not return the last write"
        }
        return replica == nil && !isArchived ? "the archive names deleted replicas" : bornFault
    }

    private func name(of attempt: Int) -> Int { broken == .attemptHasOwnShards ? 0 : attempt }

    package var successors: [(action: String, state: Self)] {
        writerSteps + logSteps + workerSteps
    }

    private var writerSteps: [(action: String, state: Self)] {
        let wantsLease = leases > 0 && !isRemoved
        var all = step("the writer gets a lease", if: lease == nil && wantsLease) {
            ($0.lease, $0.leases) = (lastBarrier, leases - 1)
        }
        all += step("the writer returns its lease", if: lease != nil) { $0.lease = nil }
        all += step("the writer thaws the file", if: stamp < lease ?? 0) {
            ($0.stamp, $0.knowsFreeze) = (lastBarrier, isFrozen)
            if broken != .writeRequestsBarriers { $0.dueBarriers = 2 }
        }
        all += step("the writer learns of the removal", if: isRemoved && !knowsRemoval) {
            $0.knowsRemoval = true
            if broken != .relabelFetchesLayout { $0.knowsFreeze = isFrozen }
        }
        let mayWrite = knowsRemoval || lease.map { stamp >= $0 } == true
        all += step("the writer writes", if: mayWrite && latest < 2) {
            $0.latest += 1
            if knowsFreeze {
                $0.overlay = $0.latest
            } else if replica != nil {
                $0.replica = $0.latest
            }
        }
        return all
    }

    private var logSteps: [(action: String, state: Self)] {
        let isQuiet = lease == nil || broken == .barrierWaitsForLease
        var all = step("a cold barrier passes", if: isQuiet && dueBarriers > 0 && !isRemoved) {
            ($0.previousBarrier, $0.lastBarrier) = (lastBarrier, lastBarrier + 1)
            $0.dueBarriers -= 1
        }
        let isCold = stamp < previousBarrier && !isRemoved
        all += step("the leader offers the freeze", if: isCold && !isFrozen) {
            $0.hasFreezeJob = true
        }
        all += step("the freeze is applied", if: hasFreezeJob) {
            $0.hasFreezeJob = false
            if isCold || broken == .freezeTestsStamp { $0.isFrozen = true }
        }
        all += step("the volume is removed", if: lease == nil && !isKept) { $0.isRemoved = true }
        all += step("the volume stays for good") { $0.isKept = true }
        all += step("the group is replaced", if: group == 0 && open != nil) { $0.group = 1 }
        all += step("the change is archived", if: stripe != nil) { $0.isArchived = true }
        let isUnpinned = isArchived || broken == .archivePinsOldCopy
        all += step("the replicas are deleted", if: stripe != nil && isUnpinned) {
            $0.replica = nil
        }
        for shard in doomed.sorted() {
            all += step("the shards \(shard) are deleted") {
                ($0.shards[shard], $0.doomed) = (nil, doomed.subtracting([shard]))
            }
        }
        return all
    }

    private var workerSteps: [(action: String, state: Self)] {
        let isWanted = isFrozen && open == nil && stripe == nil && !isRemoved
        var all = step("an encoding begins", if: isWanted) {
            ($0.open, $0.attempts) = (attempts, attempts + 1)
            $0.workers.append(Worker(attempt: attempts, group: group))
        }
        all += step("the worker's session ends", if: open != nil && expiries > 0) {
            $0.expiries -= 1
            $0.cancel()
        }
        for (index, worker) in workers.enumerated() {
            all += step("worker \(worker.attempt) reads", if: worker.content == nil) {
                $0.workers[index].content = replica
            }
            all += step(
                "worker \(worker.attempt) writes", if: worker.content != nil && !worker.hasWritten
            ) {
                $0.shards[name(of: worker.attempt)] = worker.content
                $0.workers[index].hasWritten = true
            }
            all += step("worker \(worker.attempt) finishes", if: worker.hasWritten) {
                $0.finish($0.workers.remove(at: index))
            }
        }
        return all
    }

    private mutating func cancel() {
        if let open { doomed.insert(name(of: open)) }
        open = nil
    }

    private mutating func finish(_ worker: Worker) {
        guard open == worker.attempt || open != nil && broken == .finishNamesAttempt else { return }
        guard worker.group == group || broken == .finishNeedsCurrentGroup else { return cancel() }
        if worker.group != group { bornFault = "a stripe is born without a shard" }
        (stripe, open) = (worker.attempt, nil)
    }
}
