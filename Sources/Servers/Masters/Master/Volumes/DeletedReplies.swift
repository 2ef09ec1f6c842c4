// The leader's answers to queries about deleted files.

import Base
import FileTree
import Wire

extension DeletedQuery {
    func reply(from files: TreeAccess, at time: Timestamp) throws(FileError) -> VolumeReply {
        switch self {
        case .entries(let path, let first, let bytes):
            let page = files.entries(at: path, from: first, bytes: Int(bytes))
            return .deletedEntries(page.entries, next: page.next)
        case .delegations(let path): return .inodes(files.delegations(at: path), next: nil)
        case .probe(let directory, let names):
            return .probe(
                try files.probe(directory, names: names, orphansSince: time.orphanHorizon))
        }
    }
}

extension FileTree {
    /// The time that disks need to free the space of purged chunks.
    private static let freeingTime = Interval.seconds(20)
    /// The seconds that a writer waits for the leader to learn of a full disk, and for a purge.
    private static let waits: (report: UInt32, purge: UInt32) = (10, 120)

    /// How many seconds a client should retry a write that failed on a full disk (V16).
    func spaceWait(at time: Timestamp, isNearlyFull: () -> Bool) -> UInt32 {
        let hasPurged = deleted.lastReclaim > .zero && time - deleted.lastReclaim < Self.freeingTime
        if hasPurged || deleted.holdsSpace && isNearlyFull() { return Self.waits.purge }
        if deleted.hasOrphans(since: time.orphanHorizon, self) {
            return UInt32(Limits.orphanTime.wholeSeconds) + Self.waits.report
        }
        return deleted.holdsSpace ? Self.waits.report : 0
    }
}
