// Spreads the readers of a busy disk over all replicas; `ReplicaChoice` explains why this is safe.
//
// A choice takes two queries, which servers answer from their index: the primary names its last
// committed record, and the backup confirms that it has committed this record.

import Base
import Caching
import Platform
import Wire

/// Selects the replica for each fetch.
final class ReplicaSelector: Sendable {
    private let replicas: ReplicaReader
    private let routes: SetRoutes
    private let pool: ConnectionPool

    init(replicas: ReplicaReader, routes: SetRoutes, pool: ConnectionPool) {
        self.replicas = replicas
        self.routes = routes
        self.pool = pool
    }

    /// The replica to fetch from. A chosen backup comes with the record that it must have.
    func source(for view: SetView, of node: OpenInode) -> (DiskLocation, RecordNumber?)? {
        let now = BootClock.now()
        let set = view.configuration.set
        if let backup = node.state.withLock({ $0.reads.replicas.backup(of: set, at: now) }),
            let location = view.locations.first(where: { $0.disk == backup.disk }),
            routes.isHealthy(location)
        {
            return (location, backup.number)
        }
        if let primary = SetRoutes.primary(of: view), routes.isHealthy(primary) {
            return (primary, nil)
        }
        return routes.readers(of: view).first.map { ($0, nil) }
    }

    /// Chooses a replica for the set of a fetch, if the file's reads are slow. Waits for the result
    /// no longer than the fetch would wait for a busy primary.
    func choose(
        for fetch: Fetch, of node: OpenInode, _ view: SetView, _ parts: ChunkContextParts,
        _ permits: [Permit]
    ) {
        guard view.locations.count > 1, let primary = SetRoutes.primary(of: view) else { return }
        let (set, now) = (fetch.place.set, BootClock.now())
        let (isDue, session, size) = node.state.withLock {
            ($0.reads.replicas.isDue(set, at: now), $0.session, $0.size)
        }
        // The two queries cost more than the read of a small file, unless its disk is degraded.
        guard
            size > Limits.frameData
                || pool.readLatency(of: primary) > ReplicaReader.fetchTimeouts.silence
        else { return }
        guard isDue ?? (pool.readLatency(of: primary) >= ReplicaChoice.busyLatency) else { return }
        let healthy = view.locations.filter(routes.isHealthy)
        guard healthy.contains(primary) else { return }
        // Timeouts follow a disk's latency, so they never move a reader off a degraded disk.
        let latencies = healthy.map(pool.readLatency)
        let limit = max((latencies.min() ?? .zero) * 4, ReplicaReader.fetchTimeouts.silence)
        let usable = zip(healthy, latencies).filter { $0.1 <= limit }.map(\.0)
        let chosen = ReplicaChoice.index(session: session.id, set: set, count: usable.count)
        guard usable[chosen] != primary else { return }
        let attempt = node.state.withLock { state -> UInt64? in
            // The primary's record number would not cover a write in flight.
            guard state.buffer.isClean, state.reads.replicas.isDue(set, at: now) != false else {
                return nil
            }
            return state.reads.replicas.begin(set)
        }
        guard let attempt else { return }
        // The query covers only the last block, which keeps its reply short.
        let last = FileBlock(chunk: fetch.first.chunk, block: UInt16(Limits.blocksPerChunk - 1))
        let query = replicas.request(fetch.place, last, 0, view, parts, session, permits)
        let backup = usable[chosen]
        verify(backup, against: primary, query) { number in
            let result = number.map { (disk: backup.disk, number: $0) }
            let now = BootClock.now()
            node.state.update {
                $0.reads.replicas.finish(attempt, of: set, backup: result, at: now)
            }
        }
        node.state.wait(atMost: ReplicaChoice.busyLatency) {
            $0.reads.replicas.isUndecided(set) ? nil : ()
        }
    }

    /// Calls `completion` with the primary's last committed record if the backup has it too.
    private func verify(
        _ backup: DiskLocation, against primary: DiskLocation, _ query: ReadRequest,
        _ completion: @escaping @Sendable (RecordNumber?) -> Void
    ) {
        ask(primary, query, from: nil) { number in
            guard let number else { return completion(nil) }
            self.ask(backup, query, from: number) { completion($0 == nil ? nil : number) }
        }
    }

    /// Queries the last committed record of a replica. Without `number`, only a primary that holds
    /// its lease answers (C11).
    private func ask(
        _ location: DiskLocation, _ query: ReadRequest, from number: RecordNumber?,
        _ completion: @escaping @Sendable (RecordNumber?) -> Void
    ) {
        var query = query
        query.backupFrom = number
        pool.start(
            query.frame(), to: location, for: .reading, ReplicaReader.fetchTimeouts,
            isMeasured: false
        ) { result in
            guard let frame = try? result.get() else { return completion(nil) }
            guard ReadReply.isLast(frame) else { return }
            let reply = try? ReadReply(frame)
            completion(reply?.status == .done ? reply?.number : nil)
        }
    }
}
