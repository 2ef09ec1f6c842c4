// Communication with the masters: finds the leader, and retries each request until it has a reply.
//
// Invariants:
//  1. A change keeps its sequence number across retries, connections and leaders (M12). It is
//     abandoned only on cancellation or at its deadline, and its outcome is then unknown (S7).
//  2. A change is resent in another session only if no attempt can have been executed.
//  3. While no leader answers, all threads together make attempts at the pace of `LeaderSearch`.

package import Base
import ClientPure
import Logging
import Platform
package import Transport
package import Wire

/// The connection to the leader, and the current `ClientSession`.
package final class MasterSession: Sendable {
    private struct State {
        var masters: MasterDirectory
        var connections: [MasterTarget: any ServerConnection] = [:]
        /// A thread is connecting to a master.
        var isConnecting = false
        var lastError: TransportError?
        var detour = LeaderDetour()
        var refusals = RefusalBackoff()
        var session: ClientSession?
        /// A thread is opening a session.
        var isOpening = false
        var isPinned = false
        /// Each new session must take this lock. Until it has, it is the `candidate`.
        var required: MountLock?
        var candidate: ClientSession?
        var sessionRecord = RecoveryLog.Entry.none
        /// The number of possible leader changes.
        var leaderChanges = 0
        /// The leader's time, and when this client requested and received it.
        var time = (leader: Timestamp.zero, asked: Instant.zero, came: Instant.zero)

        /// Nil if the presumed leader, or the follower that forwards to it, is not connected.
        var path: Path? {
            let master = masters.candidate
            return connections[master].map {
                Path(master: master, connection: $0, leader: detour.leader(behind: master))
            }
        }
    }
    /// Where requests are sent.
    private struct Path {
        let master: MasterTarget
        let connection: any ServerConnection
        /// The master to which they are forwarded, if any.
        var leader: MasterID?

        func address(_ frame: Frame) -> Frame { leader.map(frame.forwarded(to:)) ?? frame }
    }
    /// Without a leader an election is imminent, so retries are frequent.
    private static let electionPause = Interval.milliseconds(50)
    private static let searchPause = Interval.milliseconds(100)

    /// The deadline of an optional query. A master that misses it does not count as failed.
    package static let briefTimeout = Interval.milliseconds(250)
    private static let reachTry = Interval.seconds(1)

    private let label: String
    private let connector: any ServerConnector
    private let state: Monitor<State>
    private let search = Monitor(LeaderSearch())
    package let waits = WaitLog()
    let sets = KnownSets()
    package let recovery: RecoveryLog?
    package let author: Author.Source?
    /// Whether the client uses a client key instead of the cell key.
    package let isRestricted: Bool
    private let key = Locked<ClientKey?>(nil)
    /// The rights of a restricted client's key, known after `reach`.
    package var ownKey: ClientKey? { isRestricted ? key.withLock { $0 } : nil }

    /// `didLearn` receives each new list of masters.
    package init(
        masters: [MasterTarget], label: String, recovery: RecoveryLog?,
        author: Author.Source? = nil,
        connector: any ServerConnector, didLearn: MasterTarget.Observer?
    ) {
        (self.label, self.recovery, self.author) = (label, recovery, author)
        isRestricted = connector.isRestricted
        state = Monitor(State(masters: MasterDirectory(masters, didLearn: didLearn)))
        self.connector = connector
    }

    /// Changes whenever there may be a new leader.
    package var leaderChanges: Int { state.withLock { $0.leaderChanges } }

    /// The error of the last failed attempt to reach a master.
    package var lastError: TransportError? { state.withLock { $0.lastError } }

    /// Whether the masters have refused the key as revoked or expired since they last accepted it.
    package var isKeyRefused: Bool { state.withLock { $0.refusals.hasRefusal } }
    /// Why an exclusive mount gets no further session.
    package var lockRefusal: MountLock.Refusal? { state.withLock { $0.required }?.refusal }

    /// The mtime for a write that begins now. It follows the local wall clock, with which callers
    /// compare it. That clock may be wrong, so the leader's last reported time bounds it.
    package func writeTime() -> Timestamp {
        let time = state.withLock { $0.time }
        let now = BootClock.now()
        let latest = time.leader + (now - time.asked)
        return max(time.leader + (now - time.came), min(WallClock.now(), latest))
    }

    package var liveSession: ClientSession? {
        state.withLock { state in
            guard let session = state.session, !session.isDead else { return nil }
            return session
        }
    }

    package func reach(_ deadline: Deadline) throws(FileError) {
        state.withLock { $0.lastError = nil }
        while true {
            let wait = Deadline(deadline.bounded(Self.reachTry))
            do throws(FileError) {
                _ = try ask(.statistics(), wait)
                if isRestricted {
                    let own = try ask(.keys(), wait).first
                    key.withLock { $0 = own }
                }
                return
            } catch {
                // Retries cannot correct a wrong cell or key.
                if error == .accessDenied { throw error }
                if case .refused(let reason, _)? = lastError, reason.isFinal { throw error }
                try deadline.check()
            }
        }
    }

    /// Sends a query in `session`, or in the live session if there is one.
    package func ask<Reply>(
        _ query: Query<Reply>, in session: ClientSession? = nil, _ deadline: Deadline
    )
        throws(FileError) -> Reply
    {
        guard let reply = try query.decode(send(query.message, in: session, deadline)) else {
            throw .io
        }
        return reply
    }

    private func send(_ query: MetadataQuery, in session: ClientSession?, _ deadline: Deadline)
        throws(FileError) -> MetadataReply
    {
        // With its session, a client may query its own delegated directories.
        let asking = session ?? liveSession
        let request = MetadataRequest(session: asking?.id ?? SessionID.none, query: query)
        let (reply, _) = try exchange(request, deadline)
        guard case .outcome(.sessionDead) = reply else { return reply }
        asking?.die()
        // A restricted client's query without a session gets this reply if the key is revoked.
        throw session == nil && isRestricted ? .accessDenied : .io
    }

    /// Sends a call asynchronously, if the leader is connected. `completion` receives the reply, or
    /// nil. A call that is not urgent waits up to 50 ms for the next request.
    package func post(
        _ call: SessionCall, in session: ClientSession, isUrgent: Bool = false,
        _ completion: @escaping @Sendable (MetadataReply?) -> Void = { _ in }
    ) {
        guard let path = state.withLock({ $0.path }) else { return completion(nil) }
        let request = MetadataRequest(session: session.id, query: .session(call))
        path.connection.start(
            path.address(request.frame()), timeout: Limits.requestTimeout, isUrgent: isUrgent,
            isLast: { _ in true },
            receive: { completion(try? self.decode($0.get(), in: session.id)) })
    }

    /// Sends a change in `session`, or in the live session. `prepare` runs before the change gets
    /// its sequence number.
    package func send(
        _ change: Change, in wanted: ClientSession?, _ deadline: Deadline,
        prepare: () throws(FileError) -> Void = { () throws(FileError) in }
    ) throws(FileError) -> MetadataReply {
        while true {
            let session: ClientSession
            if let wanted { session = wanted } else { session = try self.session(deadline) }
            if session.isDead { throw .io }
            try prepare()
            let number = try session.window.wait(deadline) { $0.take() }
            defer { session.window.update { $0.finish(number) } }
            let sent = BootClock.now()
            let (reply, isRepeated) = try exchange(
                request(change, number: number, in: session), deadline)
            if try accept(reply, to: session, sentAt: sent) { return reply }
            if wanted != nil || isRepeated { throw .io }
        }
    }

    func request(_ change: Change, number: RequestNumber, in session: ClientSession)
        -> MetadataRequest
    {
        MetadataRequest(
            session: session.id, number: number,
            firstIncomplete: session.window.withLock { $0.first }, change: change,
            author: change.hasAuthor ? author?() : nil)
    }

    /// Takes the reply to a change. Returns false if the session has ended.
    func accept(_ reply: MetadataReply, to session: ClientSession, sentAt sent: Instant)
        throws(FileError) -> Bool
    {
        switch reply {
        case .outcome(.sessionDead):
            session.die()
            return false
        case .outcome(.forgotten): throw .io
        default:
            session.live(at: sent)
            return true
        }
    }

    /// Returns the live session, and opens one if there is none.
    package func session(_ deadline: Deadline) throws(FileError) -> ClientSession {
        let known = try state.wait(deadline) { state -> ClientSession?? in
            if let session = state.session, !session.isDead { return session }
            if state.isOpening { return nil }
            state.isOpening = true
            return .some(nil)
        }
        if let known { return known }
        defer { state.update { $0.isOpening = false } }
        guard !state.withLock({ $0.isPinned }) else { throw .io }
        while true {
            let (lock, waiting) = state.withLock { ($0.required, $0.candidate) }
            guard lock?.refusal == nil else { throw .accessDenied }
            let session = if let waiting, !waiting.isDead { waiting } else { try open(deadline) }
            try session.unlessEnded { () throws(FileError) in
                try lock?.acquire(in: session, self, deadline)
            }
            if session.isDead { continue }
            state.update { ($0.session, $0.candidate) = (session, nil) }
            return session
        }
    }

    private func open(_ deadline: Deadline) throws(FileError) -> ClientSession {
        let nonce = Host.random()
        let change = Change.openSession(nonce: nonce, label: label)
        let request = MetadataRequest(
            session: .none, number: RequestNumber(rawValue: 1),
            firstIncomplete: RequestNumber(rawValue: 1), change: change)
        let asked = BootClock.now()
        guard case .outcome(.session(let id, let time)) = try exchange(request, deadline).reply
        else { throw .io }
        let session = ClientSession(id: id)
        session.live(at: asked)
        session.extendLease(from: asked)
        state.withLock { state in
            recovery?.set(&state.sessionRecord, to: .session(id, nonce: nonce))
            state.candidate = session
            state.time = (time, asked, BootClock.now())
        }
        return session
    }

    /// Takes a mount's lock in the live session and in all later ones. It must precede the first
    /// change. Errors: accessDenied (an invalid key, or the lock's `refusal`), timedOut.
    package func require(_ lock: MountLock, _ deadline: Deadline) throws(FileError) {
        state.withLock { $0.required = lock }
        try inSession(deadline) { (session) throws(FileError) in
            try lock.acquire(in: session, self, deadline)
        }
    }

    /// Runs `body` in the live session, and again in a new one whenever its session ends first.
    package func inSession<Value>(
        _ deadline: Deadline, _ body: (ClientSession) throws(FileError) -> Value
    ) throws(FileError) -> Value {
        while true {
            let session = try session(deadline)
            if let value = try session.unlessEnded({ () throws(FileError) in try body(session) }) {
                return value
            }
        }
    }

    /// While the session is pinned, no new one replaces it after its end.
    package func pin(_ isPinned: Bool) { state.withLock { $0.isPinned = isPinned } }

    /// Whether a padded probe returns from the current master.
    package func passesLargePackets() -> Bool {
        guard let connection = state.withLock({ $0.path })?.connection else { return false }
        let probe = PathProbe(.test, server: ServerID(rawValue: 0)).frame()
        let echo = try? connection.call(probe, timeout: Limits.requestTimeout) { false }
        return echo != nil
    }

    /// Renews the session. Returns the orphans that the leader lists as open in it.
    package func renew(_ session: ClientSession, _ deadline: Deadline) throws(FileError)
        -> [InodeID]
    {
        let asked = BootClock.now()
        let reply = try send(.renewSession, in: session, deadline)
        guard case .outcome(.orphans(let inodes, let time)) = reply else { return [] }
        state.withLock { $0.time = (time, asked, BootClock.now()) }
        session.extendLease(from: asked)
        return inodes
    }

    /// Asks the leader whether the features of the current release are on, unless they are.
    package func learnUpgrade(_ session: ClientSession, _ deadline: Deadline) throws(FileError) {
        if !session.isUpgraded { session.learn(try ask(.rules(), in: session, deadline)) }
    }

    /// Whether the features of the current release are on. A client without a session always asks.
    package func isUpgraded(in session: ClientSession? = nil, _ deadline: Deadline)
        throws(FileError) -> Bool
    {
        guard let session = session ?? liveSession else {
            return try ask(.rules(), deadline).isUpgraded
        }
        if !session.knowsUpgrade { try learnUpgrade(session, deadline) }
        return session.isUpgraded
    }

    /// Whether the master that answered last runs the previous release.
    package var isLeaderOutdated: Bool {
        state.withLock { $0.path }?.connection.version == Release.previous.version
    }

    /// Updates the membership, so that the client can follow a replacement of all masters (M17).
    package func refresh(_ deadline: Deadline) throws(FileError) {
        let membership = try ask(.membership(), deadline)
        state.update { $0.masters.learn(membership) }
    }

    /// Closes all connections and shuts the connector down.
    package func close() {
        for connection in state.withLock({ Array($0.connections.values) }) { connection.close() }
        connector.shutDown()
    }
}

// Finding the leader.
extension MasterSession {
    /// Retries a request until a leader replies. `isRepeated`: an earlier attempt may have been
    /// executed.
    func exchange(
        _ request: MetadataRequest, _ deadline: Deadline
    ) throws(FileError) -> (reply: MetadataReply, isRepeated: Bool) {
        let frame = request.frame()
        var retry = RetryPolicy(deadline: deadline.end)
        var overload = retry
        var isRepeated = false
        let start = BootClock.now()
        func logWait(_ master: MasterTarget, _ reason: String) {
            waits.note(
                request.plainName ?? RequestNames.all[RequestNames.number(of: frame)],
                since: start, for: "master \(master.address.logText)", reason)
        }
        while true {
            try deadline.check()
            let path: Path
            do throws(FileError) {
                path = try connect(deadline, &retry, logWait)
            } catch {
                // The sessions of a revoked key have expired.
                guard error == .accessDenied, request.session != .none else { throw error }
                return (.outcome(.sessionDead), isRepeated)
            }
            let (master, connection) = (path.master, path.connection)
            if connection.version < Release.current.version, request.needsUpgrade {
                throw .notSupported
            }
            let reply: MetadataReply
            let since = BootClock.now()
            defer { SlowRequests.note(frame, to: master.address, since: since) }
            let timeout = deadline.bounded(Limits.requestTimeout)
            do throws(TransportError) {
                let sent = mayBeOutdated(path) ? request.withoutAuthors.frame() : frame
                let answer = try call(request, sent, on: path, timeout, deadline)
                reply = try decode(answer, in: request.session)
            } catch {
                if error == .cancelled { throw .interrupted }
                if error == .timedOut, timeout <= Limits.requestPark { throw .timedOut }
                if error != .overloaded { isRepeated = true }
                if case .closed = error { connection.close() }
                logWait(master, "\(error)")
                fail(master, error, since: since)
                try pause(&retry, deadline, atMost: Self.searchPause)
                continue
            }
            noteReply(reply)
            switch reply {
            case .notLeader(let leader, let membership):
                follow(leader, membership, from: path)
                if leader == nil { logWait(master, "no leader is elected") }
                let pause = leader == nil ? Self.electionPause : Limits.retryFirst
                try deadline.pause(pause.jittered)
            // The leader is new or waits for another client, and will soon be ready.
            case .outcome(.retry):
                logWait(master, request.retryReason)
                try pause(&retry, deadline, atMost: Self.searchPause)
            case .outcome(.failed(.busy)):
                logWait(master, "the leader is overloaded")
                try pause(&overload, deadline, atMost: Limits.retryLast)
            // The withdrawal of an earlier attempt can arrive late and remove this one. If the
            // call itself was cancelled, the loop ends at its check of the deadline.
            case .outcome(.failed(.interrupted)): continue
            case .outcome(.failed(let error)): throw error
            default: return (reply, isRepeated)
            }
        }
    }

    /// Makes one attempt at each request, all in one write. Nil stands for a missing reply.
    func attempt(_ requests: [MetadataRequest], _ deadline: Deadline) throws(FileError)
        -> [MetadataReply?]
    {
        try deadline.check()
        guard let path = state.withLock({ $0.path }),
            path.connection.version >= Release.current.version
                || !requests.contains(where: \.needsUpgrade)
        else { return requests.map { _ in nil } }
        let (timeout, isOutdated) = (deadline.bounded(Limits.requestTimeout), mayBeOutdated(path))
        let replies = Monitor((frames: requests.map { _ in Frame?.none }, open: requests.count))
        for (index, request) in requests.enumerated() {
            path.connection.start(
                path.address((isOutdated ? request.withoutAuthors : request).frame()),
                timeout: timeout, isUrgent: index == requests.count - 1, isLast: { _ in true },
                receive: { result in
                    let isLast = replies.withLock { replies -> Bool in
                        replies.frames[index] = try? result.get()
                        replies.open -= 1
                        return replies.open == 0
                    }
                    if isLast { replies.wakeAll() }
                })
        }
        let frames = try replies.wait(deadline) { $0.open == 0 ? $0.frames : nil }
        return zip(requests, frames).map { request, frame in
            frame.flatMap { try? decode($0, in: request.session) }
        }
    }

    /// Whether the leader may run the previous release. A follower does not tell.
    private func mayBeOutdated(_ path: Path) -> Bool {
        path.connection.version < Release.current.version
            || path.leader != nil && liveSession?.isUpgraded != true
    }

    /// Makes one attempt. The leader may have parked a change, so a call that gives up withdraws
    /// it. A cancelled call then waits briefly, to learn whether the change was executed first.
    private func call(
        _ request: MetadataRequest, _ frame: Frame, on path: Path,
        _ timeout: Interval, _ deadline: Deadline
    ) throws(TransportError) -> Frame {
        let (connection, frame) = (path.connection, path.address(frame))
        guard case .change = request.body, request.session != .none else {
            return try connection.call(frame, timeout: timeout) { deadline.isCancelled }
        }
        var withdrawnAt: Instant?
        func withdraw() {
            withdrawnAt = BootClock.now()
            let notice = MetadataRequest(
                session: request.session, query: .session(.withdraw(request.number)))
            connection.start(
                path.address(notice.frame()), timeout: Limits.requestTimeout, isUrgent: true,
                isLast: { _ in true }, receive: { _ in })
        }
        do throws(TransportError) {
            return try connection.call(frame, timeout: timeout) {
                if withdrawnAt == nil, deadline.isCancelled { withdraw() }
                return withdrawnAt.map { BootClock.now() - $0 >= Deadline.poll } ?? false
            }
        } catch {
            if error == .timedOut { withdraw() }
            throw error
        }
    }

    private func noteReply(_ reply: MetadataReply) {
        switch reply {
        case .notLeader(let leader, _): search.withLock { $0.fail(isRedirect: leader != nil) }
        // Every master answers this query.
        case .masters: break
        default: if search.withLock({ $0.isSearching }) { search.update { $0.succeed() } }
        }
    }

    /// Waits until a leader has answered, or this thread may make the next attempt.
    private func awaitTurn(_ deadline: Deadline) throws(FileError) {
        while let wait = search.withLock({ search in
            search.isSearching ? search.admit(at: BootClock.now(), random: Host.random()) : nil
        }) {
            search.wait(atMost: deadline.bounded(wait)) { $0.isSearching ? nil : () }
            try deadline.check()
        }
    }

    /// Decodes a reply, and keeps the fence version, the permits and the sets that came with it.
    private func decode(_ frame: Frame, in session: SessionID) throws(TransportError)
        -> MetadataReply
    {
        do throws(DecodeError) {
            var reply = try MetadataReply(frame)
            if case .fenced(let version, let grant) = reply {
                if let live = liveSession, live.id == session { live.learn(fenceVersion: version) }
                reply = grant
            }
            if case .permitted(let permits, let answer) = reply {
                if let live = liveSession, live.id == session { live.permits.learn(permits) }
                reply = answer
            }
            sets.learn(from: reply)
            return reply
        } catch {
            throw .closed("cannot decode the reply: \(error)")
        }
    }

    private func pause(
        _ retry: inout RetryPolicy, _ deadline: Deadline, atMost bound: Interval
    ) throws(FileError) {
        guard let pause = retry.next(now: BootClock.now()) else { throw .timedOut }
        try deadline.pause(min(pause, bound).jittered)
    }

    /// Returns a connection to the presumed leader.
    private func connect(
        _ deadline: Deadline, _ retry: inout RetryPolicy, _ logWait: (MasterTarget, String) -> Void
    ) throws(FileError) -> Path {
        if let leader = state.withLock({ $0.detour.takeProbe(now: BootClock.now()) }) {
            probe(leader)
        }
        while true {
            try awaitTurn(deadline)
            let (master, open) = try state.wait(deadline) {
                state -> (MasterTarget, Path?)? in
                let master = state.masters.candidate
                if let path = state.path {
                    if path.connection.isOpen { return (master, path) }
                    state.connections[master] = nil
                }
                if state.isConnecting { return nil }
                state.isConnecting = true
                return (master, nil)
            }
            if let open { return open }
            defer { state.update { $0.isConnecting = false } }
            let since = BootClock.now()
            if state.withLock({ $0.refusals.isRefused(at: since) }) { throw .accessDenied }
            do throws(TransportError) {
                let connection = try connector.open(
                    master.address, expects: { master.isMeant(by: $0) },
                    isCancelled: { deadline.isCancelled })
                state.update {
                    ($0.connections[master], $0.refusals) = (connection, RefusalBackoff())
                }
                return Path(master: master, connection: connection)
            } catch {
                if error == .cancelled { throw .interrupted }
                fail(master, error, since: since)
                if error == .revokedKey { throw .accessDenied }
                logWait(master, "\(error)")
            }
            try pause(&retry, deadline, atMost: Self.searchPause)
        }
    }

    /// A master has not replied, so the next one is tried.
    private func fail(_ master: MasterTarget, _ error: TransportError, since: Instant) {
        let now = BootClock.now()
        search.withLock { $0.fail(isRedirect: false) }
        state.update { state in
            state.lastError = error
            state.detour.fail(master, since: since, now: now)
            if error == .revokedKey { state.refusals.refuse(at: now) }
            state.leaderChanges += 1
            if state.masters.candidate == master { state.masters.turn(to: nil) }
        }
    }
    /// Follows the redirect of a master that does not lead.
    private func follow(_ leader: MasterID?, _ membership: Membership, from path: Path) {
        let (master, now) = (path.master, BootClock.now())
        let canForward = path.leader != leader
        let begun = state.update { state -> LeaderDetour.Route? in
            // Another thread may have followed the same redirect already.
            let isCurrent =
                state.masters.candidate == master
                && state.detour.leader(behind: master) == path.leader
            state.leaderChanges += 1
            state.masters.learn(membership)
            guard isCurrent else { return nil }
            let offered = leader.flatMap(state.masters.target).map {
                LeaderDetour.Route(follower: master, leader: $0)
            }
            if state.detour.redirect(offering: canForward ? offered : nil, now: now) {
                return offered
            }
            state.masters.turn(to: leader)
            return nil
        }
        guard let begun else { return }
        let (silent, follower) = (begun.leader.address.logText, master.address.logText)
        clientLog.info("the leader at \(silent) does not answer: \(follower) forwards the requests")
    }

    /// Tests the direct path with large packets in the background, and returns to it if it works.
    private func probe(_ leader: MasterTarget) {
        connector.open(
            leader.address, expects: { leader.isMeant(by: $0) },
            result: { [self] opened in
                opened.testPath { [self] works in
                    guard works else { return }
                    state.update { if $0.detour.confirm(leader) { $0.masters.turn(to: leader.id) } }
                }
            })
    }
}

extension Refused.Reason {
    /// Whether the same caller would be refused again.
    fileprivate var isFinal: Bool {
        switch self {
        case .version, .otherCell, .wrongKey: true
        case .overloaded, .badFrame, .duplicateIdentity: false
        }
    }
}

extension MetadataRequest {
    private var isDump: Bool {
        if case .query(.admin(.checkpoint)) = body { true } else { false }
    }

    /// The name for a log line, where the name in `RequestNames` would mean nothing to a user.
    fileprivate var plainName: String? {
        guard case .change(.volume(let change)) = body else { return isDump ? "the dump" : nil }
        return switch change {
        case .acquire, .thaw, .overlay: "a write"
        case .clone, .cloneContent, .freezeSource, .share: "a copy"
        case .undelete, .restoreDeleted: "a restore"
        default: "a change of the volume"
        }
    }

    /// Why the leader may keep answering this request with `retry`.
    fileprivate var retryReason: String {
        if isDump { return "it is writing a metadata checkpoint" }
        if case .change(.volume(.acquire)) = body {
            return "a snapshot of the volume is being taken, or other clients still hold the rest "
                + "of its quota, also with removed files (see `martlet volume list`)"
        }
        return "another client holds the file or directory (see `martlet client list`), "
            + "a removed file still counts against the quota (see `martlet volume list`), "
            + "or no replica set accepts data (see `martlet health`)"
    }
}
