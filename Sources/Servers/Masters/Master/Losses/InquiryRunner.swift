// Checks the chunks of the sets that have an inquiry, and proposes the verdicts (L1, L4).
//
// A *pass* visits all chunks once, and then closes the inquiries that preceded it. A set that does
// not answer waits for the next pass. The chunks that clients wait for are checked first. This
// state is not replicated: a new leader begins a new pass.
//
// Invariants:
//  1. An inquiry is closed only after the verdicts on all its failed chunks are in the log.
//  2. Each step does bounded work, and a cell without inquiries does none.
import Base
import DequeModule
import FileTree
import MasterState
import Supervisor
import Wire

struct InquiryRunner: Sendable {
    private struct Pass: Sendable {
        let asOf: Slot
        var cursor = ChunkCursor.start
        var visits = 0
        var unanswered: Set<SetID> = []
        /// The chunks that only a later time in `intactBefore` can clear.
        var undecided: [RecordedChunk] = []
        /// The next inquiry to close, and whether one was closed.
        var closing = SetID.none
        var hasClosed = false
    }

    private struct Check: Sendable {
        let chunk: RecordedChunk
        let inquiry: Inquiry
        let question: Prober.Question
        /// A client waits for the verdict.
        let isAwaited: Bool
    }

    /// The most files, layers or inquiries that one step examines.
    private static let stride = 4_096
    private static let stepPause = Interval.milliseconds(10)
    /// The pause between two passes doubles while they close no inquiry.
    private static let passPause = (first: Interval.milliseconds(250), last: Interval.seconds(30))

    var prober = Prober()
    private var pass: Pass?
    private var batch: [Check] = []
    private var awaited: [LayoutChunk] = []
    private var intactBefore: [Inquiry: Timestamp] = [:]
    private var proposals = Deque<Verdicts>()
    private var (nextStep, nextPass, pause) = (Instant.zero, Instant.zero, passPause.first)
    /// The inquiry at which the search for a serving set continues.
    private var polled = SetID.none

    var wakeTime: Instant? { prober.wakeTime ?? (pass == nil && awaited.isEmpty ? nil : nextStep) }

    /// An upper bound on the files and layers that are not checked yet.
    func unchecked(_ state: MasterState) -> Int {
        guard !state.doubts.inquiries.isEmpty else { return 0 }
        return max(
            1, state.tree.inodeSlots.count + state.tree.layers.frozenCount - (pass?.visits ?? 0))
    }

    /// Answers a client, and has the pending chunks checked next. The client asks again.
    mutating func verdicts(on places: [LayoutChunk], _ state: MasterState) -> [ChunkVerdict] {
        places.map { place in
            let verdict = state.verdict(on: place)
            if verdict == .pending, awaited.count < ProbeRequest.limit / 2, !awaited.contains(place)
            {
                awaited.append(place)
            }
            return verdict
        }
    }

    /// A proposal that has failed may have had verdicts of the pass.
    mutating func finishProposal(isApplied: Bool) { if !isApplied { self = InquiryRunner() } }

    mutating func step(_ cluster: LiveCluster, _ context: inout MasterContext) {
        guard !context.metadata.doubts.inquiries.isEmpty else {
            self = InquiryRunner()
            return
        }
        guard prober.advance(&context) else { return }
        if !batch.isEmpty { finishBatch(context.metadata) }
        guard context.now >= nextStep else { return }
        nextStep = context.now + Self.stepPause
        guard !context.proposals.isPending(.verdicts) else { return }
        if let verdicts = proposals.popFirst() {
            return context.submit(.judge(verdicts), for: .verdicts)
        }
        prober = Prober()
        addAwaited(cluster, context)
        if pass == nil { beginPass(cluster, context) }
        continuePass(cluster, context)
        _ = prober.advance(&context)
    }

    // MARK: Choosing chunks

    private mutating func addAwaited(_ cluster: LiveCluster, _ context: MasterContext) {
        var empty = Verdicts(asOf: context.metadata.applied)
        for place in exchange(&awaited, with: []) where context.metadata.inquiry(into: place) != nil
        {
            // Nothing can be read from a chunk beyond the end of its file.
            if let chunk = context.metadata.tree.recordedChunk(place), chunk.length > 0 {
                _ = add(chunk, isAwaited: true, cluster, context)
            } else if !place.chunk.isShard {
                empty.chunks.append(JudgedChunk(place: place, verdict: .intact))
            }
        }
        if !empty.chunks.isEmpty { proposals.append(empty) }
    }

    private mutating func beginPass(_ cluster: LiveCluster, _ context: MasterContext) {
        guard context.now >= nextPass else { return }
        nextPass = context.now + Self.passPause.first
        let sets = context.metadata.doubts.inquiries.elements(from: polled).prefix(Self.stride)
            .map(\.key)
        polled = sets.count < Self.stride ? .none : sets[sets.count - 1]
        guard sets.contains(where: { cluster.configuration(ofServing: $0) != nil }) else { return }
        pass = Pass(asOf: context.metadata.applied)
    }

    private mutating func continuePass(_ cluster: LiveCluster, _ context: MasterContext) {
        guard var current = pass.take() else { return }
        let state = context.metadata
        if case .end = current.cursor { return conclude(current, state, now: context.now) }
        for _ in 0..<Self.stride where !prober.isFull {
            let chunks = state.tree.nextChunks(&current.cursor) {
                state.inquiry(into: $0) != nil && !current.unanswered.contains($0.set)
            }
            for chunk in chunks where !add(chunk, isAwaited: false, cluster, context) {
                current.unanswered.insert(chunk.place.set)
            }
            current.visits += 1
            if case .end = current.cursor { break }
        }
        pass = current
    }

    /// Returns false if the chunk's set cannot answer now.
    private mutating func add(
        _ chunk: RecordedChunk, isAwaited: Bool, _ cluster: LiveCluster, _ context: MasterContext
    ) -> Bool {
        guard let inquiry = context.metadata.inquiry(into: chunk.place),
            let primary = cluster.configuration(ofServing: chunk.place.set)?.primary
        else { return false }
        let question = Prober.Question(probe: inquiry.probe(chunk, context.metadata), disk: primary)
        batch.append(
            Check(chunk: chunk, inquiry: inquiry, question: question, isAwaited: isAwaited))
        prober.add(question)
        return true
    }

    // MARK: Verdicts

    private mutating func finishBatch(_ state: MasterState) {
        var judged: [JudgedChunk] = []
        for check in exchange(&batch, with: []) {
            let (chunk, inquiry) = (check.chunk, check.inquiry)
            guard let facts = prober[check.question], facts.presence != .unknown,
                state.doubts.inquiries[inquiry.key] == inquiry
            else {
                if !check.isAwaited { pass?.unanswered.insert(inquiry.key) }
                continue
            }
            let time = max(
                intactBefore[inquiry] ?? .zero, inquiry.intactTime(provedBy: chunk, facts))
            if time > .zero { intactBefore[inquiry] = time }
            let verdict = inquiry.verdict(
                on: chunk, facts, intactBefore: time,
                lacksWrites: state.cluster.hasLoss(inquiry.key))
            if verdict == .pending {
                if !check.isAwaited { pass?.undecided.append(chunk) }
            } else if verdict != .intact || check.isAwaited {
                judged.append(JudgedChunk(place: chunk.place, verdict: verdict))
            }
        }
        // A batch exceeds `ProbeRequest.limit` by at most the chunks of one step of the cursor.
        if !judged.isEmpty { proposals.append(Verdicts(asOf: state.applied, chunks: judged)) }
    }

    /// Makes one step at the end of a pass: it judges undecided chunks, or else closes inquiries.
    private mutating func conclude(_ ended: consuming Pass, _ state: MasterState, now: Instant) {
        var verdicts = Verdicts(asOf: ended.asOf)
        for _ in 0..<Verdicts.limit {
            guard let chunk = ended.undecided.popLast() else { break }
            guard let inquiry = state.doubts.inquiries[chunk.place.set],
                !ended.unanswered.contains(inquiry.key),
                chunk.lastWrite >= intactBefore[inquiry] ?? .zero
            else { continue }
            verdicts.chunks.append(JudgedChunk(place: chunk.place, verdict: .doubtful))
        }
        var isLast = false
        if ended.undecided.isEmpty {
            let next = Array(
                state.doubts.inquiries.elements(from: ended.closing).prefix(Verdicts.limit))
            verdicts.closed = next.filter { $0.opened <= ended.asOf }.map(\.key)
                .filter { !ended.unanswered.contains($0) }
            ended.closing = SetID(rawValue: (next.last?.key.rawValue ?? 0) + 1)
            ended.hasClosed = ended.hasClosed || !verdicts.closed.isEmpty
            isLast = next.count < Verdicts.limit
        }
        if verdicts != Verdicts(asOf: ended.asOf) { proposals.append(verdicts) }
        guard isLast else {
            pass = ended
            return
        }
        pause = ended.hasClosed ? Self.passPause.first : min(pause * 2, Self.passPause.last)
        nextPass = now + pause
    }
}
