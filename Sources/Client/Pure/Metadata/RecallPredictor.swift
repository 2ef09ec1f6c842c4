// Predicts the recalls of another client that descends into a delegated tree. The holder returns
// those directories together, so that the other client waits once instead of once for each.
//
//   a recalled directory is                   also returned
//   a child of one that was just recalled     its descendants
//   the second such child                     its siblings and their descendants too

import Base

struct RecallPredictor: Sendable {
    /// The tops of the subtrees to return, and when the other client reached their parent.
    typealias Prediction = (tops: [InodeID], since: Instant)

    private struct Recall {
        let children: [InodeID]
        let at: Instant
        var hasDescent = false
    }
    /// A program takes its next step within this time.
    private static let step = Interval.seconds(1)
    private static let capacity = 32

    /// Oldest first.
    private var recalls: [Recall] = []

    mutating func noteRecall(of directory: InodeID, children: [InodeID], now: Instant)
        -> Prediction?
    {
        recalls.removeAll { now - $0.at > Self.step }
        defer {
            if recalls.count >= Self.capacity { recalls.removeFirst() }
            if !children.isEmpty { recalls.append(Recall(children: children, at: now)) }
        }
        guard let index = recalls.lastIndex(where: { $0.children.contains(directory) }) else {
            return nil
        }
        let isSecond = exchange(&recalls[index].hasDescent, with: true)
        return (isSecond ? recalls[index].children : [directory], recalls[index].at)
    }
}
