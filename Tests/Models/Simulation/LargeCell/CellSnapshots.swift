// The operator's part in the event `snapshots`.

import Base
import Wire

extension ModelCell {
    private static let concurrentChanges = 16
    /// Every writer overwrites its first file within this time.
    private static let rewriteTime = ModelClient.workPause * 3
    /// Every idle layer worker asks for jobs within this time.
    private static let mergeTime = Interval.seconds(6)

    /// Adds a daily schedule to every volume, which makes a snapshot due. Then removes these
    /// snapshots, which leaves layers to merge. Returns the time until all snapshots were taken.
    func cycleSnapshots() throws(CellFailure) -> Interval {
        guard !tenants.isEmpty else { throw CellFailure("the cell has no volumes; use --volumes") }
        let began = now
        try perform(tenants.map { .configure($0.volume, ModelTenant.settings(daily: 1)) })
        var taken: [BarrierNumber] = []
        for tenant in tenants {
            try wait("snapshot of volume \(tenant.volume)") { () throws(CellFailure) in
                let reply = try ask(.read(.volume(.snapshotDetails(tenant.volume))))
                guard case .volume(.snapshotDetails(let all)) = reply else {
                    throw CellFailure("the list of snapshots is \(reply)")
                }
                guard let daily = all.first(where: { $0.kind == .daily }) else { return false }
                taken.append(daily.id)
                return true
            }
        }
        let length = now - began
        try network.run(for: Self.rewriteTime)
        try perform(tenants.map { .configure($0.volume, ModelTenant.settings(daily: 0)) })
        try perform(taken.map(VolumeChange.removeSnapshot))
        try network.run(for: Self.mergeTime)
        return length
    }

    private func perform(_ changes: [VolumeChange]) throws(CellFailure) {
        for first in stride(from: 0, to: changes.count, by: Self.concurrentChanges) {
            try perform(atOnce: changes[first...].prefix(Self.concurrentChanges).map(Change.volume))
        }
    }
}
