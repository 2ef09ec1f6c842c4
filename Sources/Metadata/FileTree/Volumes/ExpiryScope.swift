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
    /// The scope of a step that names none.
    var allVolumes: ExpiryScope {
        ExpiryScope(volumes: volumeIDs(after: .none, limit: .max), isShortOfMemory: false)
    }

    /// The next volumes in ascending order. Rows of deleted files can outlive their volume's
    /// record, so their labels are included.
    package func volumeIDs(after last: VolumeID, limit: Int) -> [VolumeID] {
        let recorded = volumes.entries.elements(from: last).lazy.map { $0.key }
        let ids = Array(recorded.filter { $0 != last }.prefix(limit))
        return Array(Set(ids + deleted.volumes(after: last, limit: limit)).sorted().prefix(limit))
    }

    /// Whether a step would expire something in this volume. Needs log format 4.
    package func hasExpired(in volume: VolumeID, at time: Timestamp, isShortOfMemory: Bool) -> Bool
    {
        hasDueDeleted(in: volume, at: time)
            || hasDueSnapshots(in: volume, at: time, isShortOfMemory: isShortOfMemory)
    }

    /// Whether `expire` has work.
    func hasExpired(_ scope: ExpiryScope?, _ context: ChangeContext, isShortOfSpace: Bool) -> Bool {
        guard context.hasDeletedDetails else {
            return !expiringVolumes(at: context.time, isShortOfSpace: isShortOfSpace).isEmpty
        }
        let scope = scope ?? allVolumes
        return !deleted.bareRows.isEmpty || relief(scope, isShortOfSpace: isShortOfSpace) != nil
            || scope.volumes.contains {
                hasExpired(in: $0, at: context.time, isShortOfMemory: scope.isShortOfMemory)
            }
    }

    /// Purges about `limit` due rows in equal shares, and as many for a shortage of the cell.
    mutating func expire(_ scope: ExpiryScope?, isShortOfSpace: Bool, limit: Int) {
        guard context.hasDeletedDetails else {
            return expireOldest(at: context.time, isShortOfSpace: isShortOfSpace, limit: limit)
        }
        let scope = scope ?? allVolumes
        for id in scope.volumes { expireSnapshots(in: id, isShortOfMemory: scope.isShortOfMemory) }
        guard deleted.bareRows.isEmpty else { return completeBareRows(limit: limit) }
        let due = scope.volumes.filter { hasDueDeleted(in: $0, at: context.time) }
        for id in due { expireDeleted(in: id, limit: max(1, limit / due.count)) }
        if let relief = relief(scope, isShortOfSpace: isShortOfSpace) {
            relieve(relief, limit: limit)
        }
    }
}
