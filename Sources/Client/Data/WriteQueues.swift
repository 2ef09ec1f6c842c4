// Sends extents to the primaries of their replica sets. Each set and session has a `SetQueue`. It
// batches the extents of each truncated chunk separately, and all others together, so that small
// files share requests.
//
//  state       event                               next state
//  in flight   done                                finished; its extents are acknowledged
//  in flight   outdated, no space, invalid         finished with that result; a request for
//                                                  several chunks is resent for each chunk
//  in flight   no space for a new chunk            waiting for the chunk's move: finished as
//                                                  outdated, or else treated as other data
//  any         its session ends                    finished as outdated; the file resumes later
//  in flight   not primary, stale epoch, unknown   waiting for the set's new location
//  any         no valid permit                     waiting for the masters: a new permit, or
//                                                  finished as outdated or denied
//  in flight   its fill is refused                 waiting for a separate fill; then in flight
//                                                  without one, with the same numbers
//  in flight   not serving, busy, no reply         waiting, with backoff, for ever (hard mount)
//  waiting     its retry is due                    in flight with the same numbers (C15), unless
//                                                  the primary is down and will be replaced
//
// Invariants:
//  1. A request keeps its sequence numbers across retries.
//  2. A set has at most `Limits.preparedBytes` in flight, and no more sequence numbers than a
//     server remembers.
//  3. This code does not compress, compute checksums or block an event loop.
//  4. Only a set with unanswered writes has a queue. A new queue starts above all sequence numbers
//     of earlier queues, so a server never takes a new write for a duplicate (C15).

import Base
import ClientMetadata
import ClientPure
import ClientSessions
import Logging
import Platform
import Transport
import Wire

/// An extent to send, and the file context that its primary needs.
struct WriteJob: Sendable {
    let node: OpenInode
    /// The session whose write lease covers the extent.
    let session: ClientSession
    let block: FileBlock
    var extent: Extent
    let truncation: UInt32
    let cuts: [Cut]
    /// Set if the block may still be inherited (V4).
    var fill: OverlayWrite.Fill?
}

final class WriteQueues: Sendable {
    private struct Key: Hashable, Sendable {
        let session: SessionID
        let set: SetID
    }
    /// The extents that may share a request.
    private enum Batch: Hashable {
        case chunk(ChunkID)
        /// All chunks without a pending truncation.
        case uncut
        /// One block with its fill.
        case overlay(ChunkID, block: UInt16)

        init(_ job: WriteJob) {
            if job.fill != nil {
                self = .overlay(job.extent.chunk, block: job.extent.block)
            } else {
                self = job.cuts.isEmpty ? .uncut : .chunk(job.extent.chunk)
            }
        }
        /// The number of small requests that may be in flight.
        var smallRequests: Int { self == .uncut ? 4 : 1 }
    }
    private struct Request: Sendable {
        let key: Key
        let session: ClientSession
        var jobs: [WriteJob]
        var sequence: RequestNumber
        var bytes: Int

        /// One request for each chunk, with the sequence numbers of its extents.
        var parts: [Request] {
            var parts: [Request] = []
            var rest = jobs[...]
            while let chunk = rest.first?.extent.chunk {
                var part = self
                part.jobs = Array(rest.prefix { $0.extent.chunk == chunk })
                part.bytes = part.jobs.reduce(0) { $0 + $1.extent.payload.count }
                part.sequence = RequestNumber(
                    rawValue: sequence.rawValue + UInt64(jobs.count - rest.count))
                rest = rest.dropFirst(part.jobs.count)
                parts.append(part)
            }
            return parts
        }
        let since = BootClock.now()
        var retry = RetryPolicy(deadline: nil)
        var failures = 0
        /// The timeouts of the next attempt. They double only from the third attempt on, because
        /// the set may be about to move.
        var timeouts: RequestTimeouts {
            let doublings = Int64(min(max(failures, 1) - 1, 4))
            let timeout = min(Limits.requestTimeout * (1 << doublings), RequestWatch.longestTimeout)
            return RequestTimeouts(silence: timeout, reply: timeout)
        }
        /// The set has moved, or its primary is gone.
        var needsRoute = false
        /// The last attempt found a disk full.
        var needsSpace = false
        /// The set's epoch in the last attempt.
        var epoch: Epoch?
        /// Its chunk is to move to another set (K60).
        var needsMove = false
        /// Such a move has failed.
        var isUnmovable = false
        /// A separate fill has replaced that of the jobs.
        var isFilled = false
        var fill: OverlayWrite.Fill? { isFilled ? nil : jobs[0].fill }
        var chunks: [ChunkID] { jobs.map(\.extent.chunk) }
    }
    /// The queued extents of one batch, and the number of its requests in flight.
    private struct JobQueue {
        let smallRequests: Int
        var jobs: [WriteJob] = []
        var bytes = 0
        var inFlight = 0
        /// The batch is in `SetQueue.ready`.
        var isReady = false
        /// Whether to send a frame now. A partial frame waits for more extents while a request is
        /// in flight; a small one waits only while `smallRequests` are.
        var hasFrame: Bool {
            let isSmall = bytes < Limits.block
            if inFlight < (isSmall ? smallRequests : 1) { return !jobs.isEmpty }
            return bytes >= Limits.frameData || jobs.count >= WriteRequest.extents
        }
        /// The extents of the next frame. They must have the same truncation number.
        var frame: (count: Int, bytes: Int) {
            var frame = (count: 0, bytes: 0)
            for job in jobs.prefix(WriteRequest.extents) {
                let bytes = frame.bytes + job.extent.payload.count
                guard job.truncation == jobs[0].truncation,
                    frame.count == 0 || bytes <= Limits.frameData
                else { break }
                frame = (frame.count + 1, bytes)
            }
            return frame
        }
        mutating func takeFrame(_ count: Int, bytes: Int) -> [WriteJob] {
            defer { jobs.removeFirst(count) }
            self.bytes -= bytes
            inFlight += 1
            isReady = false
            return Array(jobs.prefix(count))
        }
    }
    private struct SetQueue {
        let session: ClientSession
        var window: RequestWindow
        var queues: [Batch: JobQueue] = [:]
        /// The batches that have a frame to send, in round-robin order.
        var ready: [Batch] = []
        var inFlightBytes = 0

        mutating func change<T>(_ batch: Batch, _ body: (inout JobQueue) -> T) -> T {
            var queue =
                queues.removeValue(forKey: batch)
                ?? JobQueue(smallRequests: batch.smallRequests)
            defer { if queue.inFlight > 0 || !queue.jobs.isEmpty { queues[batch] = queue } }
            let result = body(&queue)
            if queue.hasFrame, !queue.isReady {
                queue.isReady = true
                ready.append(batch)
            }
            return result
        }
    }
    private struct State {
        var setQueues: [Key: SetQueue] = [:]
        /// The first sequence number of a new queue.
        var nextSequence = RequestNumber(rawValue: 1)
        var waiting: [(due: Instant, request: Request)] = []
        /// The requests that need a separate fill or a move. Nil until their thread is started.
        var unfilled: [Request]?
        var isClosed = false

        /// Puts a queue back, unless it is empty.
        mutating func store(_ setQueue: SetQueue, _ key: Key) {
            guard setQueue.queues.isEmpty else {
                setQueues[key] = setQueue
                return
            }
            precondition(setQueue.window.isIdle, "an empty queue has unanswered writes")
            nextSequence = max(nextSequence, setQueue.window.first)
        }
    }

    private let metadata: MetadataClient
    private let routes: SetRoutes
    private let pool: ConnectionPool
    private let filler: BlockFiller
    private let budget: WriteBudget
    private let fillThread = BackgroundThreads()
    private let ending = Cancellation()
    private let state = Monitor(State())
    let space = SpaceWait()
    private var masters: MasterSession { metadata.masters }

    init(
        metadata: MetadataClient, routes: SetRoutes, pool: ConnectionPool, filler: BlockFiller,
        budget: WriteBudget
    ) {
        self.budget = budget
        self.metadata = metadata
        self.routes = routes
        self.pool = pool
        self.filler = filler
    }

    /// Queues extents for one set, and sends the frames that are ready. Does not block.
    func add(_ jobs: [WriteJob], to set: SetID, session: ClientSession) {
        let key = Key(session: session.id, set: set)
        let requests = state.withLock { state in
            var setQueue =
                state.setQueues.removeValue(forKey: key)
                ?? SetQueue(
                    session: session,
                    window: RequestWindow(
                        bound: Limits.duplicatesPerSession, first: state.nextSequence))
            for job in jobs {
                setQueue.change(Batch(job)) { queue in
                    queue.jobs.append(job)
                    queue.bytes += job.extent.payload.count
                }
            }
            defer { state.store(setQueue, key) }
            return Self.take(from: &setQueue, key)
        }
        for request in requests { send(request) }
    }

    /// Whether more writes with fills may be queued. The write budget does not count fills.
    func takesFills(for set: SetID, _ session: ClientSession) -> Bool {
        let key = Key(session: session.id, set: set)
        return state.withLock { $0.setQueues[key]?.queues.count ?? 0 } < BlockFiller.batch
    }

    /// Whether a write with a fill is queued for the set. Such a write can need the journal.
    func hasFills(for set: SetID, _ session: ClientSession) -> Bool {
        let key = Key(session: session.id, set: set)
        return state.withLock { state in
            state.setQueues[key]?.queues.keys.contains {
                if case .overlay = $0 { true } else { false }
            }
                ?? false
        }
    }

    /// The replica sets with unanswered writes, in ascending order.
    var busySets: [SetID] { Set(state.withLock { $0.setQueues.keys.map(\.set) }).sorted() }

    /// Forms the requests that may be sent now.
    private static func take(from setQueue: inout SetQueue, _ key: Key) -> [Request] {
        var requests: [Request] = []
        while let batch = setQueue.ready.first, let request = next(batch, from: &setQueue, key) {
            requests.append(request)
        }
        return requests
    }

    /// Forms one request. Returns nil while too much is in flight.
    private static func next(_ batch: Batch, from setQueue: inout SetQueue, _ key: Key) -> Request?
    {
        guard let (count, bytes) = setQueue.queues[batch]?.frame else { return nil }
        let fits =
            setQueue.inFlightBytes == 0 || setQueue.inFlightBytes + bytes <= Limits.preparedBytes
        guard fits, let sequence = setQueue.window.take(count) else { return nil }
        setQueue.inFlightBytes += bytes
        setQueue.ready.removeFirst()
        let jobs = setQueue.change(batch) { $0.takeFrame(count, bytes: bytes) }
        return Request(
            key: key, session: setQueue.session, jobs: jobs, sequence: sequence, bytes: bytes)
    }

    private func send(_ request: Request) {
        if request.session.isDead { return finish(request, .outdated) }
        guard let view = routes.view(of: request.key.set),
            let primary = SetRoutes.primary(of: view)
        else { return wait(request, needsRoute: true) }
        // Waiting for a timeout here would delay the switch to the new primary.
        guard primary.isUp || !view.locations.contains(where: \.isUp) else {
            logWait(request, primary, "the server is down and the set has no new primary yet")
            return wait(request, needsRoute: true, hasFailed: false)
        }
        // The set has probably moved away from an unreachable primary; ask before timing out.
        if request.failures == 0, pool.reachability.isUnreachable(primary.server) {
            return wait(request, needsRoute: true)
        }
        let chunks = request.jobs.lazy.map(\.extent.chunk)
        guard let permits = masters.cachedPermits(.write, on: chunks, request.session) else {
            return wait(request, until: BootClock.now())
        }
        var request = request
        request.epoch = view.configuration.epoch
        let first = request.jobs[0]
        let oldest = state.withLock { $0.setQueues[request.key]?.window.first ?? request.sequence }
        let message = WriteRequest(
            context: ChunkContext(
                set: request.key.set, epoch: view.configuration.epoch,
                session: request.session.id, truncation: first.truncation, cuts: first.cuts,
                permits: permits, fenceVersion: request.session.fenceVersion),
            sequence: request.sequence, firstUnacked: oldest,
            extents: request.jobs.map(\.extent))
        let overlay = request.fill.map { OverlayWrite(message, fill: $0).frame() }
        // A repeated write waits for a failed server, or is a duplicate: neither measures the disk.
        pool.start(
            overlay ?? message.frame(), to: primary, for: .writing, request.timeouts,
            isMeasured: request.failures == 0
        ) { [request] in self.receive($0, from: primary, to: request) }
    }

    private func logWait(_ request: Request, _ primary: DiskLocation, _ reason: String) {
        masters.waits.note(
            "a write to set \(request.key.set)", since: request.since,
            for: "chunk server \(primary.address.logText)", reason)
    }

    private func receive(
        _ result: Result<Frame, TransportError>, from primary: DiskLocation, to request: Request
    ) {
        var request = request
        let hasWaitedForSpace = exchange(&request.needsSpace, with: false)
        guard case .success(let frame) = result, let reply = try? WriteReply(frame) else {
            if case .failure(let error) = result { logWait(request, primary, "\(error)") }
            if case .failure(.overloaded) = result { return wait(request, needsRoute: false) }
            return wait(request, needsRoute: true)
        }
        if reply.status != .done { logWait(request, primary, "the server answers \(reply.status)") }
        request.session.apply(reply.status, to: request.chunks)
        switch reply.status {
        case .done:
            if hasWaitedForSpace { space.end(in: request.key.set) }
            routes.numbers { $0.wrote(request.key.set, reply.number) }
            if request.bytes >= Limits.largePayload { budget.noteStored(request.bytes) }
            finish(request, .done)
        case .outdated: refuse(request, .outdated)
        case .damaged where request.fill != nil, .invalid where request.fill != nil:
            handOver(request)
        case .invalid:
            clientLog.error("set \(request.key.set): a write was refused as invalid")
            refuse(request, .failed(.io))
        case .unpermitted:
            // A former primary that is cut off from the leader cannot verify any new permit.
            wait(request, needsRoute: true)
        case .noSpace:
            request.needsSpace = true
            awaitSpace(request)
        case .fenced: finish(request, .outdated)
        case .notPrimary, .staleEpoch, .unknownSet: wait(request, needsRoute: true)
        case .notServing, .busy, .damaged: wait(request, needsRoute: reply.status != .busy)
        }
    }

    /// Handles a refusal. A request for several chunks is resent for each chunk separately.
    private func refuse(_ request: Request, _ outcome: ExtentOutcome) {
        let parts = split(request)
        guard parts.count > 1 else { return finish(request, outcome) }
        for part in parts { send(part) }
    }

    /// Replaces a request in flight with one for each of its chunks.
    private func split(_ request: Request) -> [Request] {
        let parts = request.parts
        guard parts.count > 1 else { return parts }
        state.withLock { state in
            state.setQueues[request.key]?.change(.uncut) { $0.inFlight += parts.count - 1 }
        }
        return parts
    }

    /// Handles a full disk. New chunks move to other sets, and other data waits for `SpaceWait`.
    private func awaitSpace(_ request: Request) {
        guard !request.isUnmovable, request.jobs.contains(where: ChunkMover.mayHelp) else {
            return wait(request, needsRoute: false, hasFailed: false)
        }
        for var part in split(request) {
            part.needsMove = true
            handOver(part)
        }
    }

    private func finish(_ request: Request, _ outcome: ExtentOutcome) {
        let more = state.withLock { state -> [Request] in
            guard var setQueue = state.setQueues.removeValue(forKey: request.key) else { return [] }
            defer { state.store(setQueue, request.key) }
            var number = request.sequence
            for _ in request.jobs {
                setQueue.window.finish(number)
                number = number.next
            }
            setQueue.inFlightBytes -= request.bytes
            setQueue.change(Batch(request.jobs[0])) { $0.inFlight -= 1 }
            return Self.take(from: &setQueue, request.key)
        }
        // The next frames are sent before the files are notified, so the connection never idles.
        for request in more { send(request) }
        for job in request.jobs { job.node.answer(job.block, truncation: job.truncation, outcome) }
    }

    private func wait(_ request: Request, needsRoute: Bool, hasFailed: Bool = true) {
        var request = request
        request.needsRoute = needsRoute
        if hasFailed { request.failures += 1 }
        let now = BootClock.now()
        let pause = request.retry.next(now: now) ?? Limits.retryLast
        wait(request, until: now + pause.jittered)
    }
    private func wait(_ request: Request, until due: Instant) {
        state.update { state in
            if !state.isClosed { state.waiting.append((due, request)) }
        }
    }

    /// Resends requests when they are due, until `close`. Runs on its own thread.
    func runRetries() {
        enum Step {
            case closed, recheck
            case due([Request])
        }
        var isIdle = true
        while true {
            let step = state.wait(
                atMost: isIdle ? Limits.retryLast : Limits.retryFirst, polling: false
            ) {
                state -> Step? in
                if state.isClosed { return .closed }
                let now = BootClock.now()
                let due = state.waiting.filter { $0.due <= now }.map(\.request)
                if due.isEmpty { return isIdle && !state.waiting.isEmpty ? .recheck : nil }
                state.waiting.removeAll { $0.due <= now }
                return .due(due)
            }
            switch step {
            case .closed: return
            case .recheck: isIdle = false
            case .due(let requests): retry(requests)
            case nil: isIdle = state.withLock { $0.waiting.isEmpty }
            }
        }
    }
    private func retry(_ requests: [Request]) {
        let start = BootClock.now()
        // The leader reports no shortage once it has replaced the full member. The routes are
        // fetched after its answer, so they show that replacement (C41).
        let areOverdue = requests.map {
            $0.needsSpace && !space.shouldRetry(in: $0.key.set, refused: start, metadata)
        }
        let moved = Set(requests.filter { $0.needsRoute || $0.needsSpace }.map(\.key.set)).sorted()
        // If the leader does not reply, the old location is tried again.
        if !moved.isEmpty { try? routes.refresh(moved, Deadline(Limits.requestTimeout)) }
        let deadline = Deadline(Limits.requestTimeout)
        for (request, isOverdue) in zip(requests, areOverdue) {
            let set = request.key.set
            if request.needsSpace, routes.view(of: set)?.configuration.epoch != request.epoch {
                space.end(in: set)
            } else if isOverdue {
                finish(request, .failed(.noSpace))
                continue
            }
            do throws(FileError) {
                let permits = try metadata.permits(
                    .write, on: request.chunks, request.session, deadline)
                if permits == nil { refuse(request, .outdated) } else { send(request) }
            } catch {
                if error == .accessDenied {
                    refuse(request, .failed(error))
                } else {
                    wait(request, needsRoute: false, hasFailed: false)
                }
            }
        }
    }

    // MARK: Separate fills, and moves

    /// These have their own thread, so that an unavailable layer or leader delays no other retry.
    private func handOver(_ request: Request) {
        let needsThread = state.update { state -> Bool in
            guard !state.isClosed else { return false }
            defer { state.unfilled = (state.unfilled ?? []) + [request] }
            return state.unfilled == nil
        }
        guard needsThread, !fillThread.start("fills", { [self] in runFills() }) else { return }
        for var request in state.withLock({ $0.unfilled.take() }) ?? [] {
            request.needsMove = false
            wait(request, needsRoute: false)
        }
    }

    private func runFills() {
        while !ending.isCancelled {
            let requests = state.wait(atMost: .seconds(60), polling: false) { state -> [Request]? in
                if state.isClosed { return [] }
                return state.unfilled?.isEmpty == false ? exchange(&state.unfilled, with: []) : nil
            }
            _ = inParallel(requests ?? [], threads: BlockFiller.Attachments.most) { [self] in
                if $0.needsMove { move($0) } else { fillAndResend($0) }
            }
        }
    }

    private func move(_ request: Request) {
        let mover = ChunkMover(metadata: metadata)
        if mover.move(request.jobs[0], from: request.key.set, until: ending) {
            return finish(request, .outdated)
        }
        var request = request
        (request.needsMove, request.isUnmovable) = (false, true)
        wait(request, needsRoute: false, hasFailed: false)
    }

    private func fillAndResend(_ request: Request) {
        var request = request
        do throws(FileError) {
            let deadline = Deadline(request.timeouts.reply, ending)
            request.isFilled = try filler.fill(for: request.jobs[0], in: request.key.set, deadline)
            if request.isFilled { send(request) } else { finish(request, .outdated) }
        } catch {
            let isTransient = error == .timedOut || error == .interrupted || request.session.isDead
            guard isTransient || error == .noSpace else { return finish(request, .failed(error)) }
            request.needsSpace = !isTransient
            wait(request, needsRoute: false)
        }
    }

    /// Ends `runRetries`; what waits is dropped.
    func close() {
        ending.cancel()
        defer { fillThread.close() }
        state.update { state in
            state.isClosed = true
            state.waiting = []
            state.unfilled = []
        }
    }
}
