// Loads, writes, compares and transfers the checkpoints of the metadata (M15, M16).
//
// All masters take a checkpoint at the slot of a `checkpoint` command. Each encodes a copy of the
// state, a part in each turn. A master that lacks entries which the others have discarded fetches
// their checkpoint. It needs no leader for that, because a checkpoint has only chosen entries.
//
// Invariants:
//  1. A checkpoint takes effect in one step, when its manifest is durable. The manifest has the
//     acceptor's state and a log position. All later entries are stored after that position.
//  2. A fetched checkpoint is installed only if it is ahead of all applied entries. This master
//     also adopts the source's promise if higher, because older leaders may lack those entries.
//  3. A master with a damaged log writes no checkpoint.

import Base
import Consensus
import FileTree
import LogStore
import MasterState
import Supervisor
import Wire

/// The result of loading a checkpoint from the local disk or from another master.
indirect enum LoadedCheckpoint {
    case absent
    /// Only the membership has been loaded, which suffices to redirect clients to other masters.
    case started(KnownMasters)
    case own(MasterState, KnownMasters, PaxosBase, CheckpointManifest)
    case fetched(MasterState, KnownMasters, Ballot, CheckpointPlan)
}

struct Checkpointer: Sendable {
    private struct Loading: Sendable {
        let base: PaxosBase
        let masters: KnownMasters
        var decoder = CheckpointDecoder()
    }

    private struct Writing: Sendable {
        let base: PaxosBase
        let masters: KnownMasters
        let position: LogPosition
        /// Recovery from this checkpoint needs the log up to and including this record.
        let lastRecord: LogNumber
        /// The checkpoint's encoder; nil once the whole state is encoded.
        var encoder: CheckpointEncoder?
    }

    private var schedule: CheckpointSchedule
    /// The last measurement, with its expiry; nil until the schedule has its minimum.
    @Indirect private var measured: (usage: CheckpointSchedule.Usage, until: Instant)?
    private var files: CheckpointFiles
    private var inventory: DiskInventory?
    @Indirect private var loading: Loading?
    /// The state after a `checkpoint` command that was applied in this turn.
    @Indirect private var captured: (slot: Slot, state: MasterState, masters: KnownMasters)?
    @Indirect private var writing: Writing?
    @Indirect private var fetch: CheckpointFetch?
    var pace = CheckpointPace()
    private var peers = PeerCheckpoints()
    private var pages = PageServer()
    /// The size of all checkpoints that this process has completed.
    private(set) var writtenBytes: UInt64 = 0

    init(_ configuration: MasterConfiguration) {
        files = CheckpointFiles(smallBound: configuration.smallCheckpointBlocks)
        schedule = CheckpointSchedule(
            entries: configuration.checkpointEntries, bytes: configuration.checkpointBytes)
    }

    /// The durable checkpoints, newest first.
    var marks: [CheckpointMark] { files.manifests.map(\.mark) }
    var newestSlot: Slot { files.manifests.first?.plan.slot ?? .none }
    var blockCount: Int { files.newestBlockCount }
    /// When the encoder can continue; nil if it is idle or waits for the disk.
    var wakeTime: Instant? { files.hasRoom && writing?.encoder != nil ? pace.nextSlice : nil }
    /// Whether Paxos must leave the log unchanged, because a fetched checkpoint is being installed.
    var pausesPaxos: Bool { fetch?.pausesPaxos ?? false }

    /// Continues to write, fetch and compare checkpoints. Runs at the end of every turn.
    mutating func advance(
        _ masters: Membership, _ log: inout ReplicatedLog, _ context: inout MasterContext
    ) {
        if captured != nil { beginWriting(&log, &context) }
        if writing != nil { continueWriting(&log, &context) }
        if fetch != nil { continueFetch(&log, &context) }
        // Entries are discarded once two durable checkpoints cover them (M16).
        if let slot = files.olderSlot { log.paxos?.forget(through: slot) }
        guard peers.isCheckDue(context.now), let paxos = log.paxos, !paxos.hasRot else { return }
        peers.compare(marks, paxos, quorum: masters.quorum, &context)
        guard !context.isHalted, fetch == nil, writing == nil, !files.isWriting,
            let (mark, ballot) = peers.neededCheckpoint(paxos, now: context.now)
        else { return }
        context.report(
            "this master lacks log entries that the others have discarded; downloading "
                + "their checkpoint of slot \(mark.slot)")
        fetch = CheckpointFetch(mark, ballot)
        execute(files.begin(&log.segments), &log, &context)
        requestPart(log, &context)
    }

    // MARK: The disk

    mutating func prepareStart(_ inventory: DiskInventory) { self.inventory = inventory }

    /// Begins to load the newest checkpoint, once the log has identified the disk.
    mutating func start(_ log: inout ReplicatedLog, _ context: inout MasterContext)
        -> LoadedCheckpoint?
    {
        guard let inventory = inventory.take() else {
            preconditionFailure("a start without a disk")
        }
        return execute(files.start(inventory, &log.segments), &log, &context)
    }

    func owns(_ operation: DiskOperation) -> Bool { files.owns(operation) }

    mutating func complete(
        _ operation: DiskOperation, _ result: DiskResult, _ log: inout ReplicatedLog,
        _ context: inout MasterContext
    ) -> LoadedCheckpoint? {
        execute(files.completed(operation, result, &log.segments), &log, &context)
    }

    /// Executes the outputs of `files`. Returns the progress of a checkpoint that is loading.
    @discardableResult private mutating func execute(
        _ outputs: [CheckpointOutput], _ log: inout ReplicatedLog, _ context: inout MasterContext
    ) -> LoadedCheckpoint? {
        var result: LoadedCheckpoint?
        for output in outputs where !context.isHalted {
            do throws(DecodeError) { result = try handle(output, &log, &context) ?? result } catch {
                // The remaining outputs belong to the checkpoint that cannot be decoded.
                loading = nil
                return execute(files.reject(&log.segments), &log, &context)
            }
        }
        return result
    }

    private mutating func handle(
        _ output: CheckpointOutput, _ log: inout ReplicatedLog, _ context: inout MasterContext
    ) throws(DecodeError) -> LoadedCheckpoint? {
        switch output {
        case .disk(let effect): context.effects.append(.disk(effect))
        case .loading(let manifest):
            var note = ByteReader(manifest.note)
            loading = try Loading(
                base: PaxosBase(from: &note), masters: KnownMasters(decoding: manifest.plan.head))
            try note.finish()
            return loading.map { .started($0.masters) }
        case .block(let block): try loading?.decoder.add(block[...])
        case .loaded:
            guard let loaded = loading.take(), let manifest = files.manifests.first else { break }
            return .own(try loaded.decoder.finish(), loaded.masters, loaded.base, manifest)
        case .none:
            loading = nil
            return .absent
        case .damaged(let file):
            context.report(
                "the checkpoint in \(file) is damaged; falling back to the other "
                    + "checkpoint or the log; check this master's disk", isAlarm: true)
        case .written(let manifest):
            for block in manifest.plan.blocks { writtenBytes += UInt64(block.length) }
            measured = nil
            if let fetched = fetch.take() {
                schedule.restart()
                return fetched.result
            }
            context.report(
                "wrote the checkpoint of slot \(manifest.plan.slot): "
                    + "\(manifest.plan.blocks.count) blocks")
            log.advertise(marks)
        case .full:
            context.report(
                "cannot write a metadata checkpoint: this master's disk is full, or the "
                    + "metadata is too large; free space on the disk, or delete files in the cell",
                isAlarm: true)
            (writing, fetch) = (nil, nil)
        case .page(let operation, let bytes): pages.complete(operation, bytes, &context)
        case .failed(let failure):
            context.halt("the log failed: \(failure); check this master's directory and disk")
        }
        return nil
    }

    // MARK: Writing

    mutating func countEntry(bytes: Int) { schedule.countEntry(bytes: bytes) }

    func needsMeasurement(now: Instant) -> Bool {
        schedule.hasMinimum && !files.isWriting && now >= measured?.until ?? now
    }

    /// Measures the log. A follower that cannot afford a longer one tells the leader.
    mutating func measure(
        _ log: ReplicatedLog, _ resources: ResourceWatch, _ context: inout MasterContext
    ) {
        let usage = CheckpointSchedule.Usage(files.manifests, log.segments, resources)
        measured = (usage, context.now + Limits.masterHeartbeat)
        guard schedule.isUrgent(usage), let paxos = log.paxos,
            let leader = paxos.leaderHint(now: context.now), leader != context.id,
            context.isConnected(.master(leader)),
            let mark = paxos.peers(now: context.now).first(where: { $0.id == leader })?.checkpoints
                .first
        else { return }
        context.send(.master(leader), CheckpointMessage.due(after: mark).frame)
    }

    /// On the leader: proposes a checkpoint once the log has grown enough.
    func proposeIfDue(_ context: inout MasterContext) {
        if let usage = measured?.usage, schedule.isDue(usage) { propose(&context) }
    }

    /// On the leader: replies with a checkpoint to dump. Proposes one if none covers `slot`.
    func offer(covering slot: Slot, to client: ReplyAddress, _ context: inout MasterContext) {
        if let newest = marks.first, newest.slot >= slot {
            return context.reply(.checkpoint(newest), to: client)
        }
        propose(&context)
        context.reply(.retry, to: client)
    }

    private func propose(_ context: inout MasterContext) {
        guard !context.proposals.isPending(.checkpoint), !files.isWriting, captured == nil else {
            return
        }
        context.submit(.checkpoint, for: .checkpoint)
    }

    /// Keeps a copy of the state after an entry with a `checkpoint` command.
    mutating func capture(
        _ state: MasterState, _ masters: KnownMasters, at slot: Slot, _ log: ReplicatedLog
    ) {
        schedule.restart()
        measured = nil
        // A joining master does not know the first membership, so its checkpoint would differ.
        guard !files.isWriting, fetch == nil, log.paxos?.hasRot == false,
            masters.membership != .none
        else { return }
        captured = (slot, state, masters)
    }

    private mutating func beginWriting(_ log: inout ReplicatedLog, _ context: inout MasterContext) {
        guard let (slot, state, masters) = captured.take(), let base = log.paxos?.base(at: slot)
        else { return }
        var position = log.segments.position
        position.number = log.lastRecord
        log.rewriteEntries(above: slot)
        pace = CheckpointPace()
        writing = Writing(
            base: base, masters: masters, position: position, lastRecord: log.lastRecord,
            encoder: CheckpointEncoder(state))
        execute(files.begin(&log.segments), &log, &context)
    }

    private mutating func continueWriting(
        _ log: inout ReplicatedLog, _ context: inout MasterContext
    ) {
        let items = files.hasRoom ? pace.takeSlice(now: context.now) : 0
        switch writing?.encoder?.advance(items: items) {
        case .block(let block): execute(files.add(block, &log.segments), &log, &context)
        case .end: writing?.encoder = nil
        case .more, nil: break
        }
        guard writing?.encoder == nil, let done = writing,
            log.segments.durable >= done.lastRecord || !log.segments.isWriting
        else { return }
        writing = nil
        let plan = files.plan(slot: done.base.slot, entry: done.base.hash, head: done.masters.bytes)
        writeManifest(plan, done.base, done.position, &log, &context)
    }

    private mutating func writeManifest(
        _ plan: CheckpointPlan, _ base: PaxosBase, _ position: LogPosition,
        _ log: inout ReplicatedLog,
        _ context: inout MasterContext
    ) {
        var note = ByteWriter(capacity: 64)
        base.encode(into: &note)
        execute(
            files.finish(plan, note: note.bytes, position: position, &log.segments), &log, &context)
    }

    // MARK: Transfers

    mutating func serve(
        _ page: CheckpointPage, _ log: inout ReplicatedLog, _ context: inout MasterContext
    ) {
        pages.serve(page, &files, &log.segments, &context)
    }

    mutating func receive(
        _ message: CheckpointMessage, from master: MasterID, _ log: inout ReplicatedLog,
        _ context: inout MasterContext
    ) {
        if case .need(let mark, let part, let offset) = message {
            let page = CheckpointPage(
                receiver: .master(master), mark: mark, part: part, offset: offset)
            return serve(page, &log, &context)
        }
        if case .due(let mark) = message {
            if mark == marks.first, schedule.hasMinimum { schedule.request() }
            return
        }
        guard let (block, needsMore) = fetch?.receive(message, &context) else { return }
        if let block { execute(files.add(block, &log.segments), &log, &context) }
        if needsMore { requestPart(log, &context) }
    }

    private mutating func continueFetch(_ log: inout ReplicatedLog, _ context: inout MasterContext)
    {
        switch fetch?.advance(&log, now: context.now) {
        case .abandon: abandonFetch()
        case .request: requestPart(log, &context)
        case .commit(let plan, let base, let position):
            writeManifest(plan, base, position, &log, &context)
        case nil: break
        }
    }

    private mutating func requestPart(_ log: ReplicatedLog, _ context: inout MasterContext) {
        let hasRoom = files.hasRoom
        if fetch?.request(hasRoom: hasRoom, log, &context) == false { abandonFetch() }
    }

    private mutating func abandonFetch() {
        fetch = nil
        files.abandon()
    }
}
