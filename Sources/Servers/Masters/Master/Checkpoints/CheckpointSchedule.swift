// Decides when the next checkpoint is due (M16).
//
// A checkpoint writes all metadata, so it waits until the log has grown by a comparable size. The
// log stays in memory and on disk until two checkpoints cover it. A master that is short of either
// therefore needs its checkpoints earlier.

import Base
import LogStore
import Node

package struct CheckpointSchedule: Sendable {
    /// The sizes on one master, in bytes.
    package struct Usage: Sendable {
        /// The newest checkpoint, and the disk space of the log after it.
        package var checkpoint: UInt64
        package var log: UInt64
        /// The disk space by which the log can still grow.
        package var room = UInt64.max
        package var memoryPercent: UInt8 = 0

        package init(checkpoint: UInt64, log: UInt64) {
            (self.checkpoint, self.log) = (checkpoint, log)
        }
    }
    /// The most memory of the entries between two checkpoints. This also bounds the replay time.
    package static let memoryBound: UInt64 = 6 << 30
    /// The approximate memory of an entry besides its commands.
    private static let entryOverhead: UInt64 = 192
    /// Memory is short from this usage on. `MemoryWatch` warns only at a higher one.
    private static let shortPercent: UInt8 = 50

    /// The log that was applied since the last `checkpoint` command, and the least that is needed.
    private var applied: (entries: UInt64, bytes: UInt64) = (0, 0)
    private let least: (entries: UInt64, bytes: UInt64)
    /// Whether another master is short of space or memory.
    private var isRequested = false

    package init(entries: UInt64, bytes: UInt64) { least = (entries, bytes) }

    package mutating func countEntry(bytes: Int) {
        applied = (applied.entries + 1, applied.bytes + UInt64(bytes))
    }
    package mutating func restart() { (applied, isRequested) = ((0, 0), false) }
    mutating func request() { isRequested = true }

    /// No checkpoint is due while this is false.
    var hasMinimum: Bool { applied.entries >= least.entries || applied.bytes >= least.bytes }
    private var memory: UInt64 { applied.bytes + applied.entries * Self.entryOverhead }

    package func isDue(_ usage: Usage) -> Bool {
        hasMinimum
            && (usage.log >= usage.checkpoint / 4 * 3 || memory >= Self.memoryBound || isRequested
                || isUrgent(usage))
    }

    /// Whether this master cannot afford a longer log.
    func isUrgent(_ usage: Usage) -> Bool {
        let isLarge = memory >= Limits.checkpointMost
        return usage.room <= usage.log && (isLarge || applied.entries >= least.entries)
            || usage.memoryPercent >= Self.shortPercent && isLarge
    }
}

extension CheckpointSchedule.Usage {
    /// `manifests` are the durable checkpoints, newest first.
    init(_ manifests: [CheckpointManifest], _ segments: SegmentLog, _ resources: ResourceWatch) {
        let size = manifests.first?.plan.blocks.reduce(0) { $0 + UInt64($1.length) } ?? 0
        let segmentSize = UInt64(segments.superblock?.segmentSize ?? 0)
        let start = manifests.first?.start.position ?? .start
        let later = UInt64(segments.segments.count { $0.generation > start.generation })
        let end = later * segmentSize + UInt64(segments.position.offset)
        self.init(checkpoint: size, log: end - min(end, UInt64(start.offset)))
        // The checkpoints share the disk with the log. They grow, and the second may not exist yet.
        let reserve = size / 2 + (manifests.count < 2 ? size : 0)
        let used = min(segments.madeBytes, UInt64(segments.segments.count) * segmentSize)
        let free = resources.freeBytes - min(resources.freeBytes, reserve)
        room = min(segments.room, min(free, segments.room) + segments.madeBytes - used)
        memoryPercent = resources.surroundings.memoryPercent
    }
}
