// Watches the disk space and the memory of this master (C20).

import Base
import FileTree
import LogStore
import MasterState
import Node
import Supervisor
import Wire

struct ResourceWatch: Sendable {
    /// The log's share of the disk. Two checkpoints need the rest.
    private static let logPercent: UInt64 = 90

    /// The event loop's latest measurements, such as free space, memory usage and connections.
    private(set) var surroundings = NodeSurroundings(space: DiskSpace(), connections: .init())
    /// The free space of the file system; `.max` until it is known.
    private(set) var freeBytes = UInt64.max
    private var diskLimit: UInt64 = 0
    private var isDiskFull = false
    private var memory = MemoryWatch()

    var shortage: SpaceFacts.Shortage? { isDiskFull ? .disk : memory.shortage }
    var warning: SpaceFacts.Shortage? { memory.warning }
    var needsMemory: Bool { memory.needsRelief }

    func lacksRoom(for change: Change) -> Bool {
        isDiskFull && !change.isEssential || memory.isFull && change.addsMetadata
    }

    mutating func shareOfLog(in disk: DiskInventory) -> DiskInventory {
        diskLimit = disk.limit
        return DiskInventory(
            files: disk.files, capacity: disk.capacity / 100 * Self.logPercent, seal: disk.seal)
    }

    mutating func update(_ facts: NodeSurroundings, _ log: inout SegmentLog) {
        (surroundings, freeBytes) = (facts, facts.space.free)
        log.learn(free: freeBytes, limit: diskLimit, percent: Self.logPercent)
    }

    /// Records whether the disk is full. Returns true if it has just become full.
    mutating func watchDisk(isShort: Bool, _ context: inout MasterContext) -> Bool {
        guard exchange(&isDiskFull, with: isShort) != isShort else { return false }
        context.report(
            isShort
                ? "this master's disk is full, so it refuses changes while it leads; "
                    + "free space on the disk" : "this master's disk has free space again",
            isAlarm: isShort)
        return isShort
    }

    mutating func watchMemory(checkpointBlocks blocks: Int, _ context: inout MasterContext) {
        let (bytes, percent) = (context.metadata.tree.metadataBytes, surroundings.memoryPercent)
        let share = max(
            blocks * 100 / CheckpointPlan.blockBound, context.metadata.tree.inodePercent)
        guard memory.observe(memoryPercent: percent, formatPercent: share, bytes: bytes) else {
            return
        }
        let text =
            switch memory.shortage {
            case nil: "this master has room for new files again"
            case .checkpoint: "the metadata has reached its maximum size; see martlet health"
            default:
                "this master uses \(percent) % of its memory, and refuses new files while it "
                    + "leads; remove files and snapshots and purge deleted files, or restart it "
                    + "with more memory"
            }
        context.report(text, isAlarm: memory.isFull)
    }
}

extension Change {
    /// Whether the change is accepted on a full disk, because sessions or operators depend on it.
    fileprivate var isEssential: Bool {
        switch self {
        case .openSession, .renewSession, .releaseOrphans, .closeSession, .unlock, .operate: true
        case .volume(.release), .volume(.refreshed), .volume(.removeSnapshot), .volume(.purge): true
        case .succeed, .volume(.unlockSnapshot): true
        default: false
        }
    }
}
