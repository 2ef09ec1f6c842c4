// Decides which recalls of volumes a client works on. Different volumes proceed concurrently (V32).
// The recalls of one volume share its gate and run one at a time, and so do all refreshes and
// all commits.

import Base
import Wire

struct VolumeRecallQueue {
    enum Step {
        case start(VolumeRecall)
        /// The work on the recall has ended.
        case join(VolumeRecall)
    }
    private static let concurrency = 32

    /// The recalls whose repetitions are ignored.
    private var known: Set<VolumeRecall> = []
    /// The recalls that have not started, in the order of their arrival.
    private var waiting: [VolumeRecall] = []
    /// The scopes with work in progress.
    private var busy: Set<VolumeRecall> = []
    private var finished: [VolumeRecall] = []

    mutating func add(_ recalls: [VolumeRecall]) {
        for recall in recalls where known.insert(recall).inserted {
            // The answer to a round of commits also answers the earlier rounds.
            if recall.kind == .commit, let index = waiting.firstIndex(where: { $0.kind == .commit })
            {
                known.remove(waiting.remove(at: index))
            }
            waiting.append(recall)
        }
    }
    /// Makes the next repetition of a started recall count as a new one.
    mutating func forget(_ recall: VolumeRecall) { known.remove(recall) }
    mutating func finish(_ recall: VolumeRecall) { finished.append(recall) }

    mutating func next() -> Step? {
        if let recall = finished.popLast() {
            busy.remove(Self.scope(of: recall))
            return .join(recall)
        }
        guard busy.count < Self.concurrency else { return nil }
        let ready = waiting.indices.filter { !busy.contains(Self.scope(of: waiting[$0])) }
        // Writers of other clients may be waiting for a release.
        guard let index = ready.first(where: { waiting[$0].kind == .release }) ?? ready.first else {
            return nil
        }
        busy.insert(Self.scope(of: waiting[index]))
        return .start(waiting.remove(at: index))
    }

    /// One recall stands for all those that exclude each other.
    private static func scope(of recall: VolumeRecall) -> VolumeRecall {
        switch recall.kind {
        case .flush, .release: VolumeRecall(.release, recall.subject)
        case .refresh, .commit: VolumeRecall(recall.kind, 0)
        }
    }
}
