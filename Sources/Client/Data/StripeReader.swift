// Reads coded layers for `BlockSource`, whose callers get the same replies as from a replica.
//
//   read       requests
//   healthy    one to the block's data shard, without the manifest
//   degraded   the manifest, once, and then the matching range of k other shards
//
// Invariants:
//  1. A reply from a shard that lacks a block is never passed on. Only the manifest declares a
//     hole (E5).
//  2. A stripe counts as damaged only after the masters have confirmed that it is still in use.

package import Base
package import Blocks
import ClientMetadata
import ClientPure
package import ClientSessions
import Platform
import Transport
import Wire

package final class StripeReader: Sendable {
    private struct Known {
        var manifest: StripeManifest?
        /// When the masters last named the stripe's disks.
        var since: Instant
    }
    /// Degraded reads ask the masters again after this time, so that they end with their cause.
    private static let patience = Interval.seconds(5)

    private let metadata: MetadataClient
    private let sender: ReadSender
    private var routes: SetRoutes { sender.routes }
    private let known = Locked(RecentTable<StripeID, Known>(generation: 128))

    init(metadata: MetadataClient, sender: ReadSender) {
        (self.metadata, self.sender) = (metadata, sender)
    }

    // MARK: Reads that do not wait

    /// The disk to which a healthy read of a block goes; nil if the read is degraded.
    func disk(of block: UInt16, in stripe: Stripe) -> DiskLocation? {
        location(of: stripe.place(of: Int(block)).position, stripe).flatMap {
            routes.isHealthy($0) ? $0 : nil
        }
    }

    /// The reply ends with the block's shard at the latest. It is empty if `read` must take over.
    func start(
        _ read: BlockRead, _ stripe: Stripe, at disk: DiskLocation?, pages: Range<Int>? = nil,
        in session: ClientSession, completion: @escaping ReadSender.Completion
    ) {
        let target = Self.rows(of: read, stripe)
        guard let disk else {
            let state = state(of: stripe)
            guard BootClock.now() - state.since < Self.patience else {
                return completion(.success([]))
            }
            return run(recovery(target, of: read.chunk, stripe), stripe, session) { step, _ in
                guard case .done(let extents) = step else { return completion(.success([])) }
                completion(.success([Self.reply(extents, target, to: read)]))
            }
        }
        guard let request = request(target, stripe, session) else {
            return completion(.success([]))
        }
        sender.start(request, pages: pages, at: disk) { result in
            completion(result.map { Self.translate($0, target, to: read) })
        }
    }

    private static func rows(of read: BlockRead, _ stripe: Stripe) -> ShardRead {
        let (position, row) = stripe.place(of: Int(read.block))
        return ShardRead(position: position, rows: row..<min(row + read.count, stripe.rows))
    }

    /// Gives a shard's blocks their numbers in the layer. The reply ends before a missing block.
    private static func translate(_ replies: [ReadReply], _ target: ShardRead, to read: BlockRead)
        -> [ReadReply]
    {
        guard replies.count == 1, var reply = replies.first, reply.status == .done else {
            return []
        }
        let present = zip(reply.pieces, target.rows).prefix { $0.extent.block == $1 }.count
        guard present > 0 else { return [] }
        reply.pieces.removeLast(reply.pieces.count - present)
        reply.blocks = min(reply.blocks, UInt16(present))
        for index in 0..<present { reply.pieces[index].extent.block = read.block + UInt16(index) }
        return [reply]
    }

    /// The reply for recovered rows. Like a replica's, it ends before a block that is given up.
    private static func reply(_ extents: [Extent], _ target: ShardRead, to read: BlockRead)
        -> ReadReply
    {
        let end = extents.first { $0.codec == .lost }.map { Int($0.block) }
        let rows = target.rows.lowerBound..<(end ?? target.rows.upperBound)
        let pieces = extents.filter { rows.contains(Int($0.block)) }.map { stored in
            var extent = stored
            extent.block = read.block + stored.block - UInt16(rows.lowerBound)
            return Piece(extent: extent, visible: extent.length)
        }
        return ReadReply(
            status: rows.isEmpty ? .damaged : .done, epoch: .none, number: .none,
            blocks: UInt16(rows.count), isLast: true, pieces: pieces)
    }

    // MARK: Reads that wait

    /// Like `BlockSource.read`, for reads of one block or of the block map.
    func read<Content>(
        _ reads: [BlockRead], in session: ClientSession, _ deadline: Deadline,
        decode: (Int, [ReadReply]) -> Content?
    ) throws(FileError) -> [BlockAnswer<Content>] {
        let first = Monitor([[ReadReply]?](repeating: nil, count: reads.count))
        for (index, read) in reads.enumerated() {
            guard let stripe = read.stripe, read.count > 0 else {
                first.update { $0[index] = [] }
                continue
            }
            start(read, stripe, at: disk(of: read.block, in: stripe), in: session) { result in
                first.update { $0[index] = (try? result.get()) ?? [] }
            }
        }
        let replies = try first.wait(deadline) { $0.contains(nil) ? nil : $0.compactMap(\.self) }
        var answers: [BlockAnswer<Content>] = []
        for (index, read) in reads.enumerated() {
            if replies[index].last?.status == .done, let content = decode(index, replies[index]) {
                answers.append(.content(content))
            } else if case .unavailable? = answers.last {
                // The caller repeats all these reads, and each would wait for the same disks.
                answers.append(.unavailable)
            } else {
                answers.append(try recover(read, in: session, deadline) { decode(index, [$0]) })
            }
        }
        return answers
    }

    private func recover<Content>(
        _ read: BlockRead, in session: ClientSession, _ deadline: Deadline,
        decode: (ReadReply) -> Content?
    ) throws(FileError) -> BlockAnswer<Content> {
        guard let layer = read.codedLayer, let stripe = layer.stripe else { return .outdated }
        let target = Self.rows(of: read, stripe)
        switch try recover(target, of: layer, in: session, deadline) {
        case nil: return session.isDead ? .fenced : .outdated
        case .failure(let fault): return fault == .unavailable ? .unavailable : .damaged
        case .success(let (manifest, extents, _)):
            var reply = Self.reply(extents, target, to: read)
            if read.count == 0 { (reply.status, reply.stored) = (.done, manifest.blockMap) }
            return (reply.status == .done ? decode(reply) : nil).map { .content($0) } ?? .damaged
        }
    }

    /// `sources` has the blocks that were read, which the recovery of another shard can use.
    package typealias Rows = (manifest: StripeManifest, blocks: [Extent], sources: ShardBlocks)
    package typealias Recovered = Result<Rows, ShardFault>

    /// Reads or decodes rows of any shard. With `isDirect`, only that shard is read. Returns nil if
    /// the layer has left the group, or if the session needs new permits.
    package func recover(
        _ target: ShardRead, of layer: ChunkLayer, isDirect: Bool = false,
        known: ShardBlocks? = nil, in session: ClientSession, _ deadline: Deadline
    ) throws(FileError) -> Recovered? {
        guard let stripe = layer.stripe, !session.isDead,
            metadata.masters.cachedPermits(.read, on: layer.parts.map(\.chunk), session) != nil,
            try refresh(layer, stripe, deadline)
        else { return nil }
        let result = Monitor<(ShardRecovery.Step, ShardRecovery)?>(nil)
        let plan = recovery(target, of: layer.chunk, stripe, isDirect: isDirect, known: known)
        run(plan, stripe, session) { step, last in result.update { $0 = (step, last) } }
        let (step, last) = try result.wait(deadline) { $0 }
        switch (step, last.manifest) {
        case (.done(let extents), let manifest?): return .success((manifest, extents, last.blocks))
        case (.failed(let fault), _) where fault > .unavailable:
            return try isInUse(layer, deadline) ? .failure(fault) : nil
        default: return session.isDead ? nil : .failure(.unavailable)
        }
    }

    /// Whether an operator has given up a block, or more shards than the code can lose.
    func isGivenUp(_ read: BlockRead, in session: ClientSession, _ deadline: Deadline)
        throws(FileError) -> Bool
    {
        guard let layer = read.codedLayer, let stripe = layer.stripe else { return false }
        return switch try recover(Self.rows(of: read, stripe), of: layer, in: session, deadline) {
        case .success(let found)?: found.blocks.first?.codec == .lost
        case .failure(let fault)?: fault == .givenUp
        case nil: false
        }
    }

    /// Reads a block and its parity from their own shards. Returns the disk and the fault of each,
    /// or nil as `recover` does.
    func check(
        _ read: BlockRead, without silent: SilentDisks, in session: ClientSession,
        _ deadline: Deadline
    ) throws(FileError) -> [(DiskID, ShardFault?)]? {
        guard let layer = read.codedLayer, let stripe = layer.stripe else { return nil }
        let own = Self.rows(of: read, stripe)
        var targets = [own]
        let none = ShardRead(position: own.position, rows: 0..<0)
        if case .success(let found)? = try recover(none, of: layer, in: session, deadline) {
            let bytes = found.manifest.bytes(of: own.rows, in: own.position)
            for position in stripe.code.data..<stripe.code.width {
                let rows = found.manifest.rows(covering: bytes, in: position)
                guard let first = rows.first, let last = rows.last else { continue }
                targets.append(ShardRead(position: position, rows: first..<last + 1))
            }
        }
        var results: [(DiskID, ShardFault?)] = []
        for target in targets {
            if let place = location(of: target.position, stripe), silent.isSkipped(place, routes) {
                results.append((place.disk, .unavailable))
                continue
            }
            guard let found = try recover(target, of: layer, isDirect: true, in: session, deadline),
                let disk = location(of: target.position, stripe)?.disk
            else { return nil }
            switch found {
            case .failure(let fault): results.append((disk, fault))
            case .success(let rows):
                results.append((disk, rows.blocks.first?.codec == .lost ? .givenUp : nil))
            }
        }
        return results
    }

    /// Whether the masters still need the layer in this form.
    package func isInUse(_ layer: ChunkLayer, _ deadline: Deadline) throws(FileError) -> Bool {
        try metadata.ask(.volume(.stripe(layer)), deadline) == .isInUse(true)
    }

    /// Updates the disks of a stripe if that is due. Returns false if the stripe has moved. A read
    /// needs no leader, so it continues without an answer.
    private func refresh(_ layer: ChunkLayer, _ stripe: Stripe, _ deadline: Deadline)
        throws(FileError) -> Bool
    {
        let isLocated = stripe.columns.allSatisfy { routes.view(of: $0) != nil }
        if isLocated, BootClock.now() - state(of: stripe).since < Self.patience { return true }
        routes.refresh(stripe.columns, within: MasterSession.briefTimeout, deadline)
        var isCurrent = true
        do throws(FileError) {
            isCurrent = try isInUse(layer, deadline.within(MasterSession.briefTimeout))
        } catch {
            guard error == .timedOut else { throw error }
        }
        if isCurrent { update(stripe) { $0.since = BootClock.now() } }
        return isCurrent
    }

    // MARK: Recoveries

    private func state(of stripe: Stripe) -> Known { update(stripe) { _ in } }

    @discardableResult private func update(_ stripe: Stripe, _ change: (inout Known) -> Void)
        -> Known
    {
        known.withLock { known in
            var state = known.use(stripe.id) ?? Known(since: BootClock.now())
            change(&state)
            known.set(stripe.id, to: state)
            return state
        }
    }

    private func location(of position: Int, _ stripe: Stripe) -> DiskLocation? {
        routes.view(of: stripe.columns[position]).flatMap { routes.readers(of: $0).first }
    }

    /// Healthy disks come first. Among them, the shard itself precedes data and parity.
    private func recovery(
        _ target: ShardRead, of layer: ChunkID, _ stripe: Stripe, isDirect: Bool = false,
        known: ShardBlocks? = nil
    ) -> ShardRecovery {
        let others = isDirect ? [] : stripe.columns.indices.filter { $0 != target.position }
        let all = ([target.position] + others).map {
            (position: $0, isHealthy: location(of: $0, stripe).map(routes.isHealthy) ?? false)
        }
        return ShardRecovery(
            target, of: layer, stripe, manifest: state(of: stripe).manifest,
            order: (all.filter(\.isHealthy) + all.filter { !$0.isHealthy }).map(\.position),
            known: known)
    }

    private func request(_ read: ShardRead, _ stripe: Stripe, _ session: ClientSession)
        -> ReadRequest?
    {
        let shard = stripe.shard(read.position)
        guard let epoch = routes.view(of: shard.set)?.configuration.epoch,
            let permits = metadata.masters.cachedPermits(.read, on: [shard.chunk], session)
        else { return nil }
        return ReadRequest(
            context: ChunkContext(
                set: shard.set, epoch: epoch, session: session.id, truncation: 0, cuts: [],
                permits: permits),
            chunk: shard.chunk, block: UInt16(read.rows.lowerBound), count: UInt16(read.rows.count),
            backupFrom: nil)
    }

    /// Sends the reads of a recovery in rounds. The thread of a round's last reply continues.
    private func run(
        _ recovery: ShardRecovery, _ stripe: Stripe, _ session: ClientSession,
        completion: @escaping @Sendable (ShardRecovery.Step, ShardRecovery) -> Void
    ) {
        let step = recovery.next()
        guard case .read(let reads) = step else { return completion(step, recovery) }
        let round = Locked((recovery: recovery, open: reads.count))
        for read in reads {
            send(read, stripe, session) { [self] result in
                let finished = round.withLock { round -> ShardRecovery? in
                    switch result {
                    case .success(let reply):
                        round.recovery.receive(reply.pieces, count: Int(reply.blocks), for: read)
                    case .failure(let fault): round.recovery.fail(read.position, fault)
                    }
                    round.open -= 1
                    return round.open == 0 ? round.recovery : nil
                }
                guard let finished else { return }
                if recovery.manifest == nil, let manifest = finished.manifest {
                    update(stripe) { $0.manifest = manifest }
                }
                run(finished, stripe, session, completion: completion)
            }
        }
    }

    private func send(
        _ read: ShardRead, _ stripe: Stripe, _ session: ClientSession,
        completion: @escaping @Sendable (Result<ReadReply, ShardFault>) -> Void
    ) {
        if routes.view(of: stripe.columns[read.position])?.configuration.isLost == true {
            return completion(.failure(.givenUp))
        }
        guard let request = request(read, stripe, session),
            let disk = location(of: read.position, stripe)
        else { return completion(.failure(.unavailable)) }
        sender.start(request, at: disk, BlockSource.timeouts) { [routes] result in
            let reply = (try? result.get())?.last
            session.apply(reply?.status, to: [request.chunk])
            if reply != nil { routes.suspect(disk.disk, false) }
            guard let reply, reply.status == .done || reply.status == .damaged else {
                return completion(.failure(.unavailable))
            }
            let fault: ShardFault = reply.pieces.first?.extent.codec == .lost ? .givenUp : .damaged
            completion(reply.status == .done ? .success(reply) : .failure(fault))
        }
    }
}
