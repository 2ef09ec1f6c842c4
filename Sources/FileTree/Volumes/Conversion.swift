// Creating and removing a volume: a walk in bounded steps that changes the label of each inode.
//
//   phase      work                                              next
//   walking    relabel each directory and its files              checking
//   checking   look for hard links across the boundary           refreshing; after a conflict, the
//                                                                removal of the new volume
//   refreshing each session looks up its open files again (V9)   (done)
//
// Invariants:
//  1. No label changes under a delegation: the walk waits for a delegated directory.
//  2. While the walk runs, renames and links between the two labels wait.

package import Base

package struct Conversion: Coded {
    package enum Phase: UInt8, CaseIterable, Coded {
        case walking = 1
        case checking, refreshing
    }
    struct Pending: Keyed, Sendable {
        var key: InodeID
    }
    package let volume: VolumeID
    let from: VolumeID
    let to: VolumeID
    package let number: UInt32
    package internal(set) var phase = Phase.walking
    /// The directory that is being scanned and its next cookie; later, the next inode to check.
    var current: InodeID?
    var cookie: UInt64 = 0
    /// The number of relabelled inodes.
    package internal(set) var visited: UInt64 = 0
    /// The sessions that have not refreshed, in ascending order.
    package internal(set) var awaited: [SessionID] = []
    /// The directories that the walk has found. A checkpoint has an item for each.
    var pending = OrderedTable<Pending>()

    init(volume: VolumeID, from: VolumeID, to: VolumeID, number: UInt32) {
        (self.volume, self.from, self.to, self.number) = (volume, from, to, number)
    }
    var nextDirectory: InodeID? { phase == .walking ? current ?? pending.last?.key : nil }
    mutating func resume(at directory: InodeID?, _ cookie: UInt64) {
        (current, self.cookie) = (directory, cookie)
    }
    /// Whether the labels may yet turn out to be the same.
    func joins(_ one: VolumeID, _ other: VolumeID) -> Bool {
        phase != .refreshing && ((one, other) == (from, to) || (one, other) == (to, from))
    }

    package func encode(into writer: inout ByteWriter) {
        writer.put(volume, from, to, number, phase, current, cookie, visited, awaited)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            volume: reader.get(), from: reader.get(), to: reader.get(), number: reader.get())
        (phase, current, cookie) = try (reader.get(), reader.get(), reader.get())
        (visited, awaited) = try (reader.get(), reader.get())
    }
}

/// What a conversion needs to know of the sessions.
package struct SessionCensus: Sendable {
    var live: [SessionID]
    var lastFenced: SessionID?

    package init(live: [SessionID], lastFenced: SessionID?) {
        (self.live, self.lastFenced) = (live, lastFenced)
    }
}

extension FileTree {
    /// The delegation that the walk waits for.
    package var conversionObstacle: Delegation? {
        conversion?.nextDirectory.flatMap(delegation)
    }

    mutating func beginConversion(of volume: Volume, isRemoval: Bool) {
        volumes.counters.conversion &+= 1
        let (from, to) = isRemoval ? (volume.id, volume.parent) : (volume.parent, volume.id)
        conversion = Conversion(
            volume: volume.id, from: from, to: to, number: volumes.counters.conversion)
        conversion?.pending.insert(Conversion.Pending(key: volume.root))
        if isRemoval { volumes.beginRemoval(of: volume.id) }
        walk(limit: 1)
    }

    /// Visits at most `limit` inodes.
    mutating func convert(limit: Int, _ sessions: () -> SessionCensus) {
        switch conversion?.phase {
        case .walking: walk(limit: limit)
        case .checking: if checkLinks(limit: limit) { beginRefresh(sessions()) }
        case .refreshing, nil: break
        }
    }

    private mutating func relabel(_ slot: Int, _ label: VolumeID) {
        volumes.count(used: inodes[slot].usage, in: inodes[slot].volume, &-)
        volumes.count(used: inodes[slot].usage, in: label, &+)
        inodes[slot].volume = label
        conversion?.visited += 1
    }

    /// Takes an inode into the label of the directory in which the walk or a change has found it.
    mutating func adopt(_ slot: Int, into parent: Int) {
        let (old, new) = (inodes[slot].volume, inodes[parent].volume)
        guard old != new, let to = conversion?.to else { return }
        if inodes[slot].kind != .directory {
            if conversion?.joins(old, new) == true { relabel(slot, new) }
        } else if new == to, conversion?.phase == .walking {
            let directory = Conversion.Pending(key: inodes.id(slot))
            conversion?.pending.insert(directory)
        }
    }

    private mutating func walk(limit: Int) {
        guard let from = conversion?.from, let to = conversion?.to else { return }
        var left = limit
        while left > 0, conversionObstacle == nil {
            left -= 1
            guard let next = conversion?.nextDirectory else {
                conversion?.phase = .checking
                return
            }
            conversion?.pending.remove(next)
            let (cookie, isOpen) = (conversion?.cookie ?? 0, conversion?.current != nil)
            conversion?.resume(at: nil, 0)
            guard let slot = inodes.find(next) else { continue }
            if inodes[slot].volume == from {
                relabel(slot, to)
            } else if !isOpen {
                let nested = volumes.volume(rootedAt: next).flatMap { volumes[$0] }
                if let nested, nested.parent == from { volumes.setParent(of: nested.id, to: to) }
                continue
            }
            let entries = Array(directory(slot).entries.elements(from: cookie).prefix(left + 1))
            for entry in entries.prefix(left) { adopt(known(entry), into: slot) }
            if entries.count > left { conversion?.resume(at: next, entries[left].cookie) }
            left -= min(left, entries.count)
        }
    }

    /// Returns true once all inodes with several links have been checked.
    private mutating func checkLinks(limit: Int) -> Bool {
        guard let state = conversion, let volume = volumes[state.volume] else { return false }
        let links = homes.entries(from: state.current ?? InodeID(rawValue: 0), limit: limit)
        for link in links {
            guard let slot = inodes.find(link.key.inode), inodes[slot].volume == volume.id,
                self.volume(of: link.directory) != volume.id
            else { continue }
            guard volume.state == .converting else {
                relabel(slot, state.to)
                continue
            }
            let name = (try? directorySlot(link.directory)).flatMap {
                directory($0).entries.entries(of: [link.key.inode]).first?.name
            }
            volumes.counters.conflict =
                paths(of: [link.directory], limit: Limits.symlinkTarget)[0] + [0x2F] + (name ?? [])
            beginConversion(of: volume, isRemoval: true)
            return false
        }
        conversion?.current = links.last.map { InodeID(rawValue: $0.key.inode.rawValue + 1) }
        return links.count < limit
    }

    private mutating func beginRefresh(_ sessions: SessionCensus) {
        guard let state = conversion else { return }
        conversion?.phase = .refreshing
        if state.from == state.volume {
            for orphan in orphans.holdings {
                guard let slot = inodes.find(orphan.inode) else { continue }
                if inodes[slot].volume == state.from { relabel(slot, state.to) }
            }
        }
        // Nobody can be writing into an empty directory.
        if conversion?.visited ?? 0 > 1 {
            conversion?.awaited = sessions.live
            if let lost = sessions.lastFenced { leases.expire(lost, in: state.to, &volumes) }
        }
        noteRefreshed(.none)
    }

    /// Ends the conversion once no session is awaited.
    mutating func noteRefreshed(_ session: SessionID) {
        guard conversion?.phase == .refreshing, let id = conversion?.volume else { return }
        conversion?.awaited.removeAll { $0 == session }
        guard conversion?.awaited.isEmpty == true else { return }
        conversion = nil
        let isNew = volumes[id]?.state == .converting
        let barrier = volumes.counters.barrier
        volumes.update(id) { $0.state = isNew ? .active : .removed }
        // Snapshots up to this number may have rows with the label.
        if !isNew { volumes.update(id) { $0.barrier = barrier } }
        if isNew || volumes.counters.conflict == nil {
            note(isNew ? .volumeCreated : .volumeRemoved, of: id)
        }
    }
}
