// Offers the stripes of replaced groups to the layer workers, the most endangered group first.
//
// A *pass* offers each stripe of a group once. A stripe that fails waits for the next pass, and so
// delays no other. This state is not replicated.

import Base
import FileTree
import MasterState

struct RebuildQueue: Sendable {
    private struct Rank: Keyed, Comparable, Sendable {
        let spare: Int
        let group: SetID
        var key: Self { self }
        static func < (left: Self, right: Self) -> Bool {
            (left.spare, left.group) < (right.spare, right.group)
        }
    }
    private struct Rebuild: Sendable {
        /// The sets of the sound columns and the replacement. A change starts a new first pass.
        var inputs: [SetID]
        var targets: [DiskID]
        var rank: Rank?
        var cursor = StripeID.none
        var offered: [(stripe: StripeID, time: Instant)] = []
        var failedPasses = 0
        var nextPass = Instant.zero
    }
    /// The jobs of one group that run at a time. They all write to the same disks.
    private static let concurrentJobs = 4
    private static let jobTime = Interval.seconds(60)
    /// The pause after a pass with failures. It doubles this many times.
    private static let passPause = (first: Interval.seconds(2), doublings: 7)

    private var rebuilds: [SetID: Rebuild] = [:]
    private var ready = OrderedTable<Rank>()
    /// The number of first passes that write to each disk.
    private var load: [DiskID: Int] = [:]

    /// A rebuild that has failed may never end, so it does not count.
    func isFree(_ disk: DiskID) -> Bool { load[disk] ?? 0 < Limits.fillsPerDisk }

    /// Reserves the disks of a replacement that is proposed, or frees them.
    mutating func count(_ disks: [DiskID], _ step: Int) {
        for disk in disks {
            let sum = load[disk, default: 0] + step
            load[disk] = sum == 0 ? nil : sum
        }
    }

    mutating func remove(_ group: SetID) { _ = take(group) }

    private mutating func take(_ group: SetID) -> Rebuild? {
        guard let old = rebuilds.removeValue(forKey: group) else { return nil }
        if let rank = old.rank { ready.remove(rank) }
        if old.failedPasses == 0 { count(old.targets, -1) }
        return old
    }

    /// `targets` are the columns that the group's stripes lack.
    mutating func review(
        _ state: GroupState, targets: [GroupState.Column], _ context: MasterContext
    ) {
        let (id, stripes, now) = (state.group.key, context.metadata.tree.stripes, context.now)
        let inputs =
            state.columns.filter(\.isServing).map(\.set) + targets.map(\.set)
            + state.group.columns.filter(context.metadata.cluster.hasLoss)
        var rebuild = take(id) ?? Rebuild(inputs: inputs, targets: [])
        if exchange(&rebuild.inputs, with: inputs) != inputs {
            (rebuild.failedPasses, rebuild.nextPass) = (0, .zero)
        }
        rebuild.offered.removeAll {
            !stripes.contains($0.stripe, in: id) || now - $0.time > Self.jobTime
        }
        let hasMore = stripes.layer(in: id, after: rebuild.cursor) != nil
        if !hasMore, rebuild.offered.isEmpty {
            let doublings = min(rebuild.failedPasses, Self.passPause.doublings)
            (rebuild.cursor, rebuild.nextPass) = (
                .none, now + Self.passPause.first * (1 << doublings)
            )
            rebuild.failedPasses += 1
        }
        let isReady =
            hasMore && now >= rebuild.nextPass && rebuild.offered.count < Self.concurrentJobs
            && targets.allSatisfy(\.isServing)
        rebuild.rank = isReady ? Rank(spare: state.spare, group: id) : nil
        rebuild.targets = targets.map(\.disk)
        if let rank = rebuild.rank { ready.insert(rank) }
        if rebuild.failedPasses == 0 { count(rebuild.targets, 1) }
        rebuilds[id] = rebuild
    }

    mutating func noteFailure(of layer: ChunkLayer) {
        rebuilds[layer.set]?.offered.removeAll { $0.stripe == layer.stripe?.id }
    }

    mutating func nextJob(_ context: MasterContext) -> LayerJob? {
        let tree = context.metadata.tree
        while let rank = ready.first(where: { _ in true }) {
            let id = rank.group
            guard let rebuild = rebuilds[id], rebuild.offered.count < Self.concurrentJobs,
                let target = tree.stripes[id]?.replacement,
                let layer = tree.stripes.layer(in: id, after: rebuild.cursor).flatMap(
                    tree.frozenLayer),
                let stripe = layer.stripe?.id
            else {
                ready.remove(rank)
                continue
            }
            rebuilds[id]?.cursor = stripe
            rebuilds[id]?.offered.append((stripe, context.now))
            return .rebuild(layer, into: tree.layer(layer, as: stripe, in: target))
        }
        return nil
    }
}
