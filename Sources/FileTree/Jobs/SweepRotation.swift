// The leader's unfinished sweeps. They take turns, so that a large one delays no small one.

import Base

struct SweepRotation: Sendable {
    /// The last sweep has the next turn.
    private var sweeps: [LayerSweep] = []
    /// The volumes whose sweep has not ended.
    private(set) var unswept: Set<VolumeID> = []

    var isIdle: Bool { sweeps.isEmpty }

    init() {}

    /// Sweeps all layers, and the files of every volume whose goal has ever changed.
    init(covering tree: FileTree) {
        sweeps = [LayerSweep(of: [], allLayers: true)]
        for volume in tree.volumes.all where volume.goalBarrier != .none { request(volume.id) }
    }

    /// Starts the sweep of a volume, or restarts it.
    mutating func request(_ volume: VolumeID) {
        if !unswept.insert(volume).inserted { sweeps.removeAll { $0.volumes.contains(volume) } }
        sweeps.append(LayerSweep(of: [volume], allLayers: false))
    }

    /// `advance` continues a sweep until it ends or has used up the budget.
    mutating func step(_ budget: inout Int, advance: (inout LayerSweep, inout Int) -> Void) {
        while budget > 0, var sweep = sweeps.popLast() {
            advance(&sweep, &budget)
            if sweep.isFinished {
                unswept.subtract(sweep.volumes)
            } else {
                sweeps.insert(sweep, at: 0)
            }
        }
    }
}
