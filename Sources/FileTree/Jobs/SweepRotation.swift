// The leader's unfinished sweeps. They take turns, so that a large one delays no small one.

import Base

struct SweepRotation: Sendable {
    /// The most scans of the inode table at a time. The volumes that must wait share the next one.
    private static let scans = 4

    /// Volumes whose sweep has not begun, and those among them that turned out to need a scan.
    private var requested: [VolumeID] = []
    private var large: Set<VolumeID> = []
    private var sweeps: [LayerSweep] = []
    /// The volumes whose sweep has not ended.
    private(set) var unswept: Set<VolumeID> = []

    var isIdle: Bool { sweeps.isEmpty && unswept.isEmpty }

    init() {}

    /// Sweeps all layers, and the files of every volume whose goal has ever changed.
    init(covering tree: FileTree) {
        sweeps = [LayerSweep(scanning: [], allLayers: true)]
        for volume in tree.volumes.all where volume.goalBarrier != .none { request(volume.id) }
    }

    /// Starts the sweep of a volume, or restarts it.
    mutating func request(_ volume: VolumeID) {
        if !unswept.insert(volume).inserted {
            guard let old = sweeps.firstIndex(where: { $0.volumes.contains(volume) }) else {
                return
            }
            sweeps[old].volumes.remove(volume)
            if sweeps[old].volumes.isEmpty { sweeps.remove(at: old) }
        }
        requested.append(volume)
    }

    /// `advance` continues a sweep until it ends or has used up the budget.
    mutating func step(
        _ tree: FileTree, _ budget: inout Int, advance: (inout LayerSweep, inout Int) -> Void
    ) {
        while budget > 0, var sweep = takeNext(tree, &budget) {
            advance(&sweep, &budget)
            if sweep.isFinished { unswept.subtract(sweep.volumes) } else { sweeps.append(sweep) }
        }
    }

    private mutating func takeNext(_ tree: FileTree, _ budget: inout Int) -> LayerSweep? {
        while let volume = requested.popLast() {
            if let sweep = LayerSweep(listing: volume, tree, &budget) { return sweep }
            large.insert(volume)
            guard budget > 0 else { return nil }
        }
        if !large.isEmpty, sweeps.count(where: \.isScanning) < Self.scans {
            return LayerSweep(scanning: exchange(&large, with: []), allLayers: false)
        }
        return sweeps.isEmpty ? nil : sweeps.removeFirst()
    }
}
