// Creating and removing a volume: a walk in bounded steps that changes the label of each inode.
//
//   phase      work                                              next
//   walking    relabel each directory and its files              checking
//   checking   look for hard links across the boundary           refreshing; after a conflict, the
//                                                                removal of the new volume
//   refreshing sessions look up their open files again (V9)      (done)
//
// Invariants:
//  1. No label changes under a delegation: the walk waits for a delegated directory.
//  2. While the walk runs, renames and links between the two labels wait.
//  3. The volume that encloses a running conversion is not being converted (V26).
//  4. A creation waits for another conversion that its walk meets. A removal waits for none.

package import Base

/// What a conversion needs to know of the sessions.
package struct SessionCensus: Sendable {
    var live: [SessionID]
    var lastFenced: SessionID?

    package init(live: [SessionID], lastFenced: SessionID?) {
        (self.live, self.lastFenced) = (live, lastFenced)
    }
}

extension ChangeContext {
    var hasConcurrentConversions: Bool { rules.has(.concurrentConversions) }
}

extension FileTree {
    private typealias Visit = ConversionTable.Visit
    /// The most conversions that share one step.
    private static let conversionsPerStep = 32

    // MARK: Starting

    /// Whether a running conversion must end before the directory can become a volume.
    func delaysCreation(at directory: InodeID) -> Bool {
        delaysAllConversions || conversions.isScanning(directory)
            || conversions[volume(of: directory)] != nil && !isEmpty(directory: directory)
    }
    func delaysRemoval(of volume: Volume) -> Bool {
        delaysAllConversions
            || conversions.running.contains { $0.volume == volume.parent || $0.parent == volume.id }
    }
    private var delaysAllConversions: Bool { conversions.exclusive != nil }
    private func isEmpty(directory: InodeID) -> Bool {
        inodes.find(directory).map { inodes[$0].size == 0 } ?? false
    }

    /// An empty directory is converted at once, because nobody can be writing into it.
    mutating func beginConversion(of volume: Volume, isRemoval: Bool) {
        if conversions.isEmpty { volumes.counters.conflict = nil }
        conversions.forgetConflict(at: volume.root)
        beginWalk(of: volume, isRemoval: isRemoval, isExclusive: !context.hasConcurrentConversions)
        guard context.hasConcurrentConversions, isEmpty(directory: volume.root),
            let state = conversions[volume.id], conversions.nextDirectory(of: state) == nil
        else { return }
        beginRefresh(state) { SessionCensus(live: [], lastFenced: nil) }
    }

    private mutating func beginWalk(of volume: Volume, isRemoval: Bool, isExclusive: Bool) {
        volumes.counters.conversion &+= 1
        let (from, to) = isRemoval ? (volume.id, volume.parent) : (volume.parent, volume.id)
        var state = Conversion(
            volume: volume.id, from: from, to: to, number: volumes.counters.conversion)
        state.isExclusive = isExclusive
        conversions.running.insert(state)
        conversions.visits.insert(Visit(volume.id, .walking, volume.root))
        if isRemoval { volumes.beginRemoval(of: volume.id) }
        walk(volume.id, limit: 1)
    }

    // MARK: Steps

    /// The delegation that a walk waits for.
    package func obstacle(toWalkOf state: Conversion) -> Delegation? {
        conversions.nextDirectory(of: state).flatMap { delegation(over: $0) }
    }

    func canAdvance(_ state: Conversion) -> Bool {
        state.phase != .refreshing && obstacle(toWalkOf: state) == nil && !meetsAnother(state)
    }

    /// Whether another conversion is working on the next directory of a creation. Renames can
    /// bring two conversions together that began apart.
    private func meetsAnother(_ state: Conversion) -> Bool {
        guard conversions.running.count > 1, !state.isRemoval, state.current == nil,
            let next = conversions.nextDirectory(of: state), next != volumes[state.volume]?.root
        else { return false }
        let label = volume(of: next)
        return conversions.isScanning(next)
            || [label, volumes[label]?.parent ?? .none].contains {
                $0 != state.volume && conversions[$0]?.parent == state.parent
            }
    }

    /// Visits at most `limit` inodes. Small conversions go first.
    mutating func convert(limit: Int, _ sessions: () -> SessionCensus) {
        let ready = conversions.running.filter { canAdvance($0) }
            .sorted { ($0.visited, $0.volume) < ($1.visited, $1.volume) }
            .prefix(Self.conversionsPerStep)
        for state in ready {
            if state.phase == .walking {
                walk(state.volume, limit: limit / ready.count)
            } else if checkLinks(state, limit: limit / ready.count) {
                beginRefresh(conversions[state.volume] ?? state, sessions)
            }
        }
    }

    private mutating func relabel(_ slot: Int, _ label: VolumeID) {
        let old = inodes[slot].volume
        setVolume(slot, to: label)
        recount(inodes.id(slot))
        let owner = conversions.running.contains(label) ? label : old
        conversions.running.update(owner) { $0.visited += 1 }
    }

    /// Follows a new link or a rename, which can put an inode where a walk has already been.
    mutating func noteEntry(of slot: Int, in parent: Int) {
        let (own, label) = (inodes[slot].volume, inodes[parent].volume)
        guard own != label else { return }
        if conversions.running.contains(where: { $0.to == label }) { adopt(slot, into: parent) }
        if inodes[slot].kind != .directory { queueLinkCheck(of: slot, for: own) }
    }

    /// Takes an inode into the label of the directory in which a walk or a change has found it.
    mutating func adopt(_ slot: Int, into parent: Int) {
        let (old, new) = (inodes[slot].volume, inodes[parent].volume)
        guard old != new else { return }
        guard inodes[slot].kind == .directory else {
            if conversions.joins(old, new) { relabel(slot, new) }
            if inodes[slot].links > 1 { queueLinkCheck(of: slot, for: new) }
            return
        }
        // The walk is that of the new label, or the removal of the old one or of its parent.
        let directory = inodes.id(slot)
        for id in conversions.exclusive.map({ [$0.volume] }) ?? [
            new, old, volumes[old]?.parent ?? old,
        ] {
            guard let state = conversions[id], state.to == new, state.phase == .walking else {
                continue
            }
            conversions.visits.insert(Visit(id, .walking, directory))
        }
    }

    private mutating func walk(_ id: VolumeID, limit: Int) {
        var left = limit
        while left > 0, let state = conversions[id], canAdvance(state) {
            left -= 1
            guard let next = conversions.nextDirectory(of: state) else {
                conversions.running.update(id) { $0.phase = .checking }
                return
            }
            conversions.visits.remove(Visit(id, .walking, next))
            conversions.running.update(id) { ($0.current, $0.cookie) = (nil, 0) }
            guard let slot = inodes.find(next) else { continue }
            if inodes[slot].volume == state.from {
                relabel(slot, state.to)
            } else if state.current == nil {
                let nested = volumes.volume(rootedAt: next).flatMap { volumes[$0] }
                if let nested, nested.parent == state.from {
                    volumes.setParent(of: nested.id, to: state.to)
                }
                continue
            }
            let entries = Array(
                directory(slot).entries.elements(from: state.cookie).prefix(left + 1))
            for entry in entries.prefix(left) { adopt(known(entry), into: slot) }
            if entries.count > left {
                let cookie = entries[left].cookie
                conversions.running.update(id) { ($0.current, $0.cookie) = (next, cookie) }
            }
            left -= min(left, entries.count)
        }
    }

    // MARK: Hard links

    private mutating func queueLinkCheck(of slot: Int, for id: VolumeID) {
        guard let state = conversions[id], !state.isExclusive, state.phase != .refreshing else {
            return
        }
        let visit = Visit(id, .checking, inodes.id(slot))
        conversions.visits.insert(visit)
    }

    /// Returns true once the files with several links that the walk has found are checked.
    private mutating func checkLinks(_ state: Conversion, limit: Int) -> Bool {
        if state.isExclusive { return checkAllLinks(state, limit: limit) }
        var left = limit
        while left > 0 {
            guard let visit = conversions.nextVisit(of: state) else { return true }
            left -= 1
            if let slot = inodes.find(visit.inode), inodes[slot].links > 0 {
                let (parents, isOwn) = (version(slot).parents, inodes[slot].volume == state.volume)
                let outside = parents.filter { volume(of: $0) != state.volume }
                left -= parents.count
                if state.isRemoval {
                    if isOwn { relabel(slot, state.to) }
                } else if outside.count != (isOwn ? 0 : parents.count) {
                    // The removal inherits this visit and the remaining ones.
                    cancel(state, for: visit.inode, in: outside.first ?? parents[0])
                    return false
                }
            }
            conversions.visits.remove(visit)
        }
        return false
    }

    /// The check of log format 3, which visits every file of the cell that has several links.
    private mutating func checkAllLinks(_ state: Conversion, limit: Int) -> Bool {
        let links = homes.entries(from: state.current ?? InodeID(rawValue: 0), limit: limit)
        for link in links {
            guard let slot = inodes.find(link.key.inode), inodes[slot].volume == state.volume,
                volume(of: link.directory) != state.volume
            else { continue }
            guard state.isRemoval else {
                cancel(state, for: link.key.inode, in: link.directory)
                return false
            }
            relabel(slot, state.to)
        }
        let next = links.last.map { InodeID(rawValue: $0.key.inode.rawValue + 1) }
        conversions.running.update(state.volume) { $0.current = next }
        return links.count < limit
    }

    /// Turns a creation into a removal, because of a file's link in a directory.
    private mutating func cancel(_ state: Conversion, for file: InodeID, in parent: InodeID) {
        guard let volume = volumes[state.volume] else { return }
        let name = (try? directorySlot(parent)).flatMap {
            directory($0).entries.entries(of: [file]).first?.name
        }
        let link: [UInt8] =
            paths(of: [parent], limit: Limits.symlinkTarget)[0] + [0x2F] + (name ?? [])
        volumes.counters.conflict = link
        if context.hasConcurrentConversions {
            conversions.add(ConversionTable.Conflict(root: volume.root, link: link))
        }
        beginWalk(of: volume, isRemoval: true, isExclusive: state.isExclusive)
    }

    // MARK: Refreshing

    private mutating func beginRefresh(_ state: Conversion, _ census: () -> SessionCensus) {
        if state.isRemoval, state.isExclusive || volumes.used(in: state.volume) != .zero {
            for orphan in orphans.holdings {
                guard let slot = inodes.find(orphan.inode) else { continue }
                if inodes[slot].volume == state.from { relabel(slot, state.to) }
            }
        }
        var awaited: [SessionID] = []
        if conversions[state.volume]?.visited ?? 0 > 1 {
            if state.isRemoval, !state.isExclusive {
                // Any other session learns of the removal when it requests the lease (V27).
                awaited = leases.leases(in: [state.volume]).filter { !$0.isExpired }
                    .map { $0.session }
            } else {
                let sessions = census()
                awaited = sessions.live
                if let lost = sessions.lastFenced { leases.expire(lost, in: state.to, &volumes) }
            }
        }
        conversions.running.update(state.volume) { ($0.phase, $0.awaited) = (.refreshing, awaited) }
        noteRefreshed([], after: state.number)
    }

    /// Stops waiting for a session that has ended. A lost one may have written without a lease.
    mutating func endRefreshes(of session: SessionID, isLost: Bool) {
        for state in conversions.awaiting(session) {
            // A lease in the old volume does not cover the files that have left it (V23).
            let hasLease = !leases.leases(of: session).isEmpty
            if state.isExclusive ? isLost : !state.isRemoval && (isLost || hasLease) {
                leases.expire(session, in: state.to, &volumes)
            }
            noteRefreshed([session], after: state.number)
        }
    }

    /// Ends the conversion with this number once no session is awaited.
    package mutating func noteRefreshed(_ sessions: Set<SessionID>, after number: UInt32) {
        guard var state = conversions.running.first(where: { $0.number == number }),
            state.phase == .refreshing
        else { return }
        state.awaited.removeAll { sessions.contains($0) }
        guard state.awaited.isEmpty else { return conversions.running.insert(state) }
        let (id, barrier) = (state.volume, volumes.counters.barrier)
        conversions.running.remove(id)
        guard state.isRemoval else {
            volumes.update(id) { $0.state = .active }
            return note(.volumeCreated, of: id)
        }
        // Snapshots up to this number may have rows with the label.
        volumes.update(id) { ($0.state, $0.barrier) = (.removed, barrier) }
        let root = volumes[id]?.root ?? .root
        let conflict = state.isExclusive ? volumes.conflict : conversions.conflict(at: root)
        if conflict == nil { note(.volumeRemoved, of: id) }
    }

    // MARK: Queries

    /// Whether a request for the volume's lease shows that the session has an outdated label (V27).
    package func isOutdated(label id: VolumeID, of session: SessionID) -> Bool {
        guard let state = conversions[id] else { return volumes[id]?.state != .active }
        return state.isRemoval && state.phase == .refreshing
            && leases.lease(of: session, in: id) == nil
    }

    /// The volume of a directory, even while it is being removed.
    package func volume(at root: InodeID) -> Volume? {
        let id =
            volumes.volume(rootedAt: root)
            ?? conversions.running.first { volumes[$0.volume]?.root == root }?.volume
        return id.flatMap { volumes[$0] }
    }
}
