// The volumes whose deleted files and snapshots one background step expires (V31). The leader
// chooses them, so the cost of a step does not depend on the number of volumes.

package import Base

package struct ExpiryScope: Hashable, Listed {
    package static let limit = 32

    package var volumes: [VolumeID]
    /// The leader's memory is full. Schedules expire without new snapshots, and the volume with
    /// the most deleted files loses some early.
    package var isShortOfMemory: Bool

    package init(volumes: [VolumeID], isShortOfMemory: Bool) {
        (self.volumes, self.isShortOfMemory) = (volumes, isShortOfMemory)
    }

    package static let fields = Fields(
        Self.init, Field(\.volumes, atMost: limit), Field(\.isShortOfMemory))
}

extension FileTree {
    /// The next volumes in ascending order. Rows of deleted files can outlive their volume's
    /// record, so their labels are included.
    package func volumeIDs(after last: VolumeID, limit: Int) -> [VolumeID] {
        let recorded = volumes.entries.elements(from: last).lazy.map { $0.key }
        let ids = Array(recorded.filter { $0 != last }.prefix(limit))
        return Array(Set(ids + deleted.volumes(after: last, limit: limit)).sorted().prefix(limit))
    }

    /// Whether a step would expire something in this volume.
    package func hasExpired(in volume: VolumeID, at time: Timestamp, isShortOfMemory: Bool) -> Bool
    {
        deleted.isDue(in: volume, at: time, self)
            || hasDueSnapshots(in: volume, at: time, isShortOfMemory: isShortOfMemory)
    }

    /// Purges about `limit` due rows in equal shares, and as many for a shortage of the cell.
    mutating func expire(_ scope: ExpiryScope, isShortOfSpace: Bool, limit: Int) {
        for id in scope.volumes { expireSnapshots(in: id, isShortOfMemory: scope.isShortOfMemory) }
        guard deleted.bareRows.isEmpty else { return BareRows.complete(limit: limit, &self) }
        let due = scope.volumes.filter { deleted.isDue(in: $0, at: context.time, self) }
        for id in due { DeletedFiles.expire(in: id, limit: max(1, limit / due.count), &self) }
        if let relief = deleted.relief(scope, isShortOfSpace: isShortOfSpace) {
            DeletedFiles.relieve(relief, limit: limit, &self)
        }
    }
}
