// The download of a checkpoint from other masters. Every part is verified against its hash.

import Base
import Consensus
import LogStore
import MasterState
import Supervisor
import Wire

struct CheckpointFetch: Sendable {
    enum Step {
        case request, abandon
        /// The download is complete, and the caller must write the checkpoint's manifest.
        case commit(CheckpointPlan, PaxosBase, LogPosition)
    }

    private enum Phase: Sendable {
        case downloading
        /// Paxos is paused, and its pending records are being written.
        case draining
        /// The entries after the checkpoint's slot are being appended again, from this position.
        case rewriting(LogPosition)
        case committing
    }

    private let mark: CheckpointMark
    /// The highest ballot that the source master has promised. No entry of the checkpoint was
    /// chosen in a later ballot.
    private let ballot: Ballot
    private var phase = Phase.downloading
    private var head: (plan: CheckpointPlan, masters: KnownMasters)?
    /// The part that is being downloaded, and its bytes so far.
    private var part = CheckpointPart.plan
    private var bytes: [UInt8] = []
    private var decoder = CheckpointDecoder()
    private var state: MasterState?
    /// The time of the last request; nil while the disk has to write earlier blocks first.
    private var requested: Instant?
    /// The number of failed requests. After each, another master becomes the source.
    private var failures = 0

    init(_ mark: CheckpointMark, _ ballot: Ballot) { (self.mark, self.ballot) = (mark, ballot) }

    var pausesPaxos: Bool { if case .downloading = phase { false } else { true } }

    var result: LoadedCheckpoint? {
        guard let state, let head else { return nil }
        return .fetched(state, head.masters, ballot, head.plan)
    }

    mutating func advance(_ log: inout ReplicatedLog, now: Instant) -> Step? {
        if case .downloading = phase {
            guard mark.slot > log.paxos?.delivered ?? .none else { return .abandon }
            guard state != nil else {
                guard let requested else { return .request }
                guard now >= requested + Limits.checkpointRetry else { return nil }
                failures += 1
                return .request
            }
            if log.paxos?.isLeadingOrTrying == false { phase = .draining }
        }
        guard let (plan, masters) = head, !log.segments.isWriting else { return nil }
        if case .draining = phase {
            let last = log.lastRecord
            phase = .rewriting(log.segments.position)
            log.rewriteEntries(above: plan.slot, following: plan.entry)
            guard log.lastRecord == last else { return nil }
        }
        guard case .rewriting(let position) = phase,
            let base = log.paxos?.base(after: plan.slot, plan.entry, ballot, masters.started)
        else { return nil }
        phase = .committing
        return .commit(plan, base, position)
    }

    /// Requests the next page. Returns false if no master has the checkpoint any more.
    mutating func request(hasRoom: Bool, _ log: ReplicatedLog, _ context: inout MasterContext)
        -> Bool
    {
        requested = hasRoom ? context.now : nil
        guard hasRoom, let peers = log.paxos?.peers(now: context.now) else { return true }
        let sources = peers.filter { $0.isUp && $0.checkpoints.contains(mark) }
        guard !sources.isEmpty else { return false }
        let need = CheckpointMessage.need(mark, part, offset: UInt32(bytes.count))
        context.send(.master(sources[failures % sources.count].id), need.frame)
        return true
    }

    /// Processes a downloaded page, and returns the block that it completes, if any. Returns nil
    /// for an unexpected or damaged reply; the page is then requested again after a timeout.
    mutating func receive(_ reply: CheckpointMessage, _ context: inout MasterContext)
        -> (block: [UInt8]?, needsMore: Bool)?
    {
        if case .gone(mark) = reply { bytes = [] }
        guard case .page(mark, part, let offset, let length, let page) = reply, state == nil,
            Int(offset) == bytes.count, !page.isEmpty
        else { return nil }
        bytes += page
        guard bytes.count == Int(length) else { return (nil, true) }
        let whole = exchange(&bytes, with: [])
        if head == nil, ShortHash(of: whole) == mark.root,
            let plan = try? CheckpointPlan(decoding: whole[...]), plan.slot == mark.slot,
            !plan.blocks.isEmpty, let masters = try? KnownMasters(decoding: plan.head)
        {
            (head, part) = ((plan, masters), CheckpointPart(rawValue: 0))
            return (nil, true)
        }
        guard let blocks = head?.plan.blocks,
            ShortHash(of: whole) == blocks[Int(part.rawValue)].hash
        else {
            context.report(
                "another master sent a damaged part of the checkpoint of slot "
                    + "\(mark.slot); requesting the part again", isAlarm: true
            )
            failures += 1
            return nil
        }
        part = CheckpointPart(rawValue: part.rawValue + 1)
        do throws(DecodeError) {
            try decoder.add(whole[...])
            if Int(part.rawValue) == blocks.count { state = try decoder.finish() }
            return (whole, state == nil)
        } catch {
            // The hash is correct, so another release wrote the checkpoint.
            context.halt(
                "cannot decode the checkpoint of slot \(mark.slot) (\(error)); run the "
                    + "same release as the other masters")
            return nil
        }
    }
}
