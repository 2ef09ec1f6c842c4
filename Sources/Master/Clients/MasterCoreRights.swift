// Directories that a session has for itself (K1): whoever else needs what is in one comes again
// when it was given back, for which the leader asks.

import Base
import FileTree
import MasterState
import Node
import Wire

/// Who used directories at the masters lately.
struct DirectoryUses: Sendable {
    private struct Use: Sendable {
        var session: SessionID
        var last: Instant
        /// When another one did so last.
        var others: Instant?
    }
    /// Of more none is known.
    private static let most = 65_536
    private var uses: [InodeID: Use] = [:]

    mutating func note(_ directory: InodeID, by session: SessionID, now: Instant) {
        if uses.count >= Self.most { uses = [:] }
        let known = uses[directory]
        let others = known.flatMap { $0.session == session ? $0.others : $0.last }
        uses[directory] = Use(session: session, last: now, others: others)
    }
    func isAlone(
        _ session: SessionID, in directory: InodeID, for interval: Interval, now: Instant
    ) -> Bool {
        guard let use = uses[directory] else { return true }
        let others = use.session == session ? use.others : use.last
        return others.map { now - $0 >= interval } ?? true
    }
}

extension MasterCore {
    /// Whether a question is about what another session may be changing by itself.
    mutating func isForeign(_ query: MetadataQuery, for session: SessionID) -> Bool {
        var touched = query.subjects
        switch query {
        case .lookup(let parent, let name):
            if let found = try? metadata.tree.lookup(parent, name) { touched.append(found.inode) }
        case .obstacle: return false
        default: break
        }
        noteUse(of: touched, by: session)
        return recall(over: touched, for: session)
    }
    /// The same of a change.
    mutating func isForeign(_ change: Change, for session: SessionID) -> Bool {
        noteUse(of: metadata.tree.touched(by: change), by: session)
        guard let right = metadata.tree.obstacle(to: change, of: session) else {
            return isCopied(change)
        }
        recall(.names(of: right.inode), for: session)
        return true
    }
    /// Whether a change touches what others may read from copies: they are told.
    private mutating func isCopied(_ change: Change) -> Bool {
        var isCopied = false
        for directory in copied(by: change).compactMap(metadata.tree.home(of:)) {
            if lead?.shared.delays(directory, now: time.now) ?? false { isCopied = true }
        }
        if isCopied { lead?.wakeWatches(time.now) }
        return isCopied
    }

    /// The inodes of a change that clients may know from copies.
    private func copied(by change: Change) -> [InodeID] {
        guard case .lock(let wish, _) = change else { return metadata.tree.touched(by: change) }
        return wish.flavour == .names ? [wish.inode] : []
    }

    /// Takes a change into the queue. Those that may touch copies wait while nobody knows of these.
    mutating func queue(_ change: QueuedChange) {
        if lead?.shared.isUnknown(now: time.now) ?? false, !copied(by: change.change).isEmpty {
            lead?.early.append(change)
        } else {
            lead?.changes.append(change)
        }
    }
    mutating func endWaiting() {
        guard let early = lead?.early, !early.isEmpty,
            lead?.shared.isUnknown(now: time.now) == false
        else { return }
        lead?.changes += early
        lead?.early = []
    }

    private mutating func noteUse(of inodes: [InodeID], by session: SessionID) {
        guard metadata.tree.delegations.isEnabled == true else { return }
        for inode in inodes {
            guard let home = metadata.tree.home(of: inode) else { continue }
            lead?.uses.note(home, by: session, now: time.now)
        }
    }

    private mutating func recall(over inodes: [InodeID], for session: SessionID) -> Bool {
        guard let found = metadata.tree.foreignDelegation(over: inodes, of: session) else {
            return false
        }
        recall(.names(of: found.lock.inode), for: session)
        return true
    }

    /// Why a session does not get a directory for itself that is there already: others have files
    /// of it open, or may have.
    mutating func use(against request: MetadataRequest) -> Outcome? {
        let session = request.session
        guard case .change(.lock(let wish, _)) = request.body, wish.flavour == .names,
            !metadata.sessions.isSettled(session, request.number)
        else { return nil }
        let unknown = lead?.files.unknown(now: time.now) ?? []
        guard let lead else { return nil }
        if unknown.contains(where: { $0 != session }) { return .held(.none, wish) }
        let isAlone = lead.uses.isAlone(
            session, in: wish.inode, for: configuration.aloneTime, now: time.now)
        if !isAlone || lead.shared.isShared(wish.inode, beside: session) {
            return .held(.none, wish)
        }
        guard lead.files.sessions.contains(where: { $0 != session }) else { return nil }
        let isOpen = metadata.tree.inodes(in: wish.inode).contains { inode in
            lead.files.holders(of: inode).contains { $0 != session }
        }
        return isOpen ? .held(.none, wish) : nil
    }

    /// Answers the lookup of a directory that is delegated to another session without waiting for
    /// the recall. The caller's kernel locks the parent directory during a lookup.
    func delegatedEntry(_ query: QueuedQuery) -> Attributes? {
        guard case .lookup(let parent, let name) = query.query,
            versions[query.address.peer, default: .max] >= Hello.withDiagnostics,
            metadata.tree.foreignDelegation(over: [parent], of: query.session) == nil
        else { return nil }
        return try? metadata.tree.lookup(parent, name)
    }

    // MARK: Writers of shared files

    /// A writer can delay other clients, so a restricted key must allow writing to the file.
    mutating func addWriter(_ session: SessionID, to inode: InodeID) {
        if let key = metadata.keys.key(of: session),
            metadata.tree.rights(on: inode, with: key, by: session)?.contains(.write) != true
        {
            return
        }
        lead?.writers.add(session, to: inode)
    }

    /// Recalls the buffered writes of other sessions; true until they are flushed (K20).
    mutating func awaitsWriters(of inode: InodeID, for session: SessionID, timeout: Interval? = nil)
        -> Bool
    {
        // A new leader learns of the writers when it learns of the directory leases.
        if lead?.shared.isUnknown(now: time.now) == true { return true }
        guard lead?.writers.mustWait(session, for: inode, timeout: timeout, now: time.now) == true
        else { return false }
        lead?.wakeWatches(time.now)
        return true
    }

    /// The answer to a truncation that needs no log entry, or must not have one yet.
    mutating func earlyOutcome(of queued: QueuedChange) -> Outcome? {
        let session = queued.request.session
        guard case .truncate(let inode, let size) = queued.change,
            !metadata.sessions.isSettled(session, queued.request.number)
        else { return nil }
        if size == Change.currentSize {
            if metadata.format < 3 { return .failed(.notSupported) }
            let append = FileLock(inode: inode, flavour: .append, owner: 0)
            if lead?.writers.isTailClean(inode, fence: metadata.sessions.fenceVersion) == true,
                metadata.tree.obstacle(to: append, of: session) == nil
            {
                return .done
            }
        }
        return awaitsWriters(of: inode, for: session) ? .retry : nil
    }

    /// Records who writes to a file or directory, after a client's change was applied.
    mutating func trackWriters(_ action: Command.Action, _ outcome: Outcome, from peer: Peer) {
        guard case .client(let session, _, _, let change) = action else { return }
        switch (change, outcome) {
        case (_, .created(let directory, _)) where directory.kind == .directory:
            // The creator uses it under a delegation, without further requests.
            noteUse(of: [directory.inode], by: session)
        case (_, .created(let file, _)):
            guard versions[peer, default: .max] >= Hello.withDiagnostics,
                lead?.files.holders(of: file.inode).contains(session) == true
            else { return }
            lead?.writers.add(session, to: file.inode)
            lead?.writers.markTailClean(file.inode, fence: metadata.sessions.fenceVersion)
        case (.truncate(let inode, Change.currentSize), .opened):
            lead?.writers.markTailClean(inode, fence: metadata.sessions.fenceVersion)
        case (_, .extended(let outcomes)):
            let areHoldersKnown = lead?.files.unknown(now: time.now).isEmpty ?? true
            for case .done(let file) in outcomes {
                if areHoldersKnown, lead?.files.holders(of: file.inode) == [session] { continue }
                lead?.writes.record(file, by: session)
            }
        default: break
        }
    }

    /// Names without the attributes of directories that others have: those are asked for one by
    /// one.
    func withoutForeign(_ reply: MetadataReply, _ session: SessionID) -> MetadataReply {
        guard case .directory(var entries, let atEnd) = reply else { return reply }
        for index in entries.indices where entries[index].kind == .directory {
            if metadata.tree.foreignDelegation(over: [entries[index].inode], of: session) != nil {
                entries[index].attributes = nil
            }
        }
        return .directory(entries, atEnd: atEnd)
    }

    /// Where a client may have new files begin.
    mutating func reservedSets(avoiding servers: Set<ServerID> = []) -> [SetView] {
        var sets: [SetID] = []
        for _ in 0..<Limits.reservedSets {
            if let set = chooseSet(avoiding: servers), !sets.contains(set) { sets.append(set) }
        }
        return sets.sorted().compactMap { metadata.cluster.setView($0, isUp: isUp) }
    }

    /// A new cell uses journals, until an operator says otherwise; one that was used before there
    /// were any goes on without.
    mutating func chooseJournals() {
        guard metadata.tree.delegations.isEnabled == nil, metadata.isUntouched,
            !proposals.isPending(.operate)
        else { return }
        submit(.operate(.useJournals(true)), for: .operate)
    }
}
