// Distinguishes real downtime from a wall clock that is ahead.
//
// An election advances the log's time to the new leader's wall clock. A master that followed the
// previous leader knows from its monotonic clock how much time has really passed.

import Base
import FileTree
import MasterState
import Supervisor

struct LogTimeWitness: Sendable {
    private struct Sample: Sendable {
        var log: Timestamp
        var at: Instant
    }
    private static let spacing = Interval.milliseconds(500)
    /// The smallest time difference that counts as a clock jump, rather than as replication lag.
    private static let smallestJump = Interval.seconds(5)

    private var previous: Sample?
    /// The last sample taken while the log advanced in real time. Replayed entries do not qualify.
    private var anchor: Sample?
    /// The log time before the latest election advanced it.
    private var beforeElection = Timestamp.zero

    /// Notes the log's time after a batch of commands was applied.
    mutating func observe(_ log: Timestamp, now: Instant) {
        if let previous {
            let elapsed = now - previous.at
            guard elapsed >= Self.spacing else { return }
            let expected = previous.log + elapsed
            if max(expected, log) - min(expected, log) < Self.spacing / 2 {
                anchor = Sample(log: log, at: now)
            }
        }
        previous = Sample(log: log, at: now)
    }

    /// Records that deadlines were postponed by `jump`, so that no later leader repeats that.
    mutating func account(for jump: Interval) {
        anchor = anchor.map { Sample(log: $0.log + jump, at: $0.at) }
    }

    mutating func noteElection(at log: Timestamp) { beforeElection = log }

    /// Proposes a new leader's first commands, which offset a clock jump and record an outage.
    func recordElection(lastLed: Instant?, _ context: inout MasterContext) {
        if context.metadata.awaitsEnds || context.metadata.tree.hasVolumes, let anchor {
            let jump = context.logTime - (anchor.log + (context.now - anchor.at))
            if jump >= Self.smallestJump { context.submit(.postponeDeadlines(jump), for: .event) }
        }
        // The first election of a cell ends no outage.
        guard beforeElection != .zero else { return }
        let sinceLastEntry = context.logTime - beforeElection
        guard let lastLed else {
            // This master started during the outage, so it knows only the outage's maximum length.
            return context.record(.quorumRestored, subject: UInt64(sinceLastEntry.wholeSeconds))
        }
        let outage = min(context.now - lastLed, sinceLastEntry)
        if outage >= MasterRoster.outageTime {
            context.record(.noQuorum, subject: UInt64(outage.wholeSeconds))
        }
    }
}
