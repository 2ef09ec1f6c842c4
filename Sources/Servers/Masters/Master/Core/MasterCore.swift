// A master without its sockets, disk and clock. The core connects the replicated log with the
// metadata, and passes every other event to the part that owns the affected state.
//
//   state      event                                next state
//   starting   checkpoint and log have been read    follower
//   follower   Paxos elects this master             leader: serves clients and chunk servers
//   leader     the leadership ends                  follower: waiting clients must retry (S7)
//   any        the disk fails, or logs diverge      halted (S4, S9)
//
// Invariants:
//  1. A change is answered only after it was chosen and applied (M7). A query is answered only
//     under a lease or after a read index (M10, M11).
//  2. `Leader` has only soft state. Whatever must survive an election is in the metadata.
//  3. Chunk servers learn of an epoch only after its command was chosen (C1).

package import Base
import Consensus
import FileTree
import LogStore
import MasterState
package import Node
import Supervisor
package import Wire

package struct MasterCore: NodeCore, Sendable {
    /// The maximum number of log entries that are proposed but not yet chosen (S10, M7).
    private static let entriesInFlight = 8

    var context: MasterContext
    var local: LocalMaster
    var leader: Leader?
    /// The supervisors of past leaderships. Their large tables are freed over several turns.
    private var retired: [Supervisor] = []
    private var inbox: Inbox
    private var witness = LogTimeWitness()
    private var tags = TagSource()
    var clocks = MasterClocks()
    /// The operator who waits for the result of a membership change or a leadership transfer.
    private var orderOrigin: ReplyAddress?

    /// Creates a core. The first event passed to `step` must be `start`.
    package init(_ configuration: MasterConfiguration) {
        context = MasterContext(configuration)
        local = LocalMaster(configuration)
        inbox = Inbox(queriesPerTurn: configuration.queriesPerTurn)
    }

    // MARK: Turns

    package mutating func step(_ events: [NodeEvent], at time: NodeTime) -> [NodeEffect] {
        precondition(!context.isHalted, "a halted core was stepped")
        (context.now, clocks.own) = (time.now, time)
        let wall = context.metadata.tree.calendar.logTime(of: clocks.wall)
        context.logTime = leader?.clock.advance(to: NodeTime(now: time.now, wall: wall)) ?? wall
        leader?.answerReady(local, &context)
        for event in inbox.admit(events) where !context.isHalted { handle(event) }
        for event in local.clients.expireRelayed(&context) { handle(event) }
        if local.log.isReplayed, !context.isHalted { endTurn() }
        if !context.isHalted { execute(local.log.segments.flush(now: time.now)) }
        return local.clients.takeEffects(from: &context)
    }

    package var wakeTime: Instant {
        let now = context.now
        if !retired.isEmpty || !inbox.isEmpty { return now }
        // Cap the delay, because the event loop's timers have a limited range.
        var wake = min(local.log.segments.wakeTime, now + .seconds(60))
        wake = min(wake, max(local.checkpoints.wakeTime ?? wake, now))
        if !local.checkpoints.pausesPaxos { wake = min(wake, local.log.paxos?.wakeTime ?? wake) }
        return min(wake, max(leader?.wakeTime(context) ?? wake, now))
    }

    /// Runs the timers, and then serves all requests of the turn with one read index and one batch.
    private mutating func endTurn() {
        local.log.watchFlushes(&context)
        // Try the leadership transfer only once, because the successor's disk may be full too.
        if local.resources.watchDisk(isShort: local.log.segments.isShort, &context), isLeading {
            order(.transfer(nil))
        }
        local.resources.watchMemory(checkpointBlocks: local.checkpoints.blockCount, &context)
        if local.checkpoints.needsMeasurement(now: context.now) {
            local.checkpoints.measure(local.log, local.resources, &context)
        }
        if local.log.needsTick(now: context.now) { tick() }
        if isLeading { lead() }
        local.checkpoints.advance(local.roster.known.membership, &local.log, &context)
        if !retired.isEmpty, retired[0].releaseMemory() { retired.removeFirst() }
    }

    /// Runs the timers of Paxos. Turns that only serve requests or replicate entries skip this.
    @inline(never) private mutating func tick() {
        if let output = local.log.watchDamage(&context) { execute([output]) }
        stepPaxos(.tick(clocks.wall))
        local.roster.observe(&local.log, &context)
    }

    /// Runs the leader's phases of a turn. `leader` can become nil in any step of Paxos.
    private mutating func lead() {
        while let (step, isLast) = leader?.supervise(local, &context) {
            if step == .observe, local.reach.isSurveyDue(context.now) { surveyReach() }
            if step == .observe { clocks.correctDate(local.roster.known.membership, &context) }
            if isLast { break }
        }
        if let tag = leader?.beginReads(&tags, local, &context) { stepPaxos(.readIndex(tag)) }
        leader?.finishReads(local, &context)
        while local.log.acceptsEntry(undecidedBelow: Self.entriesInFlight),
            let (tag, entry) = leader?.nextEntry(&tags, &context)
        {
            stepPaxos(.propose(tag, entry))
        }
        leader?.endTurn(local, &context)
    }

    mutating func handle(_ event: NodeEvent) {
        switch event {
        case .start(let inventory):
            local.checkpoints.prepareStart(inventory)
            execute(local.log.segments.start(local.resources.shareOfLog(in: inventory)))
        case .disk(let operation, let result) where local.checkpoints.owns(operation):
            resume(from: local.checkpoints.complete(operation, result, &local.log, &context))
        case .disk(let operation, let result):
            execute(local.log.segments.completed(operation, result, now: context.now))
        case .frame(let peer, let frame): receive(frame, from: peer)
        case .connected(let peer, let version): context.versions[peer] = version
        case .clientKey(let connection, let key): local.clients.authenticate(connection, key: key)
        case .disconnected(let peer):
            // The peer may return with another release.
            context.versions[peer] = nil
            if case .master(let master) = peer {
                local.log.paxos?.suspendLease(now: context.now)
                clocks.note(nil, of: master)
            }
            leader?.disconnect(peer, now: context.now)
            if case .client(let connection) = peer { local.clients.close(connection, &context) }
        case .stop: local.log.segments.expediteMark()
        case .measure(let scope): context.effects.append(.measured(measures(scope)))
        case .surroundings(let facts): local.resources.update(facts, &local.log.segments)
        }
    }

    // MARK: The log on disk

    private mutating func execute(_ outputs: [LogOutput]) {
        for output in outputs where !context.isHalted {
            switch output {
            case .disk(let effect): context.effects.append(.disk(effect))
            case .identified: resume(from: local.checkpoints.start(&local.log, &context))
            case .replayed(let record): local.log.replay(record, &context)
            case .damaged(let damage): local.log.replay(damage, &context)
            case .ready:
                joinPaxos()
                local.log.reportDamage(&context)
                // Entries that are known to be chosen are applied before any message is handled.
                stepPaxos(.tick(clocks.wall))
            case .durable(let number):
                if let ticket = local.log.ticket(of: number) {
                    stepPaxos(.persisted(through: ticket))
                }
            case .superblockWritten:
                local.log.discardDamaged(&context)
                joinPaxos()
            case .failed(let failure):
                context.halt("the log failed: \(failure); check this master's directory and disk")
            case .placed: break
            }
        }
    }

    /// Continues from a checkpoint that was read at the start, or fetched from other masters.
    private mutating func resume(from checkpoint: LoadedCheckpoint?) {
        switch checkpoint {
        case nil: break
        case .started(let masters): local.roster.replace(masters)
        case .absent:
            local.roster.replace(KnownMasters(local.configuration))
            execute(local.log.startReplay(from: nil, base: .none))
        case .own(let state, let masters, let base, let manifest):
            context.metadata = state
            local.roster.replace(masters)
            execute(local.log.startReplay(from: manifest, base: base))
        case .fetched(let state, let masters, let ballot, let plan):
            context.metadata = state
            local.roster.replace(masters)
            execute(local.log.install(plan, ballot, masters))
            local.announce(&context)
            context.report("installed the downloaded checkpoint of slot \(plan.slot)")
        }
    }

    // MARK: Paxos

    private mutating func joinPaxos() {
        local.log.join(local.roster.known.membership, &context)
        local.announce(&context)
    }

    mutating func stepPaxos(_ event: PaxosEvent) {
        // While Paxos is paused, drop all events but `persisted`. Their senders repeat them.
        if local.checkpoints.pausesPaxos { guard case .persisted = event else { return } }
        execute(local.log.paxos?.step(event, now: context.now) ?? [])
    }

    /// Changes the membership or transfers the leadership. `origin` receives the result.
    mutating func order(_ order: MasterOrder, from origin: ReplyAddress? = nil) {
        orderOrigin = origin
        stepPaxos(.order(tags.next(), order))
    }

    private mutating func execute(_ effects: [PaxosEffect]) {
        for effect in effects where !context.isHalted {
            switch effect {
            case .persist(let record, let ticket): local.log.append(record, ticket)
            case .send(let master, let message): local.log.send(message, to: master, &context)
            case .chosen(let entry): apply(entry)
            case .becameLeader(let ballot): startLeading(ballot)
            case .stoppedLeading: stopLeading()
            case .readReady(let tag, _): leader?.requests.queries.confirmReads(tag)
            case .readFailed(let tag): leader?.failReads(tag, &context)
            case .proposalFailed(let tag): leader?.failEntry(tag, &context)
            case .ordered(_, let refusal):
                guard let origin = orderOrigin.take() else { break }
                context.reply(refusal.map(Outcome.refused) ?? .done, to: origin)
            case .diverged(let slot):
                context.halt(
                    "the log entry in slot \(slot) differs between masters, so a directory was "
                        + "copied or predates a restore. If the other masters have a leader, move "
                        + "this one's directory away and start it on an empty one; "
                        + MasterServer.mustStayDown)
            }
        }
    }

    private mutating func startLeading(_ ballot: Ballot) {
        context.report("this master leads in ballot \(ballot)")
        context.logTime = max(context.metadata.time, clocks.wall)
        leader = Leader(ballot, local.configuration, &context)
        local.reach.resetSurvey()
        leader?.upgrade(local, &context)
        witness.recordElection(lastLed: local.roster.lastLed, &context)
        let held = context.metadata.restore.heldCount
        guard held > 0 else { return }
        context.report(
            "the metadata was restored from a dump, and \(held) replica sets are offline; "
                + "start all chunk servers, then run martlet meta adopt", isAlarm: true)
    }

    private mutating func stopLeading() {
        context.report("this master stopped leading")
        guard let old = leader.take() else { return }
        retired.append(old.supervisor)
        context.endLeadership()
        for waiter in old.waiters { context.reply(.retry, to: waiter) }
    }

    // MARK: Chosen entries

    private mutating func apply(_ entry: ChosenEntry) {
        switch entry.body {
        case .begin(let wall):
            guard !local.roster.known.missedRestore(before: entry.ballot) else {
                return context.halt(
                    "the other masters were restored from a dump, and this one was not: "
                        + MasterServer.mustStayDown)
            }
            witness.noteElection(at: context.metadata.time)
            _ = context.apply(Command(begin: entry.ballot, wall), slot: entry.slot)
            local.checkpoints.countEntry(bytes: 0)
        case .members(let membership):
            local.roster.follow(membership, at: entry, &local.log, &context)
            local.checkpoints.countEntry(bytes: 0)
        case .commands(let bytes):
            local.checkpoints.countEntry(bytes: bytes.count)
            local.checkpoints.pace.noteWork(bytes: bytes.count, now: context.now)
            do throws(DecodeError) { try applyCommands(ByteReader(bytes), of: entry) } catch {
                // Another release wrote the entry. Skipping it would make this master diverge.
                context.halt(
                    "cannot decode the log entry in slot \(entry.slot) (\(error)); run the "
                        + "same release as the other masters")
            }
            if local.roster.lastLed != nil {
                witness.observe(context.metadata.time, now: context.now)
            }
        }
    }

    private mutating func applyCommands(_ reader: consuming ByteReader, of entry: ChosenEntry)
        throws(DecodeError)
    {
        let now = context.now
        var origins = (leader?.requests.takeChosen(entry.tag, now: now) ?? []).makeIterator()
        var isCheckpoint = false
        for _ in 0..<(try reader.read(UInt32.self)) {
            let command = try Command(from: &reader)
            let outcome = context.apply(command, slot: entry.slot)
            if case .postponeDeadlines(let jump) = command.action { witness.account(for: jump) }
            if case .checkpoint = command.action { isCheckpoint = true }
            leader?.didApply(command.action, outcome, origins.next(), local, &context)
        }
        try reader.finish()
        guard isCheckpoint else { return }
        local.checkpoints.capture(context.metadata, local.roster.known, at: entry.slot, local.log)
    }
}

extension Command {
    /// The command for the first entry of a ballot.
    init(begin ballot: Ballot, _ time: Timestamp) {
        self.init(time: time, action: .begin(round: ballot.round, leader: ballot.node))
    }
}
