// The rule for automatic balancing. The leader acts on it, and `rebalance status` explains it.

package import Base

/// What automatic balancing makes of the current disk usage.
package enum AutomaticBalance: Hashable, Sendable {
    /// No two disks differ by more than the threshold.
    case even
    /// Every move would overshoot, share a failure domain or cross a broken link.
    case noUsefulMove
    /// The useful moves total fewer bytes than a plan requires.
    case tooSmall(bytes: UInt64, minimum: UInt64)
    case plan([ReplicaMove])

    /// Bounds on the leader's work for one plan: moves, and pairs of disks examined.
    private static let moves = 8
    private static let pairs = 64
    /// Below this disk capacity, the minimum size of a plan shrinks in proportion.
    private static let largeDisk: UInt64 = 100 << 30

    /// `percent` is the threshold. `minimum` is the smallest plan for large disks, in bytes.
    package init(view: ClusterView, sets: [MovableSet], percent: UInt8, minimum: UInt64) {
        var planner = RebalancePlanner(
            view: view, sets: sets, threshold: Int(percent) * 10_000, pairs: Self.pairs)
        guard !planner.isEven else {
            self = .even
            return
        }
        let moves = planner.run(atMost: Self.moves).map(\.move)
        let bytes = moves.reduce(0) { $0 + $1.bytes }
        let capacity = moves.compactMap { view.disk($0.from)?.capacity }.reduce(Self.largeDisk, min)
        let scaled = UInt64(UInt128(minimum) * UInt128(capacity) / UInt128(Self.largeDisk))
        if moves.isEmpty {
            self = .noUsefulMove
        } else {
            self = bytes < scaled ? .tooSmall(bytes: bytes, minimum: scaled) : .plan(moves)
        }
    }
}
