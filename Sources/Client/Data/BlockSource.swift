// The only sender of block reads. It knows replica sets and permits, but no files.
//
//   call      replicas                                   callers
//   read      each in turn, until one returns the data   ReplicaReader, LayerRequests
//   start     one, without waiting                       BlockFetcher
//   compare   all                                        ReplicaReader
//   confirm   the primary and then one backup            ReplicaSelector
//   request   none; a chunk server makes the read        BlockFiller, ChunkCopier
//
// It passes the reads of coded layers to `StripeReader`, so its callers need not know of stripes.
//
// Invariant: a request names a record number that covers every write before `BlockRead.heardAt`, or
// none. Without a number, only a primary that holds its lease answers (C11, C13).

import Base
import ClientMetadata
import ClientPure
import ClientSessions
import Platform
import Transport
import Wire

/// Consecutive blocks of one chunk or layer.
struct BlockRead {
    let set: SetID
    let chunk: ChunkID
    let truncation: UInt32
    let cuts: [Cut]
    let block: UInt16
    /// 0 requests the stored size of each block from `block` on.
    let count: Int
    /// The replica must have all writes that had completed by this time.
    let heardAt: Instant
    let stripe: Stripe?
}

extension BlockRead {
    /// A read of the present content of a layer. `cuts` apply only if the layer is not frozen.
    init(_ layer: ChunkLayer, cuts: [Cut] = [], block: UInt16, count: Int) {
        self.init(
            set: layer.set, chunk: layer.chunk, truncation: layer.bounds.truncation,
            cuts: layer.bounds.isFrozen ? [] : cuts, block: block, count: count,
            heardAt: BootClock.now(), stripe: layer.stripe)
    }

    /// The replica sets that can serve the read.
    var sets: [SetID] { stripe?.columns ?? [set] }

    var codedLayer: ChunkLayer? {
        let bounds = LayerBounds(truncation: 0, length: UInt32(Limits.chunk), isFrozen: true)
        var layer = ChunkLayer(chunk: chunk, set: set, bounds: bounds)
        layer.stripe = stripe
        return stripe == nil ? nil : layer
    }
}

enum BlockAnswer<Content> {
    case content(Content)
    /// Every replica that was asked has a wrong checksum, or the chunk is doubtful or lost.
    case damaged
    /// The file has changed, or the session has ended. No other replica can help.
    case outdated, fenced
    /// A server did not reply, or cannot serve the set now.
    case unavailable
}
extension BlockAnswer: Sendable where Content: Sendable {}

final class BlockSource: Sendable {
    /// The shortest time that a live server gets for a read. It covers a hard disk's first reply,
    /// for which there is no measurement yet.
    private static let replyTimeout = Interval.milliseconds(1_500)
    /// A fetch leaves a silent server sooner than the `read` that follows its failure.
    static let fetchTimeouts = RequestTimeouts(
        silence: .milliseconds(500), reply: replyTimeout, includesConnect: true)
    static let timeouts = RequestTimeouts(silence: .seconds(1), reply: replyTimeout)
    /// The time that the leader gets to name the replicas of a set.
    static let routeTimeout = Interval.seconds(1)

    private let metadata: MetadataClient
    let routes: SetRoutes
    private let pool: ConnectionPool
    private let sender: ReadSender
    let stripes: StripeReader
    let clearances: Clearances

    init(metadata: MetadataClient, routes: SetRoutes, pool: ConnectionPool) {
        (self.metadata, self.routes, self.pool) = (metadata, routes, pool)
        sender = ReadSender(routes: routes, pool: pool)
        stripes = StripeReader(metadata: metadata, sender: sender)
        clearances = Clearances(metadata: metadata, routes: routes)
    }

    // MARK: Requests

    /// Returns nil unless the location of the set, the permit and any clearance are cached.
    func request(for read: BlockRead, in session: ClientSession) -> ReadRequest? {
        metadata.masters.cachedPermits(.read, on: CollectionOfOne(read.chunk), session)
            .flatMap { request(for: read, $0, session) }
    }

    private func request(for read: BlockRead, _ permits: [Permit], _ session: ClientSession)
        -> ReadRequest?
    {
        guard let view = routes.view(of: read.set), clearances.allows(read.chunk, in: view) else {
            return nil
        }
        return ReadRequest(
            context: ChunkContext(
                set: read.set, epoch: view.configuration.epoch, session: session.id,
                truncation: read.truncation, cuts: read.cuts, permits: permits),
            chunk: read.chunk, block: read.block, count: UInt16(read.count),
            backupFrom: routes.numbers { $0.number(of: read.set, heard: read.heardAt) })
    }

    /// What this client knows of the way to a read's set. A change justifies another attempt.
    func route(of read: BlockRead) -> (view: SetView?, mayUseBackups: Bool) {
        (routes.view(of: read.set), mayUseBackups(for: read))
    }

    /// Whether this client knows the record number with which a backup serves the read.
    private func mayUseBackups(for read: BlockRead) -> Bool {
        routes.numbers { $0.number(of: read.set, heard: read.heardAt) } != nil
    }

    // MARK: Reads that wait

    /// Sends the reads concurrently. Each tries every replica of its set once, or only its own of
    /// `replicas`. `decode` receives the index of a read, and returns nil if its data is damaged.
    /// Errors: accessDenied, interrupted, timedOut.
    func read<Content>(
        _ reads: [BlockRead], from replicas: [DiskLocation]? = nil, in session: ClientSession,
        _ deadline: Deadline, decode: (Int, [ReadReply]) -> Content?
    ) throws(FileError) -> [BlockAnswer<Content>] {
        let coded = reads.indices.filter { reads[$0].stripe != nil }
        if coded.isEmpty { return try ask(reads, from: replicas, in: session, deadline, decode) }
        let plain = reads.indices.filter { reads[$0].stripe == nil }
        let chosen = replicas.map { all in plain.map { all[$0] } }
        let found =
            try stripes.read(coded.map { reads[$0] }, in: session, deadline) {
                decode(coded[$0], $1)
            }
            + ask(plain.map { reads[$0] }, from: chosen, in: session, deadline) {
                decode(plain[$0], $1)
            }
        return zip(coded + plain, found).sorted { $0.0 < $1.0 }.map(\.1)
    }

    private func ask<Content>(
        _ reads: [BlockRead], from replicas: [DiskLocation]?, in session: ClientSession,
        _ deadline: Deadline, _ decode: (Int, [ReadReply]) -> Content?
    ) throws(FileError) -> [BlockAnswer<Content>] {
        if replicas == nil { prepareBackups(for: reads, deadline) }
        let views = reads.map { routes.view(of: $0.set) }
        var untried = views.enumerated().map { index, view in
            (replicas.map { [$0[index]] } ?? view.map(routes.readers) ?? [])[...]
        }
        var answers: [BlockAnswer<Content>] = views.map { $0 == nil ? .unavailable : .damaged }
        for (index, read) in reads.enumerated() where views[index]?.isDoubted == true {
            let verdict = try clearances.verdict(
                on: LayoutChunk(chunk: read.chunk, set: read.set), deadline)
            guard verdict != .intact else { continue }
            (answers[index], untried[index]) = (verdict == .pending ? .unavailable : .damaged, [])
        }
        while true {
            var calls: [(index: Int, call: ReplicaCall)] = []
            for (index, read) in reads.enumerated() {
                guard let location = untried[index].popFirst() else { continue }
                guard !session.isDead,
                    let permits = try metadata.permits(.read, on: [read.chunk], session, deadline)
                else {
                    (answers[index], untried[index]) = (session.isDead ? .fenced : .outdated, [])
                    continue
                }
                guard let frame = request(for: read, permits, session)?.frame() else {
                    (answers[index], untried[index]) = (.unavailable, [])
                    continue
                }
                calls.append((index, ReplicaCall(frame, to: location, isMeasured: read.count > 0)))
            }
            if calls.isEmpty { return answers }
            let replies = try pool.call(calls.map(\.call), for: .reading, Self.timeouts, deadline)
            for ((index, call), frames) in zip(calls, replies) {
                let answer = classify(frames, from: call.location.disk, reads[index], session) {
                    decode(index, $0)
                }
                switch answer {
                case .damaged: break
                case .unavailable: answers[index] = answer
                case .content, .outdated, .fenced: (answers[index], untried[index]) = (answer, [])
                }
            }
        }
    }

    /// Gets the record numbers for the sets in which a backup is asked first. Otherwise that backup
    /// would refuse, and the read would wait for the failed primary a second time.
    private func prepareBackups(for reads: [BlockRead], _ deadline: Deadline) {
        let sets = reads.filter { read in
            guard !mayUseBackups(for: read), let view = routes.view(of: read.set) else {
                return false
            }
            return routes.readers(of: view).first?.disk != view.configuration.primary
        }.map(\.set)
        guard !sets.isEmpty else { return }
        routes.refresh(Set(sets).sorted(), within: MasterSession.briefTimeout, deadline)
    }

    /// Also marks a silent or damaged disk as suspect.
    private func classify<Content>(
        _ frames: [Frame], from disk: DiskID, _ read: BlockRead, _ session: ClientSession,
        decode: ([ReadReply]) -> Content?
    ) -> BlockAnswer<Content> {
        let replies = ReadSender.decode(frames)
        let status = replies.last?.status
        session.apply(status, to: [read.chunk])
        let answer: BlockAnswer<Content> =
            switch status {
            case .done: decode(replies).map { .content($0) } ?? .damaged
            case .damaged: .damaged
            case .outdated: .outdated
            case .fenced: .fenced
            default: .unavailable
            }
        let isSuspect = if case .damaged = answer { true } else { status == nil }
        routes.suspect(disk, isSuspect)
        return answer
    }

    /// Asks the primary whether an operator has given up a block that no replica can read.
    func isGivenUp(_ read: BlockRead, in session: ClientSession, _ deadline: Deadline)
        throws(FileError) -> Bool
    {
        guard read.stripe == nil else { return try stripes.isGivenUp(read, in: session, deadline) }
        guard let primary = routes.view(of: read.set).flatMap(SetRoutes.primary),
            var request = request(for: read, in: session)
        else { return false }
        request.backupFrom = nil
        let call = ReplicaCall(request.frame(), to: primary)
        let frames = try pool.call([call], for: .reading, Self.timeouts, deadline)[0]
        let reply = ReadSender.decode(frames).last
        return reply?.status == .damaged && reply?.pieces.first?.extent.codec == .lost
    }

    /// Follows a read that was unavailable. Logs the wait, and asks where its sets are now.
    func relocate(_ read: BlockRead, waitingSince since: Instant, _ deadline: Deadline) {
        let isCoded = read.stripe != nil
        let disks = read.sets.compactMap(routes.view).flatMap(\.locations)
            .filter { !isCoded || !routes.isHealthy($0) }
        if !disks.isEmpty {
            metadata.masters.waits.note(
                "a read from \(isCoded ? "group" : "set") \(read.set)", since: since,
                for: disks.map(\.address.logText).joined(separator: ", "),
                isCoded ? "too few shards are available" : "no replica can answer")
        }
        routes.refresh(read.sets, within: Self.routeTimeout, deadline)
    }

    // MARK: Reads that do not wait

    /// Sends a read to one disk; see `ReadSender.start`. `choose` selects a replica, and the record
    /// that a backup must have. Returns false if the location or the permit is not cached.
    func start(
        _ read: BlockRead, pages: Range<Int>?, in session: ClientSession,
        isUrgent: Bool, choose: (SetView) -> (DiskLocation, RecordNumber?)?,
        willSend: (DiskID) -> Void, completion: @escaping ReadSender.Completion
    ) -> Bool {
        if let stripe = read.stripe {
            let location = stripes.disk(of: read.block, in: stripe)
            if let location { willSend(location.disk) }
            stripes.start(
                read, stripe, at: location, pages: pages, in: session, completion: completion)
            return true
        }
        guard var request = request(for: read, in: session), let view = routes.view(of: read.set),
            let (location, number) = choose(view)
        else { return false }
        willSend(location.disk)
        if let number { request.backupFrom = number }
        sender.start(
            request, pages: pages, at: location, isUrgent: isUrgent, completion: completion)
        return true
    }

    /// Calls `completion` with the primary's last committed record if the backup has it too. Both
    /// servers answer `query`, which requests no block, from their index.
    func confirm(
        _ backup: DiskLocation, against primary: DiskLocation, _ query: ReadRequest,
        completion: @escaping @Sendable (RecordNumber?) -> Void
    ) {
        lastRecord(of: primary, query, from: nil) { number in
            guard let number else { return completion(nil) }
            self.lastRecord(of: backup, query, from: number) {
                completion($0 == nil ? nil : number)
            }
        }
    }

    private func lastRecord(
        of replica: DiskLocation, _ query: ReadRequest, from number: RecordNumber?,
        _ completion: @escaping @Sendable (RecordNumber?) -> Void
    ) {
        var query = query
        query.backupFrom = number
        sender.start(query, at: replica) { result in
            let reply = try? result.get().last
            completion(reply?.status == .done ? reply?.number : nil)
        }
    }
}
