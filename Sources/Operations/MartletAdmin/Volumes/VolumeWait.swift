// The progress of a volume towards its goal, code and media, for `martlet volume wait`.

import Base
package import MartletKit
package import VolumeTools
package import Wire

package struct VolumeWait {
    /// An old copy is pinned by the archive, then ordered for deletion, and then confirmed.
    private enum Phase {
        case moving
        case archiving(Slot)
        case ordering(after: UInt64)
        case deleting(through: UInt64)
    }
    private let service: VolumeService
    private let volume: VolumeStatus
    private var phase = Phase.moving
    /// The most bytes that were left to move.
    private var total: UInt64 = 0

    package init(for volume: VolumeStatus, _ service: VolumeService) {
        (self.volume, self.service) = (volume, service)
    }

    package mutating func progress() throws(MartletError) -> TaskProgress {
        let id = volume.volume.id
        guard let status = try service.status(of: id) else {
            throw MartletError(.notFound, "\(volume.path.name) is no longer a volume")
        }
        let report = try service.storage(of: [id])
        total = max(total, status.movingBytes ?? 0)
        var blocker: String?
        if status.movingBytes == 0, report.supplement.misplaced.contains(id) {
            (phase, blocker) = (.moving, "the leader's moves to better disks (martlet health)")
        } else if status.movingBytes == 0 {
            blocker = advance(report.deletions)
        } else {
            phase = .moving
            blocker =
                report.volumes.first?.obstacle.map { "disks: " + $0.text }
                ?? (status.movingBytes == nil ? "the leader's count" : "the chunk servers")
        }
        // The last unit is the deletion of the old copies.
        let all = Int(total >> 20) + 1
        let done = blocker == nil ? all : Int((total - (status.movingBytes ?? total)) >> 20)
        return TaskProgress(
            done: done, mark: 0, total: all, unit: "MiB moved", blocker: blocker, left: nil)
    }

    /// Returns what the deletion of the old copies waits for. Later deletions do not prolong it.
    private mutating func advance(_ now: DeletionProgress) -> String? {
        switch phase {
        case .moving: phase = .archiving(now.applied)
        case .archiving(let slot):
            guard now.unpinned >= slot else { return "the metadata archive" }
            phase = .ordering(after: now.lastOrder)
        case .ordering(let last):
            guard !now.hasUnordered || now.lastOrder > last else { return Self.deletion }
            phase = .deleting(through: now.lastOrder)
        case .deleting(let last): return now.oldestOrder ?? .max > last ? nil : Self.deletion
        }
        return advance(now)
    }

    private static let deletion = "the deletion of the old copies"
}
