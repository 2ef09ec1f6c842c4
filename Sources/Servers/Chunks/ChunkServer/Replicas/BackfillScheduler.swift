// Paces the backfills that one disk feeds (C19, decision 0047).
//
// The disk reads one batch at a time, so that concurrent backfills do not make it seek. Learners
// take turns, and so do the sets of one learner. While clients use the disk, each batch is followed
// by a pause of the same length, which leaves them half of the disk's time.

import Base
import DequeModule

/// Decides which set reads the next backfill batch, and when.
struct BackfillScheduler: Sendable {
    private static let longestPause = Interval.milliseconds(100)

    /// The sets that wait for a batch, by learner. No queue is empty.
    private var queues: [(learner: DiskID, sets: Deque<Int>)] = []
    private var learners: [Int: DiskID] = [:]
    /// The set whose batch is being read.
    private(set) var reading: Int?
    private var readingSince = Instant.zero
    private var pauseEnd = Instant.zero
    private var hasClients = false

    /// Queues a set that needs a batch for this learner.
    mutating func request(_ set: Int, for learner: DiskID) {
        let old = learners.updateValue(learner, forKey: set)
        guard old != learner else { return }
        if old != nil {
            // The set must not wait for the credit of its former learner.
            for index in queues.indices { queues[index].sets.removeAll { $0 == set } }
            queues.removeAll { $0.sets.isEmpty }
        }
        if let position = queues.firstIndex(where: { $0.learner == learner }) {
            queues[position].sets.append(set)
        } else {
            queues.append((learner, [set]))
        }
    }

    mutating func noteClientRequest() { hasClients = true }

    /// When the next batch can start; nil if that depends on the disk or on an acknowledgement.
    func wakeTime(_ peers: borrowing PeerTable) -> Instant? {
        reading == nil && nextQueue(peers) != nil ? pauseEnd : nil
    }

    /// Returns the set that may read a batch now.
    mutating func begin(_ peers: borrowing PeerTable, now: Instant) -> Int? {
        guard reading == nil, pauseEnd <= now, let position = nextQueue(peers) else { return nil }
        var queue = queues.remove(at: position)
        let set = queue.sets.removeFirst()
        if !queue.sets.isEmpty { queues.append(queue) }
        learners[set] = nil
        (reading, readingSince) = (set, now)
        return set
    }

    /// Ends the batch that was being read.
    mutating func finish(now: Instant) {
        reading = nil
        guard now > readingSince else { return }
        if hasClients { pauseEnd = now + min(now - readingSince, Self.longestPause) }
        hasClients = false
    }

    private func nextQueue(_ peers: borrowing PeerTable) -> Int? {
        for index in queues.indices where peers.hasBackfillCredit(queues[index].learner) {
            return index
        }
        return nil
    }
}
