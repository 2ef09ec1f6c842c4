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

    /// A plan occupies no disk for much longer than this. The next plan continues the work.
    private static let planSeconds: UInt64 = 1_800
    /// Below this disk capacity, the minimum size of a plan shrinks in proportion.
    private static let largeDisk: UInt64 = 100 << 30

    /// The planner for an automatic plan; `percent` is the threshold. A full disk fails writes and
    /// blocks encodings, so its replicas move to any disk that is clearly emptier.
    package static func planner(for view: ClusterView, percent: UInt8) -> RebalancePlanner {
        RebalancePlanner(
            view: view, threshold: Int(percent) * 10_000,
            fullThreshold: Limits.reservePercent * 10_000,
            allowance: { MovePacer.automaticRate(of: $0) * planSeconds })
    }

    /// The limit for all moves together that the rates of their targets imply.
    package static func rate(of moves: [ReplicaMove], in view: ClusterView) -> UInt64 {
        Set(moves.map(\.to)).compactMap(view.disk).reduce(0) {
            $0 + MovePacer.automaticRate(of: $1)
        }
    }

    /// `percent` is the threshold. `minimum` is the smallest plan for large disks, in bytes.
    package init(view: ClusterView, sets: SetListing, percent: UInt8, minimum: UInt64) {
        var planner = Self.planner(for: view, percent: percent)
        guard !planner.isEven else {
            self = .even
            return
        }
        self.init(
            moves: planner.run(over: sets).map(\.move), in: view, minimum: minimum)
    }

    /// Judges the moves that were planned for an uneven cell.
    package init(moves: [ReplicaMove], in view: ClusterView, minimum: UInt64) {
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
