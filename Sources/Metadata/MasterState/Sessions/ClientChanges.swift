// The path of a client's change through the master state: reply cache, key check, delegation
// check, replica set accounting, file tree. Also the start and the end of a session.

package import Base
package import FileTree

/// The most orphans that one renewal lists. The rest follow once these are released.
private let orphansPerReply = 65_536

extension MasterState {
    /// Executes a numbered change once, and caches its outcome until the client has it (M12).
    mutating func applyOnce(
        _ id: SessionID, _ number: RequestNumber, _ firstIncomplete: RequestNumber,
        _ change: Change,
        isVouched: Bool = false
    ) -> Outcome {
        if let known = sessions.admit(id, number, firstIncomplete) { return known }
        let outcome: Outcome
        do throws(FileError) {
            let isChecked = isVouched && change.needsOnlyOpenFiles
            let change = isChecked ? change : try permitted(change, by: id)
            // The leader recalls the conflicting delegation (K1).
            if tree.obstacle(to: change, of: id) != nil { return .retry }
            if rules.has(.orphanOwners), tree.usesForeignOrphan(change, by: id) {
                throw FileError.stale
            }
            outcome = try perform(change, by: id, context)
        } catch {
            outcome = .failed(error)
        }
        // A renewal is idempotent, and its list of orphans is too long to cache.
        guard outcome != .retry, change != .renewSession else { return outcome }
        sessions.remember(outcome, of: id, number)
        return outcome
    }

    private func permitted(_ change: Change, by session: SessionID) throws(FileError) -> Change {
        var change = change
        if case .volume(let inner) = change, let scope = inner.undeletion?.scope {
            change = .volume(try access(in: scope, for: session).permitted(inner))
        }
        var key = keys.key(of: session)
        if case .volume(.acquire(let id, _, _)) = change, rules.has(.concurrentConversions) {
            // This precedes the key's check, because a key no longer reaches a removed volume.
            if tree.conversions.isOutdated(label: id, of: session, tree) { throw .notFound }
            key = key.map { tree.key($0, forLeaseOf: id) }
        }
        guard let key else { return change }
        if key.role == .admin, case .operate(let operation) = change, isRoutine(operation) {
            return change
        }
        return try tree.permitted(change, with: key, by: session)
    }

    /// Executes a change that is new and permitted. Throws before it changes anything.
    private mutating func perform(
        _ change: Change, by session: SessionID, _ context: ChangeContext
    ) throws(FileError) -> Outcome {
        try tree.validate(change)
        guard try tree.admit(change, by: session, context) else { return .retry }
        switch change {
        case .renewSession:
            sessions.renew(session, at: time)
            return .orphans(orphans(of: session), time: date)
        case .closeSession:
            if endSession(session, retainsLocks: false) { sessions.fence(session) }
            return .done
        case .succeed(let step): return try perform(step, by: session)
        case .operate(let operation): return operate(operation)
        case .journal(let entries): return replay(entries, by: session)
        case .create(var creation) where creation.kind == .file:
            guard let set = creation.set else { break }
            let wanted = tree.setClass(of: creation.parent)
            guard cluster.accepts(1, in: set, of: wanted, isReplay: context.isReplay) else {
                creation.set = nil
                return try tree.perform(.create(creation), by: session, context)
            }
            let outcome = try tree.perform(change, by: session, context)
            cluster.addChunk(to: set)
            return outcome
        case .allocate(let inode, let first, let sets):
            let missing = try tree.missingChunks(of: inode, first: first, count: sets.count)
            let wanted = tree.setClass(of: inode)
            let accepted = missing.filter {
                cluster.accepts(missing.count, in: sets[$0], of: wanted, isReplay: context.isReplay)
            }
            guard accepted.count == missing.count || context.isReplay else { return .retry }
            for offset in accepted { cluster.addChunk(to: sets[offset]) }
            return try tree.allocate(inode, first, sets, at: accepted)
        case .reallocate(let place, let set) where tree.isPlaced(place):
            guard let set else { throw .noSpace }
            let wanted = tree.setClass(of: place.chunk.inode)
            guard cluster.accepts(1, in: set, of: wanted, isReplay: false) else { return .done }
            let outcome = try tree.perform(change, by: session, context)
            if outcome.isSuccess { cluster.addChunk(to: set) }
            return outcome
        case .volume(.overlay(let inode, let index, let set)) where rules.has(.overlays):
            // If the set cannot take the chunk, the file is only thawed.
            _ = try perform(.allocate(inode, first: index, sets: [set]), by: session, context)
        case .lock(let lock, _) where lock.flavour == .placement:
            let set = SetID(rawValue: lock.owner)
            guard cluster.accepts(1, in: set, of: .cell, isReplay: true) else { throw .invalid }
        case .extend(_, let numbers): for number in numbers { cluster.note(number) }
        case .volume(.bypass(let bypass)): cluster.note(bypass.number)
        case .volume(let inner):
            if let outcome = try perform(storage: inner, by: session, context) { return outcome }
        case .unlink, .rename, .publish, .remove:
            return try removeNames(change, by: session, context)
        default: break
        }
        return try tree.perform(change, by: session, labelled(context, by: session))
    }

    private func labelled(_ context: ChangeContext, by session: SessionID) -> ChangeContext {
        var context = context
        if tree.hasVolumes { context.client = sessions.label(of: session) }
        return context
    }

    /// Executes a change that takes names from files which its holders may have open. It keeps
    /// those holders that are live and whose keys allow that.
    private mutating func removeNames(
        _ change: Change, by session: SessionID, _ context: ChangeContext
    ) throws(FileError) -> Outcome {
        if case .remove(let removal) = change, removal.sparesKeys,
            tree.child(removal.place.parent, removal.place.name).map(keys.hasKey(for:)) == true
        {
            throw .inUse
        }
        var kept: [(file: InodeID, holders: [SessionID])] = []
        let restricted = change.mappingHolders { place, holders in
            guard !holders.isEmpty else { return [] }
            let file = tree.child(place.parent, place.name)
            let eligible = eligible(holders, of: file, in: place.parent)
            if let file { kept.append((file, eligible)) }
            return eligible
        }
        let outcome = try tree.perform(restricted, by: session, labelled(context, by: session))
        if case .publish(let request) = change, outcome.isSuccess {
            for number in request.numbers { cluster.note(number) }
        }
        guard outcome.isSuccess, rules.has(.orphanHandover) else { return outcome }
        for (file, holders) in kept {
            for holder in holders {
                if let key = keys.key(of: holder) {
                    tree.keepReachable(file, with: key, by: holder)
                }
            }
        }
        return outcome
    }

    @inline(never) private func eligible(
        _ holders: [SessionID], of file: InodeID?, in directory: InodeID
    ) -> [SessionID] {
        // The leader may have chosen a holder before that was superseded.
        holders.map { predecessors.successor(of: $0) ?? $0 }.filter { holder in
            guard let key = keys.key(of: holder) else { return sessions.contains(holder) }
            return tree.mayOpenFiles(in: directory, with: key, by: holder)
                || file.map { tree.orphans.isHeld($0, by: holder) } ?? false
        }
    }

    // MARK: Journals

    /// Replays a journal. A refused entry ends the session and the rest of the journal (K16).
    private mutating func replay(_ entries: [JournalEntry], by session: SessionID) -> Outcome {
        let own = tree.changeSource.author
        for (index, entry) in entries.enumerated() {
            if tree.keepsChanges, entry.change.hasAuthor {
                tree.changeSource.author = entry.author ?? own
            }
            let outcome = replay(entry, by: session)
            if outcome.isSuccess { continue }
            var remarks = ["entry \(index + 1) of a journal batch was refused"]
            if case .failed(let error) = outcome { remarks.append("errno \(error.errno)") }
            expire(session, remarks: rules.has(.safeDefaults) ? remarks : [])
            return .sessionDead
        }
        return .done
    }

    private mutating func replay(_ entry: JournalEntry, by session: SessionID) -> Outcome {
        let isReturn = entry.change.isDelegationReturn && rules.has(.fileDelegations)
        guard entry.change.isForJournals || isReturn, tree.mayExecute(entry.change, by: session)
        else {
            return .failed(.notPermitted)
        }
        // The client may not have heard of a correction yet, and has already shown this time.
        let latest = tree.calendar.latestDate(at: time) + Limits.journalDrift
        let context = ChangeContext(time: min(entry.time, latest), isReplay: true, rules: rules)
        do throws(FileError) {
            return try perform(permitted(entry.change, by: session), by: session, context)
        } catch {
            return .failed(error)
        }
    }

    // MARK: Start and end

    mutating func openSession(_ nonce: UInt64, _ label: String, with keyID: UInt64) -> Outcome {
        let known = sessions.session(withNonce: nonce)
        if let known, keys.keyID(of: known) != keyID { return .failed(.accessDenied) }
        guard keyID != 0 else { return sessions.open(nonce, label, at: time, date: date) }
        guard let key = keys.key(keyID), !key.hasEnded(at: date),
            key.user == SessionID.none || key.user == known
        else { return .failed(.accessDenied) }
        let held = keys.sessionCounts[Tenant(key: keyID)]
        let hasRoom = Tenant.hasRoom(
            holding: rules.has(.sessionShares) ? held : 0,
            total: sessions.count, limit: Limits.sessions - Limits.keptSessions)
        guard known != nil || hasRoom else { return .failed(.busy) }
        let outcome = sessions.open(nonce, label, at: time, date: date)
        if case .session(let session, _) = outcome, known == nil {
            keys.bind(session, to: key, &events)
        }
        return outcome
    }

    /// Ends a session whose client may still be writing, and so must be fenced (C16).
    mutating func expire(_ id: SessionID, remarks: [String] = []) {
        events.note(.clientLost, id.rawValue, sessions.records[id]?.label ?? "", remarks: remarks)
        endSession(id, retainsLocks: true)
        sessions.fence(id)
    }

    /// Returns true if the session had a write lease.
    @discardableResult mutating func endSession(_ id: SessionID, retainsLocks: Bool) -> Bool {
        sessions.remove(id)
        keys.unbind(id)
        predecessors.remove(of: id)
        return tree.endSession(id, retainsLocks: retainsLocks)
    }

    /// Removes a key and expires its sessions.
    mutating func revoke(_ key: ClientKey) {
        for session in keys.sessions(of: key) { expire(session) }
        keys.remove(key, &events)
    }

    /// Frees the locks of the sessions that every set now fences, up to a version of the list.
    mutating func confirmFences(through version: UInt64) {
        for session in awaitingFence where sessions.fenceVersion(of: session) <= version {
            confirmFence(of: session)
        }
    }

    /// Frees the locks of a fenced session, unless a successor is about to claim them (K31).
    mutating func confirmFence(of session: SessionID) {
        if !predecessors.markFenced(session) { cleanUp(after: session) }
    }

    /// Frees the locks of a fenced session, and deletes the chunks of files that it never created.
    mutating func cleanUp(after session: SessionID) {
        guard tree.locks.awaitingFence.contains(session) else { return }
        for place in tree.placements(of: session) {
            cluster.addChunk(to: place.set)
            tree.release(place)
        }
        tree.freeLocks(of: session, recoveryContext)
    }

    /// Frees the write leases of the sessions that every set fences, up to a version of the list.
    mutating func freeLeases(through version: UInt64) {
        for session in tree.fenceableLeaseHolders
        where sessions.fenceVersion(of: session) <= version {
            tree.freeLeases(of: session)
        }
    }

    // MARK: Queries

    /// The tree as a session sees it with its key.
    package func access(in scope: UserScope, for session: SessionID) -> TreeAccess {
        TreeAccess(tree, scope, key: keys.key(of: session), session: session, rules: rules)
    }

    /// The lowest version of the fence list that a write lease waits for.
    package var owedLeaseFence: UInt64? {
        tree.fenceableLeaseHolders.map { sessions.fenceVersion(of: $0) }.min()
    }

    /// The ended sessions for whose fence a lock or a successor waits.
    package var awaitingFence: [SessionID] {
        tree.locks.awaitingFence.filter {
            predecessors.successor(of: $0) == nil && tree.hasLocksToFree(of: $0)
        } + predecessors.unfenced
    }

    /// The lowest version of the fence list that one of those waits for.
    package var owedFence: UInt64? { awaitingFence.map { sessions.fenceVersion(of: $0) }.min() }

    /// The recorded ends of at most `limit` files that expired sessions may have extended. Covers
    /// the sessions up to a version of the fence list, and the sets for which `isWanted` holds.
    package func owedEnds(
        through version: UInt64, limit: Int, where isWanted: (SetRecord) -> Bool
    ) -> [CutOrder] {
        var found: [CutOrder] = []
        for session in tree.locks.awaitingFence where sessions.fenceVersion(of: session) <= version
        {
            let ends = tree.unconfirmedEnds(of: session, limit: limit - found.count) {
                cluster.set($0).map(isWanted) ?? false
            }
            found += ends
        }
        return found
    }

    /// The first 65,536 orphans that a session holds, in ascending order.
    package func orphans(of id: SessionID) -> [InodeID] {
        tree.orphans.inodes(heldBy: id, limit: orphansPerReply)
    }

    /// One page of the sessions after `last`, in ascending order.
    package func clients(after last: SessionID) -> [ClientView] {
        let first = SessionID(rawValue: min(last.rawValue, .max - 1) + 1)
        return sessions.records.elements(from: first).prefix(Limits.clientPage).map { session in
            let held = tree.locks.counts(of: session.id)
            return ClientView(
                session: session.id, label: session.label,
                silence: (time + Limits.sessionTerm - session.deadline).wholeSeconds,
                locks: UInt32(held.locks), directories: UInt32(held.directories))
        }
    }
}
