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

/// The running conversions, and the inodes that they have yet to visit. The functions that also
/// change the tree are static, because the tree contains this value.
package struct Conversions: Sendable {
    /// A directory to walk, or a file whose links must be checked.
    private struct Visit: Keyed, Comparable, Coded {
        var volume: VolumeID
        var phase: Conversion.Phase
        var inode: InodeID
        var key: Self { self }

        init(_ volume: VolumeID, _ phase: Conversion.Phase, _ inode: InodeID) {
            (self.volume, self.phase, self.inode) = (volume, phase, inode)
        }
        static func < (left: Self, right: Self) -> Bool {
            (left.volume, left.phase.rawValue, left.inode)
                < (right.volume, right.phase.rawValue, right.inode)
        }
        func encode(into writer: inout ByteWriter) { writer.put(volume, phase, inode) }
        init(from reader: inout ByteReader) throws(DecodeError) {
            try self.init(reader.get(), reader.get(), reader.get())
        }
    }
    /// The hard link that cancelled the creation of a volume at a directory.
    private struct Conflict: Coded {
        var root: InodeID
        var link: [UInt8]

        init(root: InodeID, link: [UInt8]) { (self.root, self.link) = (root, link) }
        func encode(into writer: inout ByteWriter) { writer.put(root, link) }
        init(from reader: inout ByteReader) throws(DecodeError) {
            try self.init(root: reader.get(), link: reader.get())
        }
    }
    private static let keptConflicts = 256
    /// The most conversions that share one step.
    private static let perStep = 32

    package private(set) var running = OrderedTable<Conversion>()
    private var visits = OrderedTable<Visit>()
    /// Oldest first.
    private var conflicts: [Conflict] = []

    // MARK: Queries

    package var isEmpty: Bool { running.isEmpty }
    package subscript(volume: VolumeID) -> Conversion? { running[volume] }
    private var exclusive: Conversion? { running.last.flatMap { $0.isExclusive ? $0 : nil } }
    package func conflict(at root: InodeID) -> [UInt8]? { conflicts.last { $0.root == root }?.link }

    /// The conversions that wait for a session to look up its open files again.
    package func awaiting(_ session: SessionID) -> [Conversion] {
        running.filter { $0.awaited.contains(session) }
    }

    /// The next visit of the conversion's present phase.
    private func nextVisit(of state: Conversion) -> Visit? {
        let end = Visit(state.volume, state.phase, InodeID(rawValue: .max))
        return visits.elements(below: end, limit: 1).first {
            $0.volume == state.volume && $0.phase == state.phase
        }
    }
    private func nextDirectory(of state: Conversion) -> InodeID? {
        state.phase == .walking ? state.current ?? nextVisit(of: state)?.inode : nil
    }
    func isNext(_ directory: InodeID) -> Bool {
        running.contains { nextDirectory(of: $0) == directory }
    }
    /// Whether a walk has relabelled the directory, but not all of its entries.
    private func isScanning(_ directory: InodeID) -> Bool {
        running.contains { $0.phase == .walking && $0.current == directory }
    }

    /// Whether two different labels may yet turn out to be the same.
    func joins(_ one: VolumeID, _ other: VolumeID) -> Bool {
        func outer(_ label: VolumeID) -> VolumeID {
            guard let state = running[label], state.phase != .refreshing else { return label }
            return state.parent
        }
        return outer(one) == outer(other)
    }

    /// Whether a running conversion must end before the directory can become a volume.
    func delaysCreation(at directory: InodeID, _ tree: FileTree) -> Bool {
        exclusive != nil || isScanning(directory)
            || self[tree.volume(of: directory)] != nil && !Self.isEmpty(directory, tree)
    }
    func delaysRemoval(of volume: Volume) -> Bool {
        exclusive != nil
            || running.contains { $0.volume == volume.parent || $0.parent == volume.id }
    }
    private static func isEmpty(_ directory: InodeID, _ tree: FileTree) -> Bool {
        tree.inodes.find(directory).map { tree.inodes[$0].size == 0 } ?? false
    }

    /// The delegation that a walk waits for.
    package func obstacle(to state: Conversion, _ tree: FileTree) -> Delegation? {
        nextDirectory(of: state).flatMap { tree.delegation(over: $0) }
    }
    func canAdvance(_ state: Conversion, _ tree: FileTree) -> Bool {
        state.phase != .refreshing && obstacle(to: state, tree) == nil && !meetsAnother(state, tree)
    }

    /// Whether another conversion is working on the next directory of a creation. Renames can
    /// bring two conversions together that began apart.
    private func meetsAnother(_ state: Conversion, _ tree: FileTree) -> Bool {
        guard running.count > 1, !state.isRemoval, state.current == nil,
            let next = nextDirectory(of: state), next != tree.volumes[state.volume]?.root
        else { return false }
        let label = tree.volume(of: next)
        return isScanning(next)
            || [label, tree.volumes[label]?.parent ?? .none].contains {
                $0 != state.volume && self[$0]?.parent == state.parent
            }
    }

    /// Whether a request for the volume's lease shows that the session has an outdated label (V27).
    package func isOutdated(label id: VolumeID, of session: SessionID, _ tree: FileTree) -> Bool {
        guard let state = self[id] else { return tree.volumes[id]?.state != .active }
        return state.isRemoval && state.phase == .refreshing
            && tree.leases.lease(of: session, in: id) == nil
    }

    /// The volume of a directory, even while it is being removed.
    package func volume(at root: InodeID, _ volumes: VolumeTable) -> Volume? {
        let id =
            volumes.volume(rootedAt: root)
            ?? running.first { volumes[$0.volume]?.root == root }?.volume
        return id.flatMap { volumes[$0] }
    }

    // MARK: Walks

    /// An empty directory is converted at once, because nobody can be writing into it.
    static func begin(_ volume: Volume, isRemoval: Bool, _ tree: inout FileTree) {
        if tree.conversions.isEmpty { tree.volumes.counters.conflict = nil }
        tree.conversions.conflicts.removeAll { $0.root == volume.root }
        let isExclusive = !tree.context.rules.has(.concurrentConversions)
        beginWalk(of: volume, isRemoval: isRemoval, isExclusive: isExclusive, &tree)
        guard !isExclusive, isEmpty(volume.root, tree), let state = tree.conversions[volume.id],
            tree.conversions.nextDirectory(of: state) == nil
        else { return }
        endChecks(of: state, { SessionCensus(live: [], lastFenced: nil) }, &tree)
    }

    private static func beginWalk(
        of volume: Volume, isRemoval: Bool, isExclusive: Bool, _ tree: inout FileTree
    ) {
        tree.volumes.counters.conversion &+= 1
        let (from, to) = isRemoval ? (volume.id, volume.parent) : (volume.parent, volume.id)
        var state = Conversion(
            volume: volume.id, from: from, to: to, number: tree.volumes.counters.conversion)
        state.isExclusive = isExclusive
        tree.conversions.running.insert(state)
        tree.conversions.visits.insert(Visit(volume.id, .walking, volume.root))
        if isRemoval {
            tree.volumes.beginRemoval(of: volume.id)
            tree.changes.remove(volume.id, from: volume.parent)
        }
        walk(volume.id, limit: 1, &tree)
    }

    /// Visits at most `limit` inodes. Small conversions go first.
    static func step(limit: Int, _ census: () -> SessionCensus, _ tree: inout FileTree) {
        let ready = tree.conversions.running.filter { tree.conversions.canAdvance($0, tree) }
            .sorted { ($0.visited, $0.volume) < ($1.visited, $1.volume) }.prefix(perStep)
        for state in ready {
            if state.phase == .walking {
                walk(state.volume, limit: limit / ready.count, &tree)
            } else if state.isExclusive {
                ExclusiveConversion.checkAllLinks(state, limit: limit, census, &tree)
            } else if checkLinks(state, limit: limit / ready.count, &tree) {
                endChecks(of: state, census, &tree)
            }
        }
    }

    static func relabel(_ slot: Int, _ label: VolumeID, _ tree: inout FileTree) {
        let owner = tree.conversions.running.contains(label) ? label : tree.inodes[slot].volume
        tree.setVolume(slot, to: label)
        tree.recount(tree.inodes.id(slot))
        tree.conversions.running.update(owner) { $0.visited += 1 }
    }

    /// Follows a new link or a rename, which can put an inode where a walk has already been.
    static func noteEntry(of slot: Int, in parent: Int, _ tree: inout FileTree) {
        let (record, label) = (tree.inodes[slot], tree.inodes[parent].volume)
        guard record.volume != label else { return }
        if tree.conversions.running.contains(where: { $0.to == label }) {
            adopt(slot, into: parent, &tree)
        }
        guard record.kind != .directory else { return }
        tree.conversions.queueLinkCheck(of: tree.inodes.id(slot), for: record.volume)
    }

    /// Takes an inode into the label of the directory in which a walk or a change has found it.
    static func adopt(_ slot: Int, into parent: Int, _ tree: inout FileTree) {
        let (old, new) = (tree.inodes[slot].volume, tree.inodes[parent].volume)
        guard old != new else { return }
        let inode = tree.inodes.id(slot)
        guard tree.inodes[slot].kind == .directory else {
            if tree.conversions.joins(old, new) { relabel(slot, new, &tree) }
            if tree.inodes[slot].links > 1 { tree.conversions.queueLinkCheck(of: inode, for: new) }
            return
        }
        // The walk is that of the new label, or the removal of the old one or of its parent.
        let walks = [new, old, tree.volumes[old]?.parent ?? old]
        for id in tree.conversions.exclusive.map({ [$0.volume] }) ?? walks {
            guard let state = tree.conversions[id], state.to == new else { continue }
            if state.phase == .walking {
                tree.conversions.visits.insert(Visit(id, .walking, inode))
            }
        }
    }

    private static func walk(_ id: VolumeID, limit: Int, _ tree: inout FileTree) {
        var left = limit
        while left > 0, let state = tree.conversions[id], tree.conversions.canAdvance(state, tree) {
            left -= 1
            guard let next = tree.conversions.nextDirectory(of: state) else {
                tree.conversions.running.update(id) { $0.phase = .checking }
                return
            }
            tree.conversions.visits.remove(Visit(id, .walking, next))
            tree.conversions.resume(id, at: nil)
            guard let slot = tree.inodes.find(next) else { continue }
            if tree.inodes[slot].volume == state.from {
                relabel(slot, state.to, &tree)
            } else if state.current == nil {
                let nested = tree.volumes.volume(rootedAt: next).flatMap { tree.volumes[$0] }
                if let nested, nested.parent == state.from {
                    tree.volumes.setParent(of: nested.id, to: state.to)
                    tree.inheritSchedule(nested.id)
                }
                continue
            }
            let entries = Array(
                tree.directory(slot).entries.elements(from: state.cookie).prefix(left + 1))
            for entry in entries.prefix(left) { adopt(tree.known(entry), into: slot, &tree) }
            if entries.count > left { tree.conversions.resume(id, at: next, entries[left].cookie) }
            left -= min(left, entries.count)
        }
    }
    /// Records where the next step continues.
    mutating func resume(_ id: VolumeID, at inode: InodeID?, _ cookie: UInt64 = 0) {
        running.update(id) { ($0.current, $0.cookie) = (inode, cookie) }
    }

    // MARK: Hard links

    private mutating func queueLinkCheck(of file: InodeID, for id: VolumeID) {
        guard let state = self[id], !state.isExclusive, state.phase != .refreshing else { return }
        visits.insert(Visit(id, .checking, file))
    }

    /// Returns true once the files with several links that the walk has found are checked.
    private static func checkLinks(_ state: Conversion, limit: Int, _ tree: inout FileTree) -> Bool
    {
        var left = limit
        while left > 0 {
            guard let visit = tree.conversions.nextVisit(of: state) else { return true }
            left -= 1
            if let slot = tree.inodes.find(visit.inode), tree.inodes[slot].links > 0 {
                let parents = tree.version(slot).parents
                let isOwn = tree.inodes[slot].volume == state.volume
                let outside = parents.filter { tree.volume(of: $0) != state.volume }
                left -= parents.count
                if state.isRemoval {
                    if isOwn { relabel(slot, state.to, &tree) }
                } else if outside.count != (isOwn ? 0 : parents.count) {
                    // The removal inherits this visit and the remaining ones.
                    cancel(state, for: visit.inode, in: outside.first ?? parents[0], &tree)
                    return false
                }
            }
            tree.conversions.visits.remove(visit)
        }
        return false
    }

    /// Turns a creation into a removal, because of a file's link in a directory.
    static func cancel(
        _ state: Conversion, for file: InodeID, in parent: InodeID, _ tree: inout FileTree
    ) {
        guard let volume = tree.volumes[state.volume] else { return }
        let name = (try? tree.directorySlot(parent)).flatMap {
            tree.directory($0).entries.entries(of: [file]).first?.name
        }
        let link: [UInt8] =
            tree.paths(of: [parent], limit: Limits.symlinkTarget)[0] + [0x2F] + (name ?? [])
        tree.volumes.counters.conflict = link
        if tree.context.rules.has(.concurrentConversions) {
            tree.conversions.add(Conflict(root: volume.root, link: link))
        }
        beginWalk(of: volume, isRemoval: true, isExclusive: state.isExclusive, &tree)
    }
    private mutating func add(_ conflict: Conflict) {
        conflicts.append(conflict)
        if conflicts.count > Self.keptConflicts { conflicts.removeFirst() }
    }

    // MARK: Refreshing

    private static func endChecks(
        of state: Conversion, _ census: () -> SessionCensus, _ tree: inout FileTree
    ) {
        guard state.isRemoval else { return beginRefresh(state, census, &tree) }
        if tree.volumes.used(in: state.volume) != .zero { relabelOrphans(state, &tree) }
        // Any other session learns of the removal when it requests the lease (V27).
        let holders = tree.leases.leases(in: [state.volume]).filter { !$0.isExpired }
        beginRefresh(state, { SessionCensus(live: holders.map(\.session), lastFenced: nil) }, &tree)
    }
    static func relabelOrphans(_ state: Conversion, _ tree: inout FileTree) {
        for orphan in tree.orphans.holdings {
            guard let slot = tree.inodes.find(orphan.inode) else { continue }
            if tree.inodes[slot].volume == state.from { relabel(slot, state.to, &tree) }
        }
    }

    /// Waits for the sessions of the census, unless only the root has changed its label.
    static func beginRefresh(
        _ state: Conversion, _ census: () -> SessionCensus, _ tree: inout FileTree
    ) {
        let sessions = tree.conversions[state.volume]?.visited ?? 0 > 1 ? census() : nil
        if let lost = sessions?.lastFenced { tree.leases.expire(lost, in: state.to, &tree.volumes) }
        tree.conversions.running.update(state.volume) {
            ($0.phase, $0.awaited) = (.refreshing, sessions?.live ?? [])
        }
        noteRefreshed([], after: state.number, &tree)
    }

    /// Stops waiting for a session that has ended. A lost one may have written without a lease.
    static func endRefreshes(of session: SessionID, isLost: Bool, _ tree: inout FileTree) {
        for state in tree.conversions.awaiting(session) {
            // A lease in the old volume does not cover the files that have left it (V23).
            let hasLease = !tree.leases.leases(of: session).isEmpty
            if state.isExclusive ? isLost : !state.isRemoval && (isLost || hasLease) {
                tree.leases.expire(session, in: state.to, &tree.volumes)
            }
            noteRefreshed([session], after: state.number, &tree)
        }
    }

    /// Ends the conversion with this number once no session is awaited.
    package static func noteRefreshed(
        _ sessions: Set<SessionID>, after number: UInt32, _ tree: inout FileTree
    ) {
        guard var state = tree.conversions.running.first(where: { $0.number == number }),
            state.phase == .refreshing
        else { return }
        state.awaited.removeAll { sessions.contains($0) }
        guard state.awaited.isEmpty else { return tree.conversions.running.insert(state) }
        let (id, barrier) = (state.volume, tree.lastBarrier)
        tree.conversions.running.remove(id)
        guard state.isRemoval else {
            tree.volumes.update(id) { $0.state = .active }
            return tree.note(.volumeCreated, of: id)
        }
        // Snapshots up to this number may have rows with the label.
        tree.volumes.update(id) { ($0.state, $0.barrier) = (.removed, barrier) }
        let root = tree.volumes[id]?.root ?? .root
        let link = state.isExclusive ? tree.volumes.conflict : tree.conversions.conflict(at: root)
        if link == nil { tree.note(.volumeRemoved, of: id) }
    }

    // MARK: Checkpoints

    /// Writes at most one item. An exclusive conversion has items of its own.
    func encodeNext(into writer: inout MetadataWriter) {
        switch writer.stage {
        case .conversion: writer.writeOnce(exclusive) { $0.put($1) }
        case .pendingDirectory where exclusive == nil: writer.leave(.pendingDirectory)
        case .pendingDirectory: writer.walk(visits) { $0.put($1.inode) }
        case .concurrentConversion where exclusive != nil: writer.leave(.conversionVisit)
        case .concurrentConversion: writer.walk(running) { $0.put($1) }
        case .conversionVisit: writer.walk(visits) { $0.put($1) }
        default: writer.walk(conflicts) { $0.put($1) }
        }
    }

    /// Reads one item. Returns false if it is invalid.
    mutating func read(_ item: MetadataItem, _ reader: inout ByteReader, _ volumes: VolumeTable)
        throws(DecodeError) -> Bool
    {
        switch item {
        case .pendingDirectory:
            guard let id = exclusive?.volume else { return false }
            return visits.append(Visit(id, .walking, try reader.get()))
        case .conversionVisit:
            let visit: Visit = try reader.get()
            return self[visit.volume]?.isExclusive == false && visits.append(visit)
        case .linkConflict:
            add(try reader.get())
            return true
        default:
            var state: Conversion = try reader.get()
            state.isExclusive = item == .conversion
            guard let parent = volumes[state.volume]?.parent, parent != state.volume,
                Set([state.from, state.to]) == [state.volume, parent], exclusive == nil
            else { return false }
            return running.append(state)
        }
    }
}
