// Admits the clone of a live file only when nobody can write to its frozen chunks any more (V34).
//
//   who could still write                         the clone
//   a session that has the file open for writing  is refused, so its maker copies the data
//   a session that has ended                      waits until the file's sets have fenced it
//   a key with a write permit                     waits until they refuse that permit
//
// A session that opens the file later finds the chunks frozen. The maker of the clone excludes its
// own writes. This state is not replicated.

import Base
import FileTree
import MasterState
import Supervisor

struct LiveSources: Sendable {
    /// The sets that have yet to enforce the bans for one version of a file.
    private struct Wait: Sendable {
        let truncation: UInt32
        let bans: [WriteBan]
        /// The permits of the maker's own key stay valid.
        let spared: UInt64?
        let end: Instant
        var sets: [SetID]

        func covers(_ version: UInt32, sparing key: UInt64?) -> Bool {
            truncation == version && (spared == nil || spared == key)
        }
    }
    /// How long a clone waits for another writer to answer.
    private static let patience = Interval.milliseconds(200)
    /// A wait lasts long enough for the repetitions of its request.
    private static let memory = Interval.seconds(2)

    private var waits: [InodeID: Wait] = [:]
    /// A counter that rises whenever a wait ends.
    private(set) var releases: UInt64 = 0

    var awaitsReceipts: Bool { waits.values.contains { !$0.sets.isEmpty } }

    func blocks(_ conflict: Conflict) -> Bool {
        guard case .source(let file) = conflict else { return false }
        return waits[file]?.sets.isEmpty == false
    }

    mutating func check(
        _ queued: QueuedChange, _ sharing: inout Sharing, _ ledger: inout PermitLedger,
        _ cluster: inout LiveCluster, _ context: MasterContext
    ) -> Hold? {
        let (tree, session) = (context.metadata.tree, queued.session)
        guard case .volume(let change) = queued.change,
            let (file, wanted, target) = change.liveSource,
            !queued.isSettled(context),
            let truncation = try? tree.layout(file, first: 0, count: 0).truncation
        else { return nil }
        // The recall also makes the writers report the handles that they have closed.
        if let hold = sharing.awaitWriters(
            of: file, by: session, timeout: Self.patience, context.now)
        {
            return hold
        }
        let mustCopy = Hold.refuse(.failed(.notSupported))
        guard !sharing.mayHaveWriter(of: file, beside: session, context) else { return mustCopy }
        if case .freezeSource = change { return nil }
        // The request must not overtake the freeze of the chunks that it names.
        guard wanted <= truncation, tree.foreignDelegation(over: [file], of: session) == nil else {
            return mustCopy
        }
        // A snapshot of the same volume voids these permits, and the key can write to the target.
        let (chunks, key) = (tree.frozenReplicas(of: file), queued.address.key)
        let isOwn =
            tree.volume(of: file) == tree.volume(of: target)
            && !ledger.hasPermit(for: chunks, beside: key)
        if waits[file]?.covers(truncation, sparing: isOwn ? key : nil) != true {
            let fences = context.metadata.sessions.fenceVersion
            var bans: [WriteBan] = fences > 0 ? [.ended(fences)] : []
            if !isOwn, !context.metadata.keys.isEmpty,
                let time = ledger.voidPermits(for: chunks, &cluster, context)
            {
                bans.append(.permits(time))
            } else if fences > 0, let time = ledger.awaitedHorizon {
                // Before its first receipt, a server has confirmed no fence. This requests one now.
                bans.append(.permits(time))
            }
            let wait = Wait(
                truncation: truncation, bans: bans, spared: isOwn ? key : nil,
                end: context.now + Self.memory, sets: Set(chunks.map(\.set)).sorted())
            waits[file] = Self.advancing(wait, &cluster, context)
        }
        guard blocks(.source(file)) else { return nil }
        // A set that does not answer may still serve the reads of a copy.
        let isLate = queued.request.parkedUntil.map { $0 <= context.now } ?? false
        return isLate ? mustCopy : .park(.source(file))
    }

    /// Evaluates the receipts of the chunk servers. The leader calls this in every round.
    mutating func applyReceipts(_ cluster: inout LiveCluster, _ context: MasterContext) {
        for (file, old) in waits.sorted(by: { $0.key < $1.key }) {
            let new = context.now < old.end ? Self.advancing(old, &cluster, context) : nil
            waits[file] = new
            if !old.sets.isEmpty, new?.sets.isEmpty ?? true { releases += 1 }
        }
    }

    private static func advancing(
        _ wait: Wait, _ cluster: inout LiveCluster, _ context: MasterContext
    ) -> Wait {
        var wait = wait
        wait.sets.removeAll { [bans = wait.bans, cluster] set in
            bans.allSatisfy { cluster.enforces($0, in: set, context) }
        }
        for case .permits(let time) in wait.bans {
            for set in wait.sets { cluster.requestReceipt(of: set, for: time, context) }
        }
        return wait
    }
}

extension VolumeChange {
    fileprivate var liveSource: (file: InodeID, truncation: UInt32, target: InodeID)? {
        switch self {
        case .cloneContent(let source, let target) where !source.inode.isHistorical:
            (source.inode, source.truncation, target)
        case .freezeSource(let request) where !request.source.isHistorical,
            .share(let request) where !request.source.isHistorical:
            (request.source, request.truncation, request.target)
        default: nil
        }
    }
}
