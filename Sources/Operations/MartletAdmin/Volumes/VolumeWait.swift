// The progress of a volume towards its goal, code and media, for `martlet volume wait`.

import Base
package import MartletKit
package import VolumeTools
package import Wire

package struct VolumeWait {
    private let service: VolumeService
    private let volume: VolumeStatus
    private var deletion = DeletionWait()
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
            deletion = DeletionWait()
            blocker = "the leader's moves to better disks (martlet health)"
        } else if status.movingBytes == 0 {
            blocker = deletion.advance(report.deletions)
        } else {
            deletion = DeletionWait()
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
}
