// Constructs the components of the data layer. Each one refers only to those built before it.

import Base
import Caching
import Platform
import Wire

final class DataPath: Sendable {
    /// Distinguishes the clients that share a `ClientMemory`.
    let number: UInt64
    let names: NameHints
    let recovery: RecoveryLog?
    let flushList = FlushList()
    let invalidations = InvalidationQueue()
    let locks: HeldLocks
    let cache: Monitor<BlockCache>
    let routes: SetRoutes
    let pool: ConnectionPool
    let losses: LossLog
    let budget: WriteBudget
    let queues: WriteQueues
    let layers: Layers
    let gate: WriteGate
    let files: FileMetadata
    let replicas: ReplicaReader
    let fetcher: BlockFetcher
    let readAhead: ReadAheadMemory
    let reader: ChunkReader
    let writer: ChunkWriter
    let flusher: Flusher
    let copier: ChunkCopier

    init(
        metadata: MetadataClient, routes: SetRoutes, pool: ConnectionPool, names: NameHints,
        options: ClientOptions
    ) {
        (self.names, recovery) = (names, options.recovery)
        locks = HeldLocks(recovery: recovery)
        let memory =
            options.memory
            ?? ClientMemory(
                cacheBytes: options.cacheBytes, writeBufferBytes: options.writeBufferBytes)
        (number, cache, readAhead) = (memory.addClient(), memory.cache, memory.readAhead)
        self.routes = routes
        self.pool = pool
        losses = LossLog(names: names, recovery: recovery)
        budget = WriteBudget(memory.writes, client: number)
        layers = Layers(metadata: metadata, routes: routes, pool: pool)
        gate = WriteGate(metadata: metadata, routes: routes, layers: layers)
        files = FileMetadata(
            metadata: metadata, routes: routes, layers: layers, gate: gate, locks: locks,
            invalidations: invalidations)
        replicas = ReplicaReader(
            metadata: metadata, files: files, layers: layers, routes: routes, pool: pool)
        fetcher = BlockFetcher(
            metadata: metadata, files: files, replicas: replicas, routes: routes, pool: pool,
            cache: cache)
        reader = ChunkReader(
            files: files, replicas: replicas, fetcher: fetcher, memory: readAhead, cache: cache)
        let filler = BlockFiller(
            masters: metadata.masters, files: files, layers: layers, replicas: replicas,
            routes: routes)
        queues = WriteQueues(metadata: metadata, routes: routes, pool: pool, filler: filler)
        writer = ChunkWriter(
            files: files, filler: filler, queues: queues,
            cache: cache, budget: budget, flushList: flushList)
        flusher = Flusher(
            metadata: metadata, files: files, writer: writer, routes: routes, budget: budget,
            flushList: flushList, losses: losses)
        copier = ChunkCopier(
            metadata: metadata, files: files, replicas: replicas, flusher: flusher, routes: routes,
            pool: pool, cache: cache)
    }
}
