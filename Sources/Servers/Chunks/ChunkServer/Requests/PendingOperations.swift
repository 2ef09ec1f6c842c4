// The operations that wait for a replica or for the disk (T4).

import Base
import DequeModule
import LogStore
import Replication
import Wire

/// The operation that continues when a replica or the disk has answered.
enum Waiter: Sendable {
    /// A client's write waits for its commit.
    case write(Asker, set: Int)
    /// The end of a session's writes was logged.
    case fence
    /// A trim was logged; reads and the leader may wait for it.
    case trim(CutOrder, set: Int)
    /// The ends of these files are measured once all earlier records are committed.
    case ends([CutOrder])
    /// A drop by the masters' order.
    case drop(order: UInt64)
    /// A read waits for the disk.
    case read(ReadUnderWay)
    /// A record for a peer waits for the disk.
    case load(RecordNumber, set: Int)
    /// A scrub reads blocks to compare the replicas.
    case digest(DigestWork)
    /// A scrub reads a correct block, to rewrite it here or to send it to the primary.
    case rewrite(Rewrite)
    case copy(CompareRequest, set: Int, primary: DiskID, epoch: Epoch)
    /// A rewritten or copied block waits for its commit.
    case rewritten
    /// The content of a block that is to be folded, and the commit of the record.
    case fold(FoldBasis, set: Int, epoch: Epoch)
    case folded
    /// The commit of the leader's write to the metadata archive, and a read of that archive.
    case archiveWrite(MasterID, request: UInt64)
    case archiveRead(Asker)
    /// The leader's probe waits for the manifest of a shard.
    case probe(ChunkProbe, MasterID)
}

/// Waiters by tag. The replica or the store returns the tag with its result.
struct PendingOperations: Sendable {
    private var waiters: [UInt64: Waiter] = [:]
    private var lastTag: UInt64 = 0
    /// The record loads that have not been passed to the store yet.
    private var loads = Deque<(tag: UInt64, number: RecordNumber, set: Int)>()
    private var isLoading = false
    private var foldTag: UInt64?

    var count: Int { waiters.count }
    var isFolding: Bool { foldTag != nil }

    mutating func add(_ waiter: Waiter) -> UInt64 {
        lastTag += 1
        switch waiter {
        case .fold, .folded: foldTag = lastTag
        default: break
        }
        waiters[lastTag] = waiter
        return lastTag
    }
    mutating func take(_ tag: UInt64) -> Waiter? {
        if tag == foldTag { foldTag = nil }
        return waiters.removeValue(forKey: tag)
    }

    /// Returns true if the caller must drain `nextLoad`, and false if an outer call is doing so.
    mutating func queueLoad(_ number: RecordNumber, of set: Int) -> Bool {
        loads.append((add(.load(number, set: set)), number, set))
        return !isLoading
    }
    mutating func nextLoad() -> (tag: UInt64, number: RecordNumber, set: Int)? {
        isLoading = !loads.isEmpty
        return loads.popFirst()
    }
}
