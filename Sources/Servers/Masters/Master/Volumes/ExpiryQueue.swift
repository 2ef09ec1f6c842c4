// The leader's queue of volumes with deleted files or snapshots to expire. Background steps serve
// them in rotation (V31). A new leader finds them again by scanning.

package import Base
package import FileTree

package struct ExpiryQueue: Sendable {
    /// The volumes that one scan visits. The leader scans once a second.
    package static let scanLength = 512

    package var isShortOfMemory = false
    /// The volumes of the running step stay at the front until it ends.
    private var due: [VolumeID] = []
    private var running = 0
    private var lastScanned = VolumeID.none

    package init() {}

    package var isEmpty: Bool { due.isEmpty }
    /// The scope of the next step.
    package var scope: ExpiryScope {
        ExpiryScope(volumes: Array(due.prefix(ExpiryScope.limit)), isShortOfMemory: isShortOfMemory)
    }

    package mutating func scan(_ tree: FileTree, at time: Timestamp) {
        let (ids, queued) = (tree.volumeIDs(after: lastScanned, limit: Self.scanLength), Set(due))
        lastScanned = ids.count < Self.scanLength ? .none : ids[ids.count - 1]
        enqueue(ids.filter { !queued.contains($0) }, tree, at: time)
    }

    package mutating func beginStep() -> ExpiryScope {
        running = scope.volumes.count
        return scope
    }

    /// Moves the volumes of the step to the end of the queue, if they have more work.
    package mutating func endStep(_ tree: FileTree, at time: Timestamp) {
        let served = Array(due.prefix(exchange(&running, with: 0)))
        due.removeFirst(served.count)
        enqueue(served, tree, at: time)
    }

    private mutating func enqueue(_ ids: [VolumeID], _ tree: FileTree, at time: Timestamp) {
        for id in ids where tree.hasExpired(in: id, at: time, isShortOfMemory: isShortOfMemory) {
            due.append(id)
        }
    }
}
