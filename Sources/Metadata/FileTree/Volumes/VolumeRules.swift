// What volumes add to the rules of all changes: boundaries, read-only objects, quotas and leases.

package import Base

extension FileTree {
    /// Checks a valid change against the rules of volumes, and preserves what it will change.
    /// Returns false if the change must wait. A journal entry is never refused by a quota (V8).
    package mutating func admit(_ change: Change, by session: SessionID, _ context: ChangeContext)
        throws(FileError) -> Bool
    {
        guard hasVolumes else { return true }
        beginChange(context)
        defer { endChange() }
        switch change {
        case .lock, .unlock, .volume(.create), .volume(.freezeCold), .volume(.freezeSource):
            return true
        default: break
        }
        let touched = touched(by: change)
        guard !touched.contains(where: { $0.isHistorical }) else { throw .readOnly }
        if !context.isReplay, changesContent(change) {
            for inode in touched where volumes.isReadOnly(volume(of: inode), for: session) {
                throw .readOnly
            }
        }
        guard try staysInVolume(change) else { return false }
        switch context.isReplay ? .fits : verdict(on: change, by: session) {
        case .fits: break
        case .exceeds where !awaitsOrphans(change): throw .quota
        case .exceeds, .blocked: return false
        }
        if !context.isReplay, MetadataLedger.exceedsLimit(change, by: session, self) {
            throw .quota
        }
        for inode in touched {
            if let slot = try? slot(inode) { preserve(slot) }
        }
        switch change {
        case .truncate(let file, _), .allocate(let file, _, _), .volume(.thaw(let file)),
            .volume(.overlay(let file, _, _)):
            let slot = try fileSlot(file)
            guard inodes[slot].truncation < .max - 1 else { throw .tooLarge }
            thaw(slot)
        default: break
        }
        return true
    }

    /// Whether a change that exceeds a quota will fit once recent orphans are released (V8). The
    /// leader's own check misses concurrent changes that it has not yet applied. Only the leader
    /// knows which nameless files are open, so this check treats all nameless files as open.
    private func awaitsOrphans(_ change: Change) -> Bool {
        context.rules.has(.quotaRetries)
            && fits(change, withoutOrphansSince: context.time.orphanHorizon) { _ in true }
    }

    /// The layer worker thaws files and allocates chunks in mirrors too.
    private func changesContent(_ change: Change) -> Bool {
        switch change {
        case .allocate, .volume(.thaw), .volume(.overlay): false
        default: true
        }
    }

    private func staysInVolume(_ change: Change) throws(FileError) -> Bool {
        let ends: (InodeID, InodeID)
        switch change {
        case .link(let inode, let parent, _): ends = (inode, parent)
        case .removeDirectory(let parent, let name, _):
            if let entry = child(parent, name), isVolumeRoot(entry) { throw .inUse }
            return true
        case .rename(let parent, let name, let newParent, let newName, let flags, _, _, _):
            if let replaced = child(newParent, newName), isVolumeRoot(replaced),
                flags.isDisjoint(with: [.exchange, .noReplace]), replaced != child(parent, name)
            {
                throw .inUse
            }
            ends = (parent, newParent)
        case .publish(let request):
            guard let file = request.file else { return true }
            ends = (file.inode, request.publication.parent)
        case .remove(let removal):
            let entry = child(removal.place.parent, removal.place.name)
            if let entry, isVolumeRoot(entry) { throw .inUse }
            return true
        default: return true
        }
        let (one, other) = (inodes[try slot(ends.0)].volume, inodes[try slot(ends.1)].volume)
        if one == other { return true }
        guard conversions.joins(one, other) else { throw .crossDevice }
        return context.isReplay
    }

    /// Whether the session may be given a permit to write to a file's chunks (V10).
    package func isWritable(_ file: InodeID, by session: SessionID) -> Bool {
        guard hasVolumes, let slot = inodes.find(file) else { return true }
        return history[slot].content >= volumes.leaseBarrier(of: inodes[slot].volume)
            && !volumes.isReadOnly(inodes[slot].volume, for: session)
    }

    /// What a change adds to a volume, unless an allowance covers it.
    func charge(of change: Change) -> (volume: VolumeID, need: VolumeUsage)? {
        switch change {
        case .create(let creation) where child(creation.parent, creation.name) == nil:
            (volume(of: creation.parent), VolumeUsage(files: 1))
        case .publish(let request) where createsDirectories(request.publication):
            (
                volume(of: request.publication.parent),
                VolumeUsage(files: UInt64(request.publication.directories.count))
            )
        // Only the quotas of the new owners can refuse it.
        case .setAttributes(let inode, let new) where new.namesOwner:
            (volume(of: inode), .zero)
        case .volume(.cloneContent(let source, let target)):
            (volume(of: target), usage(cloningContentOf: source.inode))
        case .volume(.acquire(let volume, _, let need)): (volume, need)
        case .volume(.clone(let items)) where !items.isEmpty:
            (volume(of: items[0].target), usage(cloning: items))
        case .volume(.claim(.clone(let place, let need, _)?)): (volume(of: place.parent), need)
        case .volume(.claim(.rewrite(let id, let result, _)?)):
            volumes.entries[id].map { (id, result - volumes.committed($0)) }
        case .volume(let change):
            change.undeletion.map { (volume(of: $0.place.parent), deleted.usage(of: $0, self)) }
        default: nil
        }
    }
    private func createsDirectories(_ new: Publication) -> Bool {
        !new.directories.isEmpty && child(new.parent, new.place.name) == nil
    }
    package func verdict(on change: Change, by session: SessionID) -> QuotaVerdict {
        guard let (volume, need) = charge(of: change) else { return .fits }
        let isClaim = if case .volume(.claim) = change { true } else { false }
        if !isClaim, volumes.rewriter(of: volume) == session { return .fits }
        guard volumes.limits.isEmpty || fitsOwners(change, need, in: volume, without: []) else {
            return .exceeds
        }
        return volumes.verdict(on: need, in: volume)
    }
    /// Whether the change would fit without the orphans that have changed since a time. A client
    /// that has only looked up a removed file holds it for a few seconds (K13).
    /// A nameless file stays as long as it `isOpen`, and may be what the change is for.
    package func fits(
        _ change: Change, withoutOrphansSince time: Timestamp, isOpen: ((InodeID) -> Bool)? = nil
    ) -> Bool {
        guard let (volume, need) = charge(of: change) else { return true }
        let rooms = rooms(in: volume, withoutOrphansSince: time, isOpen: isOpen)
        guard rooms.allSatisfy({ $0.free.covers(need) }) else { return false }
        guard volumes.limitsOwners(in: volume) else { return true }
        let released = recentOrphans(around: volume, since: time, isOpen: isOpen)
        return fitsOwners(change, need, in: volume, without: released)
    }
    /// What each enclosing quota would leave without those orphans.
    func rooms(
        in volume: VolumeID, withoutOrphansSince time: Timestamp, isOpen: ((InodeID) -> Bool)? = nil
    ) -> [DirectoryProbe.Room] {
        let limited = volumes.chain(volume).filter { $0.volume.settings.quota != .unlimited }
        let recent =
            limited.isEmpty ? [] : recentOrphans(around: volume, since: time, isOpen: isOpen)
        return limited.map { entry in
            let used = recent.filter { volumes.covers(entry.key, $0.volume) }
                .reduce(volumes.committed(entry)) { $0 - $1.usage }
            return DirectoryProbe.Room(entry.key, free: entry.volume.settings.quota - used)
        }
    }

    /// Those orphans, in the outermost volume that has a quota which applies to this one.
    func recentOrphans(around volume: VolumeID, since time: Timestamp, isOpen: ((InodeID) -> Bool)?)
        -> [InodeRecord]
    {
        let limited = volumes.chain(volume).filter {
            $0.volume.settings.quota != .unlimited || volumes.hasLimits(in: $0.key)
        }
        guard let outermost = limited.last?.key else { return [] }
        let held = volumes.ledger.orphans(limit: Limits.sessions) { volumes.covers(outermost, $0) }
        return held.compactMap { inode -> InodeRecord? in
            guard let slot = inodes.find(inode), inodes[slot].changed >= time else { return nil }
            let stays = inodes[slot].flags.contains(.linkable) && isOpen?(inode) == true
            return stays ? nil : inodes[slot]
        }
    }

    /// The live inodes that a change of volumes reads or changes.
    func touched(by change: VolumeChange) -> [InodeID] {
        switch change {
        case .thaw(let file), .overlay(let file, _, _), .cloneContent(_, let file): return [file]
        // The holder of a delegation would take a deleted chunk for a hole (E2).
        case .freezeCold(let file): return [file]
        case .freezeSource(let request): return [request.source]
        case .share(let request): return [request.target]
        case .claim(.clone(let place, _, _)?): return [place.parent]
        case .clone(let items): return Set(items.map { $0.target }).sorted()
        case .undelete, .restoreDeleted:
            return change.undeletion.map { deleted.touched(by: $0, self) } ?? []
        // The holder of the parent could otherwise remove the directory in its journal.
        case .create(let directory): return [directory, (try? parent(of: directory)) ?? directory]
        default: return []
        }
    }

    mutating func perform(_ change: VolumeChange, by session: SessionID) throws(FileError)
        -> Outcome
    {
        guard context.rules.has(change.rule) else { throw .notSupported }
        switch change {
        case .acquire(let volume, let number, let need):
            guard volumes[volume]?.state ?? .removed != .removed else { throw .notFound }
            guard !volumes.isReadOnly(volume, for: session) else { throw .readOnly }
            let room = MetadataLedger.unreservedInodes(in: volume, self)
            let allowance = leases.grant(
                need, in: volume, to: session, number: number, inodeRoom: room, &volumes)
            let own = volumes.setClass(of: volume)
            var lease = WriteLease(
                volume: volume, barrier: volumes.leaseBarrier(of: volume), allowance: allowance,
                goal: own == .cell ? 0 : max(1, own.goal))
            // A rewrite that stopped half-way would leave neither the old tree nor the new one.
            lease.limitsOwners =
                volumes.limitsOwners(in: volume) && volumes.rewriter(of: volume) != session
            return .leased(lease)
        case .release(let volume, let number):
            if let lease = leases.lease(of: session, in: volume), lease.number <= number {
                leases.remove(lease, &volumes)
            }
        case .refreshed(let number): Conversions.noteRefreshed([session], after: number, &self)
        case .thaw(let file), .overlay(let file, _, _):
            let slot = try fileSlot(file)
            return .opened(attributes(slot), headLayout(slot))
        case .clone(let items): return try clone(items, by: session)
        case .cloneContent(let source, let target):
            return try cloneContent(of: source, into: target, by: session)
        case .freezeSource(let request): return try freezeSource(request)
        case .share(let request): return try share(request)
        case .undelete, .restoreDeleted:
            guard let undeletion = change.undeletion else { throw .invalid }
            return try DeletedFiles.undelete(undeletion, by: session, &self)
        case .purge(let keys): DeletedFiles.purge(selected: keys, &self)
        case .freezeCold(let file): return try freezeCold(file)
        case .finishEncoding(let stored): return finishEncoding(stored)
        case .cancelEncoding(let layer, let stripe): cancelEncoding(layer, stripe)
        case .moveStripe(let stored): return moveStripe(stored)
        case .bypass(let bypass):
            let chunk = bypass.target
            let top = inodes.find(chunk.inode).flatMap {
                chunks.chunk(chunk.index, of: chunk.inode, inodes[$0])
            }
            guard layers.apply(bypass, isLive: top?.chunk == chunk, &chunks) else {
                return .refused(Refusal(.changedChain, 0))
            }
        default:
            if case .create(let directory) = change { _ = try directorySlot(directory) }
            do throws(Refusal) { try manage(change, by: session) } catch { return .refused(error) }
        }
        return .done
    }

    /// Deducts growth from the allowance of the acting session (V8).
    mutating func spendAllowance(_ growth: VolumeUsage, in volume: VolumeID) {
        guard volume != .none, hasVolumes else { return }
        leases.spend(growth, in: volume, by: context.spender, &volumes)
    }

    // MARK: Sessions

    /// Ends what a session has in volumes. Returns true if it must be fenced for their sake.
    mutating func endVolumeSession(_ session: SessionID, isLost: Bool) -> Bool {
        guard hasVolumes else { return false }
        let held = leases.leases(of: session)
        for lease in held { leases.expire(session, in: lease.volume, &volumes) }
        Conversions.endRefreshes(of: session, isLost: isLost, &self)
        volumes.claims.remove(session)
        cancelEncodings(of: session)
        for id in snapshots.temporary(of: session) { snapshots.hide(id) }
        for id in volumes.index.volumes(.receiver, in: session.rawValue...session.rawValue) {
            volumes.update(id) { $0.mirror?.receiver = .none }
        }
        return !held.isEmpty
    }

    /// The ended sessions whose leases wait only for the fence, and for no open end.
    package var fenceableLeaseHolders: [SessionID] {
        expiredLeases.map { $0.session }.filter { !locks.awaitingFence.contains($0) }
    }
    package mutating func freeLeases(of session: SessionID) {
        for lease in leases.leases(of: session) { leases.remove(lease, &volumes) }
    }
}

extension VolumeChange {
    /// The error that refuses the change in every state, or nil.
    var fault: FileError? {
        switch self {
        case .clone(let items):
            guard (1...Limits.clonedItems).contains(items.count) else { return .invalid }
            return items.lazy.filter { $0.action == .create }.compactMap { nameFault($0.name) }
                .first
        case .undelete, .restoreDeleted: return undeletion.flatMap { nameFault($0.place.name) }
        case .overlay(_, let index, _):
            return UInt64(index) < Limits.fileSize / UInt64(Limits.chunk) ? nil : .tooLarge
        case .freezeSource(let request), .share(let request):
            return request.isValid ? nil : .invalid
        case .purge(let keys): return keys.count > Limits.purgedNames ? .invalid : nil
        case .acquire(_, _, let need):
            return need.bytes > 1 << 62 || need.files > 1 << 62 ? .invalid : nil
        case .snapshot(_, let name, let kind, let identity):
            let isOwn = kind == .manual || kind == .temporary
            return VolumeSnapshot.isName(name) && isOwn && identity != 0 ? nil : .invalid
        case .keepSnapshot(_, let name, let origin, let identity):
            return VolumeSnapshot.isName(name) && origin.isValid && identity != 0 ? nil : .invalid
        case .claim(.clone(let place, _, _)?): return nameFault(place.name)
        case .setStorage(_, let options): return options.isValid ? nil : .invalid
        case .keepChanges(_, let retention): return retention.isValid ? nil : .invalid
        case .schedule(_, let schedule, _): return schedule.isWithinLimit ? nil : .invalid
        case .lockSnapshot(_, let seconds): return seconds > 0 ? nil : .invalid
        case .hold(_, let tag, _): return VolumeSnapshot.isName(tag) ? nil : .invalid
        case .configure(_, let settings):
            guard (1...Limits.volumeGoal).contains(settings.goal ?? 1),
                Int(settings.hourly) + Int(settings.daily) < Limits.snapshots
            else { return .invalid }
            return settings.snapshotDirectory.flatMap(nameFault)
        default: return nil
        }
    }
}

extension Timestamp {
    /// A client may still hold an orphan that has changed since then, without having it open (K13).
    package var orphanHorizon: Timestamp { self + Limits.orphanTime * -1 }
}
