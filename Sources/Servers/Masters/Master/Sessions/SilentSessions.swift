// Spares the sessions of silent mounts until another client needs them to end (K48).
//
//   session    event                                           next
//   renewed    its term ends, and it may hide changes          spared
//   renewed    its term ends otherwise                         ended by the next tick
//   spared     it is renewed                                   renewed
//   spared     it gets a recall, or a request needs its lock   ended by a tick, at once
//              or the space of its orphans
//   spared     `Limits.silenceTerm` passes                     the same
//
// A spared session blocks nobody: the leader grants it no lease, and does not wait for it to
// confirm leases or to register open files.
//
// This state is not replicated. A new leader derives it from the deadlines of the sessions.

import Base
import FileTree
import MasterState
import Supervisor
import Wire

struct SilentSessions: Sendable {
    private static let reviewInterval = Interval.milliseconds(100)
    /// The orphans of a spared session may withhold this much from the cell.
    private static let orphanLimit = (files: 1_024, bytes: UInt64(1) << 30)

    /// In ascending order.
    private(set) var spared: [SessionID] = []
    /// The sessions that a request has needed to end, while they or their locks exist.
    private var needed: Set<SessionID> = []
    private var nextReview = Instant.zero
    /// The writers that have fallen silent with announced overwrites, and those of them whose files
    /// have no new mtime yet (K50).
    private var overwriters: Set<SessionID> = []
    private var untouched: Set<SessionID> = []

    func contains(_ session: SessionID) -> Bool { !spared.isEmpty && spared.contains(session) }

    /// The session was renewed.
    mutating func resume(_ session: SessionID) {
        spared.removeAll { $0 == session }
        needed.remove(session)
    }

    // MARK: Needs

    /// Notes what a request needs of spared sessions. Returns true if its client must retry: a lock
    /// is not refused on behalf of a session that is about to lose it.
    mutating func delays(_ request: ClientRequest, _ context: MasterContext) -> Bool {
        guard !spared.isEmpty || !needed.isEmpty else { return false }
        switch request.message.body {
        case .change(.lock(let lock, _)), .query(.read(.obstacle(let lock))),
            .query(.session(.awaitLock(let lock, _))):
            return needHolder(of: lock, for: request.session, context)
        case .change(.truncate(let file, _)):
            let append = FileLock(inode: file, flavour: .append, owner: 0)
            return needHolder(of: append, for: request.session, context)
        case .query(.read(.volume(.spaceWait))), .query(.read(.volume(.spaceWaitIn))):
            _ = needOrphans(inVolumes: false, context)
            return false
        // A volume lists a removed file only once its holders have released it (V11).
        case .query(.read(.volume(.deletedFiles))):
            return needOrphans(inVolumes: true, context)
        default: return false
        }
    }

    private mutating func needHolder(
        of lock: FileLock, for session: SessionID, _ context: MasterContext
    ) -> Bool {
        guard let holder = context.metadata.tree.obstacle(to: lock, of: session)?.session,
            holder != session, contains(holder) || needed.contains(holder)
        else { return false }
        needed.insert(holder)
        return true
    }

    /// Returns whether a spared session holds such an orphan.
    mutating func needOrphans(inVolumes: Bool, _ context: MasterContext) -> Bool {
        var isHeld = false
        for session in spared + needed.sorted() {
            let held = context.metadata.tree.orphanUsage(of: session, limit: Self.orphanLimit.files)
            guard inVolumes ? held.isInVolume : held.bytes > 0 else { continue }
            needed.insert(session)
            isHeld = true
        }
        return isHeld
    }

    /// Whether a spared session must end, or a silent writer's files need new mtimes. This is
    /// rate-limited, because it visits each such session.
    mutating func isTickDue(
        _ sharing: Sharing, _ context: MasterContext, hasRecalls: (SessionID) -> Bool
    ) -> Bool {
        guard context.now >= nextReview else { return false }
        nextReview = context.now + Self.reviewInterval
        let silent = sharing.writers.sessions.filter {
            sharing.lost.hasFallenSilent($0, now: context.now)
                && (overwriters.contains($0) || !context.metadata.tree.overwritten(by: $0).isEmpty)
        }
        untouched.formUnion(Set(silent).subtracting(exchange(&overwriters, with: Set(silent))))
        return !untouched.isEmpty || spared.contains { needed.contains($0) || hasRecalls($0) }
    }
    mutating func takeUntouched() -> Set<SessionID> { exchange(&untouched, with: []) }

    // MARK: Ticks

    /// Decides the fate of the sessions beyond their term. Returns those that end, and those that
    /// are spared for the first time.
    mutating func review(
        _ writers: FileWriters, hosts: [SessionID: String], _ context: MasterContext,
        hasRecalls: (SessionID) -> Bool
    ) -> (ending: [SessionID], silent: [SessionID]) {
        let (table, tree) = (context.metadata.sessions, context.metadata.tree)
        needed = needed.filter { table.contains($0) || tree.locks.awaitingFence.contains($0) }
        let previous = Set(exchange(&spared, with: []))
        guard !table.expired(at: context.logTime).isEmpty else { return ([], []) }
        let views = table.views
        // A mount point has one mount, so a newer session there replaces the older. Cloned hosts
        // have equal labels, and differ only in their addresses.
        let namesakes = Dictionary(grouping: views, by: \.label)
        func isReplaced(_ old: SessionView) -> Bool {
            namesakes[old.label, default: []].contains {
                $0.id > old.id && (hosts[old.id] == nil || hosts[old.id] == hosts[$0.id])
            }
        }
        var ending: [SessionID] = []
        for view in views where view.deadline <= context.logTime {
            let isUseful =
                view.label.hasPrefix(ClientView.mountPrefix) && !isReplaced(view)
                && Self.mayHideChanges(view.id, writers, tree)
            let isAffordable =
                views.count <= Limits.sessions / 2 && !Self.holdsManyOrphans(view.id, tree)
                && context.logTime < view.deadline + Limits.silenceTerm
            if isUseful, isAffordable, !needed.contains(view.id), !hasRecalls(view.id) {
                spared.append(view.id)
            } else {
                if previous.contains(view.id) { needed.insert(view.id) }
                ending.append(view.id)
            }
        }
        return (ending, spared.filter { !previous.contains($0) })
    }

    /// Other buffered writes continue in a new session (K14).
    private static func mayHideChanges(
        _ session: SessionID, _ writers: FileWriters, _ tree: FileTree
    ) -> Bool {
        tree.locks.mayHideChanges(session)
            || writers.files(of: session).contains { tree.orphans.isHeld($0, by: session) }
    }

    private static func holdsManyOrphans(_ session: SessionID, _ tree: FileTree) -> Bool {
        let held = tree.orphanUsage(of: session, limit: orphanLimit.files)
        return held.files == orphanLimit.files || held.bytes > orphanLimit.bytes
    }
}

extension Leader {
    /// Whether another client, a snapshot or a new volume waits for a session.
    private func hasRecalls(for session: SessionID, _ context: MasterContext) -> Bool {
        // A new volume awaits every session until the exemptions are applied (V27).
        sharing.hasRecalls(for: session, context)
            || !context.proposals.isPending(.exemption) && volumes.hasRecalls(for: session, context)
    }

    /// Proposes a tick if a silent session needs one.
    @inline(never) mutating func reviewSilentSessions(_ context: inout MasterContext) {
        guard !context.proposals.isPending(.tick) else { return }
        var silent = self.silent
        let isDue = silent.isTickDue(sharing, context) { hasRecalls(for: $0, context) }
        self.silent = silent
        if isDue { context.submit(.tick, for: .tick) }
    }

    /// The command for a tick that enters the log now.
    @inline(never) mutating func tick(_ context: MasterContext) -> Command.Action {
        guard context.isUpgraded else { return .tick }
        var silent = self.silent
        let (ending, new) = silent.review(sharing.writers, hosts: sessions.hosts, context) {
            hasRecalls(for: $0, context)
        }
        let untouched = silent.takeUntouched()
        self.silent = silent
        sharing.disregard(silent.spared)
        for session in new {
            sessions.forgetReport(of: session)
            blockers.end(session)
        }
        return .sparingTick(ending: ending, silent: untouched.union(new).sorted())
    }

    mutating func resume(_ session: SessionID) {
        silent.resume(session)
        sharing.disregard(silent.spared)
    }
}
