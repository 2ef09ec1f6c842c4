// Spreads the readers of a busy disk, and the blocks of a fast stream, over all replicas.
// `ReplicaChoice` explains why this is safe.

import Base
import ClientPure
import ClientSessions
import Platform
import Wire

/// Selects the replica for each fetch.
struct ReplicaSelector: Sendable {
    let source: BlockSource
    let routes: SetRoutes
    let pool: ConnectionPool

    /// The replica to fetch from. A chosen backup comes with the record that it must have.
    func replica(of view: SetView, for fetch: Fetch, of node: OpenInode)
        -> (DiskLocation, RecordNumber?)?
    {
        let now = BootClock.now()
        let set = view.configuration.set
        let backup = node.inspect { state in
            state.reads.replicas.backup(of: set, at: now)
                ?? state.reads.replicas.partner(of: set, for: fetch.first.blockInChunk, at: now)
        }
        if let backup,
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
    func choose(for fetch: Fetch, of node: OpenInode) {
        guard let view = routes.view(of: fetch.place.set), view.locations.count > 1,
            let primary = SetRoutes.primary(of: view)
        else { return }
        let (set, now) = (fetch.place.set, BootClock.now())
        let (isDue, session, size) = node.inspect {
            ($0.reads.replicas.isDue(set, at: now), $0.session, $0.size)
        }
        if size > Limits.frameData, Resources.hasSpareCores {
            spread(fetch, of: node, over: view, primary, at: now)
        }
        // The two queries cost more than the read of a small file, unless its disk is degraded.
        guard
            size > Limits.frameData
                || pool.readLatency(of: primary) > BlockSource.fetchTimeouts.silence
        else { return }
        guard isDue ?? (pool.readLatency(of: primary) >= ReplicaChoice.busyLatency) else { return }
        let healthy = view.locations.filter(routes.isHealthy)
        guard healthy.contains(primary) else { return }
        // Timeouts follow a disk's latency, so they never move a reader off a degraded disk.
        let latencies = healthy.map(pool.readLatency)
        let limit = max((latencies.min() ?? .zero) * 4, BlockSource.fetchTimeouts.silence)
        let usable = zip(healthy, latencies).filter { $0.1 <= limit }.map(\.0)
        let chosen = ReplicaChoice.index(session: session.id, set: set, count: usable.count)
        guard usable[chosen] != primary, let query = query(for: fetch, of: node, session) else {
            return
        }
        let attempt = node.note { state -> UInt64? in
            // The primary's record number would not cover a write in flight.
            guard state.buffer.isClean, state.reads.replicas.isDue(set, at: now) != false else {
                return nil
            }
            return state.reads.replicas.begin(set)
        }
        guard let attempt else { return }
        let backup = usable[chosen]
        source.confirm(backup, against: primary, query) { number in
            let result = number.map { (disk: backup.disk, number: $0) }
            let now = BootClock.now()
            node.change { $0.reads.replicas.finish(attempt, of: set, backup: result, at: now) }
        }
        node.wait(atMost: ReplicaChoice.busyLatency) { !$0.reads.replicas.isUndecided(set) }
    }

    /// Finds the backups that can share a fast stream with the primary. Does not wait for them.
    private func spread(
        _ fetch: Fetch, of node: OpenInode, over view: SetView, _ primary: DiskLocation,
        at now: Instant
    ) {
        let set = fetch.place.set
        let attempt = node.note { state -> UInt64? in
            state.buffer.isClean ? state.reads.replicas.beginSpread(set, at: now) : nil
        }
        guard let attempt, let query = query(for: fetch, of: node, node.session) else { return }
        // The stream would wait for a slower disk, such as a hard disk beside an SSD.
        let limit = max(pool.readLatency(of: primary) * 2, ReadAhead.stall)
        for backup in view.locations
        where backup != primary && routes.isHealthy(backup) && pool.readLatency(of: backup) <= limit
        {
            source.confirm(backup, against: primary, query) { number in
                guard let number else { return }
                node.note {
                    $0.reads.replicas.addPartner(backup.disk, number: number, attempt, of: set)
                }
            }
        }
    }

    /// Asks for a replica's record number. It covers only the last block, so its reply is short.
    private func query(for fetch: Fetch, of node: OpenInode, _ session: ClientSession)
        -> ReadRequest?
    {
        let last = FileBlock(chunk: fetch.first.chunk, block: UInt16(Limits.blocksPerChunk - 1))
        return source.request(for: node.read(of: last, count: 0, at: fetch.place), in: session)
    }
}
