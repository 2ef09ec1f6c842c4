// Finds the files whose data was deleted between a metadata dump and its restore (decision 0014),
// and those whose data was given up with a set (C29, C30).
//
// The leader walks the inode table once and asks the primaries' indexes about every chunk that
// predates the restore. It then cycles over the files that were not found intact, and probes those
// again that were unanswered or have changed. This is soft state: each leader starts over.
//
// Invariants:
//  1. At most `AuditRequest.limit` probes are in flight, and each step does bounded work.
//  2. A file counts as unchecked until primaries have answered for it.
//  3. A cell without a restore or an accepted loss sends nothing.
//  4. Only a clone can bring a lost chunk to an intact file. Its target is then probed again.

package import Base
import FileTree
package import MasterState
package import Wire

package struct RestoreAudit: Sendable {
    private enum Verdict { case unchecked, intact, suspect, lost, hidden }
    private struct Finding {
        var slot: Int
        var verdict = Verdict.unchecked
        /// The file's ctime when it was probed.
        var changed = Timestamp.zero
        /// The first chunk that may have lost data, and whether only snapshots refer to that chunk.
        var chunk: ChunkID?
        var isHistorical = false
    }
    /// The most inode slots or findings that one step examines.
    private static let stride = 4_096
    private static let scanPause = Interval.milliseconds(10)
    private static let recheckPause = Interval.milliseconds(250)
    private static let timeout = Interval.seconds(1)

    /// Inode slots that were not visited yet; nil before the first step.
    private var unvisited: Range<Int>?
    /// The files that were not found intact, in ascending order of inode slots.
    private var findings: [Finding] = []
    private var counts: [Verdict: Int] = [:]
    private var recheckCursor = 0
    /// The inode slots that join `findings` as unchecked when the next cycle begins.
    private var revisits: Set<Int> = []

    /// The files being probed, each with its index in `findings` if it has one.
    private var batch: [(file: RestoredFile, finding: Int?)] = []
    private var unsent: ArraySlice<ChunkProbe> = []
    private var inFlight: Set<ChunkProbe> = []
    private var results: [ChunkID: ChunkPresence] = [:]
    private var sentAt = Instant.zero

    /// `ClusterMap.losses` when the walk began. A further loss starts it again.
    private let setLosses: Int

    package init(setLosses: Int = 0) { self.setLosses = setLosses }

    private func isCurrent(_ metadata: MasterState) -> Bool { setLosses == metadata.cluster.losses }

    /// Returns the requests to send. `versions` has the protocol versions of connected peers.
    package mutating func step(
        _ metadata: MasterState, versions: [Peer: UInt16], now: Instant
    ) -> [(Peer, Frame)] {
        if !isCurrent(metadata) { self = RestoreAudit(setLosses: metadata.cluster.losses) }
        guard metadata.needsAudit, inFlight.isEmpty || now - sentAt >= Self.timeout
        else { return [] }
        inFlight = []
        if unsent.isEmpty {
            finishBatch(metadata)
            let isScanning = uncheckedCount(metadata) > 0
            guard !metadata.restore.awaitsOperator, metadata.unusedRestore == nil,
                now - sentAt >= (isScanning ? Self.scanPause : Self.recheckPause)
            else { return [] }
            if unvisited?.isEmpty == true { recheck(metadata) } else { scan(metadata) }
        }
        sentAt = now
        var requests: [ServerID: [ChunkProbe]] = [:]
        for probe in unsent.prefix(AuditRequest.limit) where !metadata.restore.isHeld(probe.set) {
            if metadata.cluster.loss(of: probe.set) == .replicas {
                results[probe.chunk] = .destroyed
                continue
            }
            guard let primary = metadata.cluster.set(probe.set)?.configuration.primary,
                let server = metadata.cluster.disk(primary)?.server,
                versions[.server(server)] != nil
            else { continue }
            requests[server, default: []].append(probe)
            inFlight.insert(probe)
        }
        unsent = unsent.dropFirst(AuditRequest.limit)
        return requests.sorted { $0.key < $1.key }.map {
            (.server($0.key), AuditRequest(probes: $0.value).frame())
        }
    }

    /// When `step` must run again even if no reply arrives.
    package var wakeTime: Instant? {
        guard unvisited?.isEmpty == false || !unsent.isEmpty else { return nil }
        return sentAt + (inFlight.isEmpty ? Self.scanPause : Self.timeout)
    }

    package mutating func receive(_ reply: AuditReply) {
        for (probe, result) in zip(reply.probes, reply.results)
        where inFlight.remove(probe) != nil {
            results[probe.chunk] = result
        }
    }

    /// Notes the files that a change has cloned or undeleted.
    package mutating func didApply(
        _ change: VolumeChange, _ outcome: Outcome, _ metadata: MasterState
    ) {
        guard let unvisited else { return }
        let files: [InodeID] =
            switch (change, outcome) {
            case (.clone, .cloned(let files)): files
            case (.cloneContent, .opened(let file, _)), (.undelete, .entry(let file)),
                (.restoreDeleted, .entry(let file)):
                [file.inode]
            default: []
            }
        for slot in files.map({ Int($0.slot) })
        where !unvisited.contains(slot) && metadata.auditedFile(at: slot) != nil {
            revisits.insert(slot)
        }
    }

    // MARK: Choosing files

    private mutating func scan(_ metadata: MasterState) {
        var slots = unvisited ?? metadata.tree.inodeSlots
        for _ in 0..<Self.stride {
            guard unsent.count < AuditRequest.limit, let slot = slots.popFirst() else { break }
            if let file = metadata.auditedFile(at: slot) {
                add(file, finding: nil, metadata)
            }
        }
        unvisited = slots
    }

    private mutating func recheck(_ metadata: MasterState) {
        if recheckCursor == findings.count { beginCycle() }
        var work = 0
        while work < Self.stride, recheckCursor < findings.count {
            let finding = findings[recheckCursor]
            let file = metadata.auditedFile(at: finding.slot)
            if let file,
                finding.verdict == .unchecked || file.changed != finding.changed
                    || finding.chunk != nil && file.loss(of: finding.chunk) == nil
                    || finding.verdict == .hidden && !file.isHidden
            {
                add(file, finding: recheckCursor, metadata)
            } else if file == nil {
                record(Finding(slot: finding.slot, verdict: .intact), at: recheckCursor)
            }
            work += 1 + (file.map { $0.chunks.count + $0.allLayers.count + $0.hiddenCount } ?? 0)
            recheckCursor += 1
        }
    }

    private mutating func beginCycle() {
        var added: [Finding] = []
        for slot in exchange(&revisits, with: []).sorted() {
            let index = firstFinding(after: UInt64(slot)) - 1
            if index >= 0, findings[index].slot == slot {
                record(Finding(slot: slot), at: index)
            } else {
                added.append(Finding(slot: slot))
            }
        }
        if !added.isEmpty {
            counts[.unchecked, default: 0] += added.count
            findings += added
            findings.sort { $0.slot < $1.slot }
        }
        if counts.removeValue(forKey: .intact) != nil {
            findings.removeAll { $0.verdict == .intact }
        }
        recheckCursor = 0
    }

    private mutating func add(_ file: RestoredFile, finding: Int?, _ metadata: MasterState) {
        batch.append((file, finding))
        // Truncations that predate the dump also count as losses if the file has no holes.
        let known = file.isDense ? 0 : file.truncation &- metadata.restore.truncationStep
        let end = max(metadata.tree.firstTruncation, 1)
        unsent += file.chunks.map { place in
            ChunkProbe(
                set: place.set, chunk: place.chunk, length: file.length(of: place.chunk),
                lostTruncations: min(known, end - 1) + 1..<end)
        }
        for layer in file.allLayers where layer.stripe != nil {
            unsent += layer.parts.map {
                ChunkProbe(set: $0.set, chunk: $0.chunk, length: 0, lostTruncations: end..<end)
            }
        }
        unsent += file.allLayers.filter { $0.stripe == nil }.map { layer in
            let known = layer.bounds.truncation &- metadata.restore.truncationStep
            return ChunkProbe(
                set: layer.set, chunk: layer.chunk, length: layer.bounds.length,
                lostTruncations: min(known, end - 1) + 1..<end)
        }
    }

    // MARK: Verdicts

    private mutating func finishBatch(_ metadata: MasterState) {
        guard !batch.isEmpty else { return }
        for (file, index) in batch {
            var finding = judge(file)
            // An outdated set has lost the end of a file that grew after the disk's image.
            if finding.verdict == .suspect, file.isDense, let loss = file.loss(of: finding.chunk),
                metadata.cluster.loss(of: loss.set) == .writes
            {
                finding.verdict = .lost
            }
            // The results are void if the file was truncated or merged during the probes.
            let now =
                finding.verdict == .intact ? file : metadata.auditedFile(at: finding.slot)
            if now?.truncation != file.truncation || now?.allLayers != file.allLayers {
                finding.verdict = .unchecked
            }
            if let index {
                if finding.verdict == .unchecked { continue }
                if finding.verdict == .suspect, findings[index].verdict == .lost,
                    !findings[index].isHistorical
                {
                    finding.verdict = .lost
                }
                record(finding, at: index)
            } else if finding.verdict != .intact {
                findings.append(finding)
                counts[finding.verdict, default: 0] += 1
            }
        }
        batch = []
        unsent = []
        results = [:]
    }

    private mutating func record(_ finding: Finding, at index: Int) {
        counts[findings[index].verdict, default: 0] -= 1
        counts[finding.verdict, default: 0] += 1
        findings[index] = finding
    }

    /// Derives a file's verdict from its probes. A loss in the live file outranks one in snapshots.
    private func judge(_ file: RestoredFile) -> Finding {
        var finding = judgeLive(file)
        guard finding.verdict != .lost, finding.verdict != .unchecked else { return finding }
        let found = file.historical.map { presence(of: $0.layer) }
        if let index = found.firstIndex(where: { $0 == .destroyed || $0 == .absent }) {
            (finding.verdict, finding.isHistorical) = (.lost, true)
            finding.chunk = file.historical[index].layer.chunk
        } else if found.contains(.unknown) {
            finding.verdict = .unchecked
        }
        return finding
    }

    /// A stripe needs k of its shards (E16).
    private func presence(of layer: ChunkLayer) -> ChunkPresence {
        let found = layer.parts.map { results[$0.chunk] ?? .unknown }
        guard let code = layer.stripe?.code else { return found[0] }
        let gone = found.count { $0 == .destroyed || $0 == .absent }
        if gone > code.parity { return .destroyed }
        return found.count { $0 != .unknown } - gone >= code.data ? .partial : .unknown
    }

    private func judgeLive(_ file: RestoredFile) -> Finding {
        let found = file.chunks.map { results[$0.chunk] ?? .unknown }
        let chunks = file.chunks.map(\.chunk) + file.layers.map(\.chunk)
        func finding(_ verdict: Verdict, at index: Int = 0) -> Finding {
            Finding(
                slot: Int(file.inode.liveSlot), verdict: verdict, changed: file.changed,
                chunk: chunks.dropFirst(index).first)
        }
        if chunks.isEmpty { return finding(file.isHidden ? .hidden : .intact) }
        // A layer may be sparse but is never empty, so an absent layer is lost.
        let layers = file.layers.map(presence)
        if let index = layers.firstIndex(where: { $0 == .destroyed || $0 == .absent }) {
            return finding(.lost, at: found.count + index)
        }
        if let index = found.firstIndex(where: { $0 == .destroyed || $0 == .absent && file.isDense }
        ) {
            return finding(.lost, at: index)
        }
        if (found + layers).contains(.unknown) { return finding(.unchecked) }
        if layers.isEmpty, found.allSatisfy({ $0 == .absent }) {
            // The first chunk is allocated at creation. Any later chunk proves a write.
            let wasWritten = !file.isSparse || file.chunks.contains { $0.chunk.index > 0 }
            return finding(wasWritten ? .lost : .suspect)
        }
        // A server-side copy of a sparse file can have holes without being marked sparse.
        guard file.isDense, let index = found.firstIndex(of: .partial) else {
            return finding(.intact)
        }
        return finding(.suspect, at: index)
    }

    // MARK: Result

    private func uncheckedCount(_ metadata: MasterState) -> Int {
        (unvisited ?? metadata.tree.inodeSlots).count + counts[.unchecked, default: 0]
            + batch.count { $0.finding == nil } + revisits.count
    }

    private func firstFinding(after slot: UInt64) -> Int {
        var (start, end) = (0, findings.count)
        while start < end {
            let middle = (start + end) / 2
            if findings[middle].slot <= slot { start = middle + 1 } else { end = middle }
        }
        return start
    }

    /// Whether the file is known to have lost data. If so, missing blocks must not read as holes.
    package func hasLostData(_ file: Attributes) -> Bool {
        guard let finding = findings[..<firstFinding(after: file.inode.slot)].last else {
            return false
        }
        return finding.slot == file.inode.slot && finding.verdict == .lost
            && !finding.isHistorical && finding.changed == file.changed
    }

    /// One page of the files that have or may have lost data. The first page has the cursor 0.
    package func losses(after cursor: UInt64, in metadata: MasterState) -> RestoreLosses {
        guard metadata.needsAudit else { return RestoreLosses() }
        guard isCurrent(metadata) else {
            return RestoreLosses(lost: 0, unchecked: UInt64(metadata.tree.inodeSlots.count))
        }
        var page = RestoreLosses(
            lost: UInt64(counts[.lost, default: 0]), unchecked: UInt64(uncheckedCount(metadata)))
        for index in (firstFinding(after: cursor)..<findings.count).prefix(16 * Self.stride) {
            guard page.files.count < RestoreLosses.page else { break }
            let finding = findings[index]
            page.next = index + 1 < findings.count ? UInt64(finding.slot) : nil
            guard finding.verdict == .lost || finding.verdict == .suspect,
                var loss = metadata.auditedFile(at: finding.slot)?.loss(of: finding.chunk)
            else { continue }
            loss.isCertain = finding.verdict == .lost
            page.files.append(loss)
        }
        let paths = metadata.tree.restoredPaths(
            of: page.files.map(\.inode), limit: RestoreLoss.pathLimit)
        for (index, path) in paths.enumerated() { page.files[index].path = path }
        return page
    }
}

extension MasterState {
    /// A metadata restore makes `firstTruncation` positive.
    var needsAudit: Bool { tree.firstTruncation > 0 || cluster.losses > 0 }

    fileprivate func auditedFile(at slot: Int) -> RestoredFile? {
        tree.restoredFile(at: slot) { cluster.loss(of: $0) }
    }
}

extension RestoredFile {
    /// Whether the file is known to have no holes.
    fileprivate var isDense: Bool { tracksHoles && !isSparse }

    fileprivate var allLayers: [ChunkLayer] { layers + historical.map(\.layer) }

    /// The file range stored in the chunk; nil if neither the file nor a snapshot uses the chunk.
    fileprivate func loss(of chunk: ChunkID?) -> RestoreLoss? {
        guard let chunk else { return nil }
        func loss(_ file: InodeID, _ set: SetID, _ length: UInt32) -> RestoreLoss {
            RestoreLoss(
                inode: file, path: [], set: set, offset: UInt64(chunk.index) * UInt64(Limits.chunk),
                length: length, isCertain: true)
        }
        let live =
            chunks.first { $0.chunk == chunk }?.set ?? layers.first { $0.chunk == chunk }?.set
        return live.map { loss(inode, $0, length(of: chunk)) }
            ?? historical.first { $0.layer.chunk == chunk }.map {
                loss($0.file, $0.layer.set, $0.layer.bounds.length)
            }
    }

    fileprivate func length(of chunk: ChunkID) -> UInt32 {
        UInt32(min(size - UInt64(chunk.index) * UInt64(Limits.chunk), UInt64(Limits.chunk)))
    }
}
