// The memory for file data, which several clients of one cell can share.

import ClientPure
import Platform
import Synchronization

/// One block cache, which also bounds extended read-ahead, and one limit on buffered writes.
package final class ClientMemory: Sendable {
    let cache: Monitor<BlockCache>
    let readAhead: ReadAheadMemory
    let writes: WriteBudget.Pool
    private let clients = Atomic<UInt64>(0)

    /// The sizes are those of `ClientOptions`.
    package init(cacheBytes: Int, writeBufferBytes: Int, writeBufferGrowth: Int = 1) {
        cache = Monitor(BlockCache(bound: cacheBytes))
        readAhead = ReadAheadMemory(cache: cache, cacheBytes: cacheBytes)
        writes = WriteBudget.Pool(bound: writeBufferBytes, growth: writeBufferGrowth)
    }

    /// Returns a number for a new client, starting at 0.
    func addClient() -> UInt64 { clients.add(1, ordering: .relaxed).oldValue }
}
