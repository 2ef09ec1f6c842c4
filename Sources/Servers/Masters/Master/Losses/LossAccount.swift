// The one account of the ranges that cannot be read, whatever the cause (L6, decision 0077).
//
// When the evidence changes, a *pass* visits all inode slots. The account then cycles over the
// slots that it has found, and examines those again whose files have changed. This state is not
// replicated: a new leader begins a new pass.
//
// Invariants:
//  1. Each step does bounded work, and a cell without evidence does none.
//  2. A slot counts as unchecked until the running disks have answered for its present files.
//  3. Only a clone can bring a lost layer to another slot. That slot is then examined too.
import Base
import FileTree
import MasterState
import Supervisor
import Wire

struct LossAccount: Sendable {
    private struct Finding: Keyed, Sendable {
        /// The inode slot.
        let key: Int
        /// The hash of the examined versions; nil if a disk has not answered.
        let signature: Int?
        let ranges: [LostRange]
        let weakened: [ChunkID]

        var fileCount: Int { Set(ranges.filter { $0.kind != .unavailable }.map(\.inode)).count }
    }

    /// The most slots and layers that one step examines.
    private static let stride = 4_096
    private static let stepPause = Interval.milliseconds(10)
    private static let cyclePause = Interval.milliseconds(250)
    /// The time after which an encoding that has failed is offered again.
    private static let roundPause = Interval.seconds(10)
    /// A cursor has a slot above these bits, and the position of a range of that slot in them.
    private static let rangeBits: UInt64 = 24

    var prober = Prober()
    private var evidence = LossEvidence()
    /// The slots that the pass has yet to visit, and whether another pass must follow.
    private var unvisited = 0..<0
    private var isPassDue = false
    private var clones: [Int] = []
    private var findings = OrderedTable<Finding>()
    private var (fileCount, unansweredCount) = (0, 0)
    private var batch: [(slot: Int, versions: [FileVersion])] = []
    private var cycleCursor = 0
    /// The slots with weakened stripes, the stripes that this round has yet to offer, and its end.
    private var weakSlots: Set<Int> = []
    private var encodings: [ChunkID] = []
    private var nextRound = Instant.zero
    private var (nextStep, nextCycle) = (Instant.zero, Instant.zero)

    var wakeTime: Instant? {
        prober.wakeTime ?? (unvisited.isEmpty && clones.isEmpty && batch.isEmpty ? nil : nextStep)
    }

    /// Whether `step` has anything to do.
    func isDue(now: Instant) -> Bool { now >= nextCycle || wakeTime != nil }

    mutating func noteClones(_ files: [InodeID]) {
        if evidence != LossEvidence() { clones += files.map { Int($0.slot) } }
    }

    // MARK: Examining files

    mutating func step(_ supervisor: Supervisor, _ context: inout MasterContext) {
        guard prober.advance(&context) else { return }
        if !batch.isEmpty { finishBatch(supervisor.cluster, context) }
        guard context.now >= nextStep else { return }
        (nextStep, prober) = (context.now + Self.stepPause, Prober())
        let isCycleDue = context.now >= nextCycle
        if isCycleDue { observe(supervisor, context) }
        if unvisited.isEmpty, exchange(&isPassDue, with: false) {
            unvisited = context.metadata.tree.inodeSlots
        }
        var work = 0
        while work < Self.stride, !prober.isFull,
            let slot = clones.popLast() ?? unvisited.popFirst()
        {
            work += examine(slot, isForced: true, supervisor.cluster, context)
        }
        if isCycleDue, work == 0 { cycle(supervisor.cluster, context) }
        _ = prober.advance(&context)
    }

    private mutating func observe(_ supervisor: Supervisor, _ context: MasterContext) {
        let new = LossEvidence(supervisor, context)
        if new == LossEvidence() {
            self = LossAccount()
        } else if exchange(&evidence, with: new) != new {
            isPassDue = true
        }
        nextCycle = context.now + Self.cyclePause
    }

    private mutating func cycle(_ cluster: LiveCluster, _ context: MasterContext) {
        let slots = findings.elements(from: cycleCursor).prefix(Self.stride).map(\.key)
        var work = 0
        for slot in slots {
            guard work < Self.stride, !prober.isFull else {
                cycleCursor = slot
                return
            }
            work += examine(slot, isForced: false, cluster, context)
        }
        cycleCursor = slots.count < Self.stride ? 0 : slots[slots.count - 1] + 1
    }

    private func versions(at slot: Int, _ state: MasterState) -> [FileVersion]? {
        state.tree.versions(at: slot) { ChainDamage.mayAffect($0, evidence, state) }
    }

    /// Adds a slot to the batch if that is needed. Returns the work that this took.
    private mutating func examine(
        _ slot: Int, isForced: Bool, _ cluster: LiveCluster, _ context: MasterContext
    ) -> Int {
        guard let versions = versions(at: slot, context.metadata) else {
            replace(slot, with: nil)
            return 1
        }
        if isForced || findings[slot]?.signature != versions.hashValue {
            for question in ranges(of: versions, cluster, context).damage.open {
                prober.add(question)
            }
            batch.append((slot, versions))
        }
        return versions.reduce(1) { $0 + $1.chains.count }
    }

    private func ranges(
        of versions: [FileVersion], _ cluster: LiveCluster, _ context: MasterContext
    )
        -> (ranges: [LostRange], damage: ChainDamage)
    {
        var (damage, all) = (ChainDamage(evidence, cluster, context, prober), [LostRange]())
        for version in versions {
            for var range in version.chains.flatMap({ damage.ranges(of: version.inode, $0) }) {
                range.isDeleted = version.isDeleted
                all.append(range)
            }
        }
        return (all, damage)
    }

    private mutating func finishBatch(_ cluster: LiveCluster, _ context: MasterContext) {
        for (slot, versions) in exchange(&batch, with: []) {
            let (found, damage) = ranges(of: versions, cluster, context)
            // The deleted copy of a layer that has moved meanwhile would count as lost.
            let isValid =
                damage.open.isEmpty
                && self.versions(at: slot, context.metadata)?.map(\.chains)
                    == versions.map(\.chains)
            let finding = Finding(
                key: slot, signature: isValid ? versions.hashValue : nil,
                ranges: isValid ? found : findings[slot]?.ranges ?? [],
                weakened: isValid ? damage.weakened : [])
            replace(slot, with: finding)
        }
    }

    private mutating func replace(_ slot: Int, with new: Finding?) {
        if let old = findings.remove(slot) {
            fileCount -= old.fileCount
            weakSlots.remove(slot)
            if old.signature == nil { unansweredCount -= 1 }
        }
        guard let new else { return }
        findings.insert(new)
        fileCount += new.fileCount
        if !new.weakened.isEmpty { weakSlots.insert(slot) }
        if new.signature == nil { unansweredCount += 1 }
    }

    // MARK: Queries

    /// A new encoding gives parity to the blocks beside lost rows (E22).
    mutating func takeEncoding(now: Instant) -> LayerJob? {
        guard !weakSlots.isEmpty else { return nil }
        if encodings.isEmpty, now >= nextRound {
            encodings = Set(weakSlots.flatMap { findings[$0]?.weakened ?? [] }).sorted()
        }
        guard let layer = encodings.popLast() else { return nil }
        nextRound = now + Self.roundPause
        return .encode(layer)
    }

    private func unchecked(_ supervisor: Supervisor, _ context: MasterContext) -> Int {
        let isDue =
            isPassDue || evidence.isIncomplete || LossEvidence(supervisor, context) != evidence
        return isDue
            ? context.metadata.tree.inodeSlots.count
            : unvisited.count + clones.count + batch.count + unansweredCount
    }

    /// The reply to `VolumeQuery.lostFiles`.
    func liveFiles(_ supervisor: Supervisor, _ context: MasterContext) -> [InodeID]? {
        guard findings.count <= VolumeQuery.page, unchecked(supervisor, context) == 0 else {
            return nil
        }
        return findings.compactMap { $0.ranges.first { !$0.inode.isHistorical }?.inode }
    }

    /// The first page has the cursor 0. A range disappears as soon as its file has given it up.
    func page(after cursor: UInt64, _ supervisor: Supervisor, _ context: MasterContext) -> LossPage
    {
        let state = context.metadata
        var page = LossPage(
            files: UInt64(fileCount), unchecked: UInt64(unchecked(supervisor, context)))
        var (skipped, work) = (Int(cursor % (1 << Self.rangeBits)), 0)
        for finding in findings.elements(from: Int(cursor >> Self.rangeBits)) {
            let room = work < Self.stride ? LossPage.limit - page.ranges.count : 0
            let first = finding.key == cursor >> Self.rangeBits ? exchange(&skipped, with: 0) : 0
            let versions = versions(at: finding.key, state) ?? []
            work += versions.reduce(1) { $0 + $1.chains.count }
            if !versions.isEmpty, finding.signature != versions.hashValue { page.unchecked += 1 }
            let listed = finding.ranges.dropFirst(first).prefix(room)
            page.ranges += Self.current(listed, in: versions)
            guard room == 0 || first + listed.count < finding.ranges.count else { continue }
            page.next = UInt64(finding.key) << Self.rangeBits + UInt64(first + listed.count)
            break
        }
        let paths = state.tree.anyPaths(of: page.ranges.map(\.inode), limit: LostRange.pathLimit)
        for (index, path) in paths.enumerated() { page.ranges[index].path = path }
        return page
    }

    private static func current(_ ranges: ArraySlice<LostRange>, in versions: [FileVersion])
        -> [LostRange]
    {
        ranges.compactMap { range in
            let index = range.offset / UInt64(Limits.chunk)
            guard let version = versions.first(where: { $0.inode == range.inode }),
                version.chains.contains(where: { $0[0].chunk.index == index })
            else { return nil }
            var range = range
            range.isDeleted = version.isDeleted
            return range
        }
    }
}
