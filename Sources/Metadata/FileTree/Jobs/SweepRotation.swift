// The leader's unfinished sweeps. They take turns, so that a large one delays no small one.

import Base

struct SweepRotation: Sendable {
    /// The last sweep has the next turn.
    private var sweeps: [LayerSweep] = []
    /// The volumes whose sweep has not ended.
    private(set) var unswept: Set<VolumeID> = []

    /// Whether the sweep of all layers has not ended.
    private(set) var sweepsLayers = false
    /// The volumes with a sweep of cold files. The value is the first stamp of the next one.
    private var cooling: [VolumeID: BarrierNumber?] = [:]

    var isIdle: Bool { sweeps.isEmpty }

    func isCooling(_ volume: VolumeID) -> Bool { cooling[volume] != nil }

    init() {}

    /// Sweeps all layers, and the files of every volume whose goal has ever changed.
    init(covering tree: FileTree) {
        requestLayers()
        for volume in tree.volumes.all where volume.goalBarrier != .none { request(volume.id) }
    }

    /// Starts the sweep of a volume, or restarts it.
    mutating func request(_ volume: VolumeID) {
        if !unswept.insert(volume).inserted {
            sweeps.removeAll { $0.volumes.contains(volume) && $0.firstStamp == nil }
        }
        sweeps.append(LayerSweep(of: [volume], allLayers: false))
    }

    /// Starts the sweep of all layers, or restarts it.
    mutating func requestLayers() {
        if exchange(&sweepsLayers, with: true) { sweeps.removeAll { $0.volumes.isEmpty } }
        sweeps.append(LayerSweep(of: [], allLayers: true))
    }

    /// A running sweep of cold files finishes first, so that frequent barriers cannot starve it.
    mutating func request(cold volume: VolumeID, from stamp: BarrierNumber) {
        if let next = cooling[volume] {
            cooling[volume] = min(next ?? stamp, stamp)
        } else {
            cooling[volume] = .some(nil)
            sweeps.append(LayerSweep(of: [volume], allLayers: false, coldFrom: stamp))
        }
    }

    private mutating func finish(_ sweep: LayerSweep) {
        if sweep.volumes.isEmpty { sweepsLayers = false }
        guard sweep.firstStamp != nil else { return unswept.subtract(sweep.volumes) }
        for volume in sweep.volumes.sorted() {
            guard case let stamp?? = cooling.removeValue(forKey: volume) else { continue }
            request(cold: volume, from: stamp)
        }
    }

    /// `advance` continues a sweep until it ends or has used up the budget.
    mutating func step(_ budget: inout Int, advance: (inout LayerSweep, inout Int) -> Void) {
        while budget > 0, var sweep = sweeps.popLast() {
            advance(&sweep, &budget)
            if sweep.isFinished { finish(sweep) } else { sweeps.insert(sweep, at: 0) }
        }
    }
}
