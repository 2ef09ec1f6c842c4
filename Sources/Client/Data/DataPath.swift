// Constructs the components of the data layer. Each one refers only to those built before it.
//
// `FileEditor`, `Revalidator`, `FilePrefetcher` and `Reporter` use its internal parts. They are
// built afterwards, because some of them need `Namespace` or `FileLocks`, which need a `DataPath`.

import Base
package import ClientMetadata
import ClientPure
package import ClientSessions
import Platform

package final class DataPath: Sendable {
    /// The open files and their handles.
    package let table: OpenTable
    /// Keeps the sessions, sizes and layouts of open files current.
    package let files: FileMetadata
    /// Reads open files through the block cache.
    package let reader: ChunkReader
    /// Makes writes durable.
    package let flusher: Flusher
    /// Orders changes of names after the data of closed files.
    package let closedFiles: ClosedFiles
    /// The changes that were lost after their calls had succeeded.
    package let losses: LossLog
    /// Reads and writes the layers of chunks without an open file.
    package let layers: Layers

    let grants: Grants
    let names: NameHints
    let recovery: RecoveryLog?
    let invalidations: InvalidationQueue
    let cache: Monitor<BlockCache>
    let readAhead: ReadAheadMemory
    let fetcher: BlockFetcher
    let routes: SetRoutes
    let pool: ConnectionPool
    let budget: WriteBudget
    let gate: WriteGate
    let writer: ChunkWriter
    let copier: ChunkCopier
    let queues: WriteQueues
    let flushList = FlushList()

    package init(
        metadata: MetadataClient, connector: any ServerConnector, memory: ClientMemory,
        references: InodeReferences, invalidations: InvalidationQueue
    ) {
        (names, recovery) = (metadata.names, metadata.masters.recovery)
        grants = metadata.grants
        (cache, readAhead, self.invalidations) = (memory.cache, memory.readAhead, invalidations)
        let number = memory.addClient()
        table = OpenTable(metadata: metadata, references: references, client: number)
        let reachability = Reachability(connector: connector)
        routes = SetRoutes(masters: metadata.masters, reachability: reachability)
        pool = ConnectionPool(connector: connector, reachability: reachability)
        budget = WriteBudget(memory.writes, client: number)
        losses = LossLog(names: names, recovery: recovery, salvage: Salvage(bound: budget.bound))
        let source = BlockSource(metadata: metadata, routes: routes, pool: pool)
        layers = Layers(metadata: metadata, source: source, routes: routes, pool: pool)
        gate = WriteGate(metadata: metadata, layers: layers)
        files = FileMetadata(
            metadata: metadata, layers: layers, gate: gate, invalidations: invalidations,
            salvage: losses.salvage)
        let replicas = ReplicaReader(
            source: source, files: files, layers: layers)
        fetcher = BlockFetcher(
            metadata: metadata, files: files, source: source, routes: routes, pool: pool,
            cache: cache)
        reader = ChunkReader(
            files: files, replicas: replicas, fetcher: fetcher, memory: readAhead, cache: cache)
        let filler = BlockFiller(files: files, layers: layers, source: source, routes: routes)
        queues = WriteQueues(
            metadata: metadata, routes: routes, pool: pool, filler: filler, budget: budget)
        writer = ChunkWriter(
            files: files, filler: filler, queues: queues,
            cache: cache, budget: budget, flushList: flushList)
        flusher = Flusher(
            metadata: metadata, files: files, writer: writer, routes: routes, budget: budget,
            flushList: flushList, losses: losses, table: table)
        closedFiles = ClosedFiles(
            metadata: metadata, flusher: flusher, writer: writer, queues: queues, routes: routes,
            flushList: flushList, losses: losses, table: table)
        copier = ChunkCopier(
            metadata: metadata, files: files, replicas: replicas, flusher: flusher, routes: routes,
            pool: pool, cache: cache)
    }

    /// Starts write-back, and the retries of writes.
    package func start(in threads: BackgroundThreads) {
        threads.start("write-back") { [flusher] in flusher.run() }
        threads.start("write-retry") { [queues] in queues.runRetries() }
    }

    /// Ends those threads. Closes the connections once `stopUsers` has ended all other users.
    package func close(after stopUsers: () -> Void) {
        flushList.close()
        queues.close()
        stopUsers()
        pool.close()
        budget.close()
    }
}
