// Drives `LayerJobs` as a leader does, in virtual time. Every set follows the cell's goal.

import Base
import FileTree

struct JobLeader {
    var jobs = LayerJobs()
    var now = Instant(nanoseconds: 1)
    var cellGoal: Redundancy = 3
    var rules = Release.previous.rules
    var unavailable: Set<SetID> = []

    /// What a new leader finds.
    static func allJobs(in tree: FileTree) -> [LayerJob] {
        var leader = JobLeader()
        return leader.drain(tree)
    }

    func inspector(_ tree: FileTree) -> ChainInspector {
        ChainInspector(tree, cellGoal: cellGoal, rules: rules) { _ in .cell }
    }

    mutating func turn(_ tree: FileTree) {
        if jobs.isDue(changes: tree.layers.changeCount, cellGoal: cellGoal, now: now) {
            jobs.step(inspector(tree), now: now)
        }
    }

    /// Runs turns until no work is left, and returns their visits.
    @discardableResult mutating func settle(_ tree: FileTree, after pause: Interval = .zero) -> Int
    {
        let before = jobs.visits
        now = now + pause
        repeat {
            now = now + LayerJobs.budget.period
            turn(tree)
        } while jobs.wakeTime != nil
        return jobs.visits - before
    }

    mutating func take(_ tree: FileTree, hasRoom: Bool = true) -> (jobs: [LayerJob], hasMore: Bool)
    {
        jobs.take(inspector(tree), now: now) { [unavailable] in
            !unavailable.contains($0)
        } hasRoom: { _ in
            hasRoom
        }
    }

    /// Takes all jobs that are due.
    mutating func drain(_ tree: FileTree, after pause: Interval = .zero) -> [LayerJob] {
        var all: [LayerJob] = []
        now = now + pause
        while true {
            settle(tree)
            let batch = take(tree)
            if batch.jobs.isEmpty, !batch.hasMore { return all }
            all += batch.jobs
        }
    }
}
