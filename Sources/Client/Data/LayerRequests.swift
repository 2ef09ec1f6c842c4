// Sends batches of requests for layers to chunk servers, concurrently and with retries.
//
// Invariant: a call gives up after a few rounds without success, because a merged layer's replica
// set may no longer exist.

import Base
import ClientMetadata
import ClientPure
import ClientSessions
import Platform
import Wire

struct LayerRequests: Sendable {
    private static let concurrentReads = 64
    private static let concurrentFills = 8
    private static let rounds = 2 * Limits.members
    /// A round of reads tries every replica, so they need fewer.
    private static let readRounds = 3

    let metadata: MetadataClient
    let source: BlockSource
    let routes: SetRoutes
    let pool: ConnectionPool

    /// Returns a value for each read, or nil for one whose replicas are all damaged. `decode`
    /// returns nil for a damaged reply. The whole result is nil as described in `Layers`.
    func read<Value>(
        _ reads: [BlockRead], _ deadline: Deadline, decode: (Int, [ReadReply]) -> Value?
    )
        throws(FileError) -> [Value?]?
    {
        var values = [Value?](repeating: nil, count: reads.count)
        for start in stride(from: 0, to: reads.count, by: Self.concurrentReads) {
            let (session, since) = (try metadata.masters.session(deadline), BootClock.now())
            var pending = Array(reads.indices[start...].prefix(Self.concurrentReads))
            var retry = RetryPolicy(deadline: nil)
            for round in 0..<Self.readRounds where !pending.isEmpty {
                let sent = exchange(&pending, with: [])
                let sets = sent.flatMap { reads[$0].sets }
                try prepare(round, sets, since: since, &retry, deadline)
                guard sets.allSatisfy({ routes.view(of: $0)?.locations.isEmpty == false }) else {
                    return nil
                }
                let answers = try source.read(sent.map { reads[$0] }, in: session, deadline) {
                    decode(sent[$0], $1)
                }
                for (index, answer) in zip(sent, answers) {
                    switch answer {
                    case .content(let value): values[index] = value
                    case .damaged: break
                    case .outdated, .fenced: return nil
                    case .unavailable: pending.append(index)
                    }
                }
            }
            guard pending.isEmpty else { return nil }
        }
        return values
    }

    /// Sends each list of extents as one request. The result is as for `Layers.fill`.
    func fill(
        _ frames: [[Extent]], into layer: ChunkLayer, cuts: [Cut], needsChunk: Bool,
        aliveBefore: RecordNumber,
        _ session: ClientSession, _ deadline: Deadline
    ) throws(FileError) -> RecordNumber? {
        var (pending, number, round) = (frames, RecordNumber.none, 0)
        var retry = RetryPolicy(deadline: nil)
        let since = BootClock.now()
        while !pending.isEmpty {
            try prepare(round, [layer.set], since: since, &retry, deadline)
            if !layer.chunk.isShard { try source.clearances.require(layer.place, deadline) }
            guard round < Self.rounds, let view = routes.view(of: layer.set),
                let primary = SetRoutes.primary(of: view),
                let context = try context(layer, cuts, view, session, deadline)
            else { return nil }
            let sent = Array(pending.prefix(Self.concurrentFills))
            pending.removeFirst(sent.count)
            let calls = sent.map { extents in
                let write = WriteRequest(
                    context: context, sequence: RequestNumber(rawValue: aliveBefore.rawValue),
                    firstUnacked: RequestNumber(rawValue: 0), extents: extents)
                let frame = FillRequest(write, needsChunk: needsChunk).frame()
                return ReplicaCall(frame, to: primary, isMeasured: round == 0)
            }
            let waiting = pending.count
            for (extents, reply) in zip(sent, try pool.write(calls, until: deadline)) {
                session.apply(reply?.status, to: [layer.chunk])
                if reply?.status == .outdated || reply?.status == .fenced { return nil }
                if reply?.status == .noSpace { throw .noSpace }
                if reply?.status == .invalid { throw .io }
                guard let reply, reply.status == .done else {
                    pending.append(extents)
                    continue
                }
                number = max(number, reply.number)
                routes.numbers { $0.wrote(layer.set, reply.number) }
            }
            round = pending.count == waiting ? 0 : round + 1
        }
        return number
    }

    /// Updates the routes that a round needs. Rounds after the second begin with a pause.
    private func prepare(
        _ round: Int, _ sets: [SetID], since: Instant, _ retry: inout RetryPolicy,
        _ deadline: Deadline
    ) throws(FileError) {
        let unknown = sets.filter { routes.view(of: $0) == nil }
        if !unknown.isEmpty { return try routes.refresh(Set(unknown).sorted(), deadline) }
        guard round > 0, let first = sets.first else { return }
        if round > 1 {
            metadata.masters.waits.note(
                "a request for a layer", since: since, for: "set \(first)", "no replica can answer")
            try deadline.pause((retry.next(now: BootClock.now()) ?? Limits.retryLast).jittered)
        }
        routes.refresh(Set(sets).sorted(), within: BlockSource.routeTimeout, deadline)
    }

    /// Returns nil if the session has ended, or if a restricted client gets no permit.
    private func context(
        _ layer: ChunkLayer, _ cuts: [Cut], _ view: SetView,
        _ session: ClientSession, _ deadline: Deadline
    ) throws(FileError) -> ChunkContext? {
        guard !session.isDead,
            let permits = try metadata.permits(.write, on: [layer.chunk], session, deadline)
        else { return nil }
        return ChunkContext(
            set: layer.set, epoch: view.configuration.epoch, session: session.id,
            truncation: layer.bounds.truncation, cuts: layer.bounds.isFrozen ? [] : cuts,
            permits: permits)
    }
}
