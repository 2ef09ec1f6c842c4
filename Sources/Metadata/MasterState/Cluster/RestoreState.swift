// The state of a metadata restore (decision 0014). The cell may have kept running after the dump
// was taken, so the disks may hold data that the restored state does not know.
//
//   a restored set   event                           next
//   held             `adoptSet`, after an order      adopted, in an epoch far above all known ones
//   adopted          any other change                adopted
//
// Invariants:
//  1. Identifiers resume far above all that the cell can have issued since the dump (S8). So do
//     chunk versions, so that no new chunk collides with one on a disk.
//  2. A held set receives no orders and no new chunks (S6, C10).
//  3. Each restore number stands for a range of every identifier. A set that takes data shows
//     that number in its identifier and its epoch, so a later restore can avoid it (A7).

package import Base
import FileTree

struct RestoreRecord: Hashable, Sendable {
    /// The number of restores in the history of this state.
    var count: UInt32
    /// The raw value of `Adoption`.
    var order: UInt8 = 0
    /// The restore numbers between that of the dump and `count`.
    var skipped: UInt8 = 0

    init(count: UInt32, skipped: UInt8) { (self.count, self.skipped) = (count, skipped) }
    func encode(into writer: inout ByteWriter) {
        writer.write(count)
        writer.write(order | skipped << 2)
    }
    init(from reader: inout ByteReader) throws(DecodeError) {
        count = try reader.read()
        let packed = try reader.read(UInt8.self)
        (order, skipped) = (packed & 3, packed >> 2)
        guard (1...Limits.loads).contains(count), order <= 2, skipped < count else {
            throw .invalid(field: "load", value: UInt64(count))
        }
    }
}

struct LoadedSet: Hashable, Keyed, Sendable {
    var set: SetID
    /// The highest epoch on any disk when the set was adopted; none while the set is held.
    var base = Epoch.none
    var key: SetID { self.set }

    init(set: SetID) { self.set = set }
    func encode(into writer: inout ByteWriter) { writer.put(set, base) }
    init(from reader: inout ByteReader) throws(DecodeError) {
        set = try reader.read()
        base = try reader.read()
    }
}

/// A column that has ended, or a set that was not in the dump and that an operator has given up.
struct DiscardedSet: Keyed, Sendable {
    let key: SetID
}

/// A disk that was missing when the restored sets were adopted, and has not been checked since.
struct AbsentDisk: Keyed, Sendable {
    let key: DiskID
}

/// The operator's order for the held sets.
package enum Adoption: UInt8, Sendable {
    case notOrdered = 0
    case ordered = 1
    /// Replicas that have not reported count as lost.
    case withoutMissing = 2
}

package struct RestoreState: Sendable {
    /// Nil unless the state descends from a dump.
    private(set) var load: RestoreRecord?
    private(set) var loadedSets = OrderedTable<LoadedSet>()
    /// The number of sets that have not been adopted yet.
    package private(set) var heldCount = 0
    /// They stay listed for disks that return later.
    private(set) var discarded = OrderedTable<DiscardedSet>()
    private(set) var absent = OrderedTable<AbsentDisk>()

    init() {}

    /// The state after the `count`th restore, in which all sets are held.
    init(count: UInt32, skipped: UInt8, sets: [SetID]) {
        load = RestoreRecord(count: count, skipped: skipped)
        for set in sets { loadedSets.insert(LoadedSet(set: set)) }
        heldCount = loadedSets.count
    }

    /// The number of restores in the history of this state.
    package var count: UInt32 { load?.count ?? 0 }
    /// How far the last restore has raised the truncation numbers of its dump.
    package var truncationStep: UInt32 {
        (1 + UInt32(load?.skipped ?? 0)) * Limits.loadedTruncations
    }
    /// Whether sets are held, and `martlet meta adopt` has not been run.
    package var awaitsOperator: Bool { heldCount > 0 && adoption == .notOrdered }
    package var hasDiscardedSets: Bool { !discarded.isEmpty }
    package func isDiscarded(_ set: SetID) -> Bool { discarded.contains(set) }
    /// The disks on which an unseen restore may have used this restore's identifiers (A9).
    package var absentDisks: [DiskID] { absent.map(\.key) }
    package var hasAbsentDisks: Bool { !absent.isEmpty }
    package func isAbsent(_ disk: DiskID) -> Bool { absent.contains(disk) }
    /// Whether the set awaits adoption, and so must receive no orders.
    package func isHeld(_ set: SetID) -> Bool { loadedSets[set]?.base == Epoch.none }

    /// The operator's order for the held sets.
    package var adoption: Adoption {
        load.flatMap { Adoption(rawValue: $0.order) } ?? .notOrdered
    }

    /// Whether a replica may hold data that the masters never knew: its epoch is above all that
    /// were known when the set was adopted. Such a replica is kept (S6).
    package func isUnseen(_ epoch: Epoch, of set: SetID) -> Bool {
        guard let loaded = loadedSets[set], loaded.base != .none else { return false }
        return epoch > loaded.base && epoch < firstEpoch(of: set, above: loaded.base)
    }

    /// The number of the last restore that has created or adopted a replica's set.
    package static func number(of set: SetID, in epoch: Epoch) -> UInt64 {
        set.rawValue / Limits.loadedIDs + epoch.rawValue / Limits.loadedEpochs
    }

    /// The epoch in which a held set resumes. `base` is the highest one on any disk.
    package func firstEpoch(of set: SetID, above base: Epoch) -> Epoch {
        let behind = UInt64(count) - min(UInt64(count), Self.number(of: set, in: base))
        let steps = load?.skipped == 0 ? 1 : max(1, behind)
        return Epoch(rawValue: base.rawValue &+ steps * Limits.loadedEpochs)
    }

    fileprivate mutating func skipNumber() {
        load?.count += 1
        load?.skipped += 1
    }

    mutating func orderAdoption(_ withoutMissing: Bool, _ events: inout EventLog) throws(Refusal) {
        guard heldCount > 0 else { throw Refusal(.nothingToAdopt, 0) }
        load?.order = (withoutMissing ? Adoption.withoutMissing : .ordered).rawValue
        events.note(.adoption, 0)
    }

    mutating func discard(_ set: SetID) {
        if isHeld(set) { noteAdopted(set, base: Epoch.none.next) }
        loadedSets.remove(set)
        discarded.insert(DiscardedSet(key: set))
    }

    mutating func listAbsent(_ disks: [DiskID]) {
        absent = OrderedTable()
        for disk in disks { absent.insert(AbsentDisk(key: disk)) }
    }

    mutating func noteAdopted(_ set: SetID, base: Epoch) {
        loadedSets.update(set) { $0.base = base }
        heldCount -= 1
        if heldCount == 0 { load?.order = Adoption.notOrdered.rawValue }
    }

    mutating func readLoad(_ reader: inout ByteReader) throws(DecodeError) {
        guard load == nil else { throw .invalid(field: "load", value: 0) }
        load = try RestoreRecord(from: &reader)
    }
    mutating func readDiscardedSet(_ reader: inout ByteReader) throws(DecodeError) {
        let set = DiscardedSet(key: try reader.read())
        guard discarded.append(set) else {
            throw .invalid(field: "discarded set", value: set.key.rawValue)
        }
    }
    mutating func readAbsentDisk(_ reader: inout ByteReader) throws(DecodeError) {
        let disk = AbsentDisk(key: try reader.read())
        guard absent.append(disk) else {
            throw .invalid(field: "absent disk", value: disk.key.rawValue)
        }
    }
    mutating func readSet(_ reader: inout ByteReader, of cluster: ClusterMap) throws(DecodeError) {
        let loaded = try LoadedSet(from: &reader)
        guard load != nil, cluster.setTable.contains(loaded.set), loadedSets.append(loaded) else {
            throw .invalid(field: "loaded set", value: loaded.set.rawValue)
        }
        if loaded.base == .none { heldCount += 1 }
    }
}

extension MasterState {
    /// Turns the state of a dump into the first state of a new cell. Returns nil on success, or
    /// the reason for the failure. `slot` is that of the dump, if it differs from `applied`.
    package mutating func startOver(at slot: Slot? = nil) -> String? {
        if let reason = skipIdentifiers() { return reason }
        // A token may have been used after the dump.
        keys.removeTokens()
        rebalancer.cancel()
        // The goal may have been raised after the dump.
        settings.unconfirmGoal()
        elections = ElectionHistory()
        archive.startOver(from: HistoryPosition(restores: restore.count, slot: slot ?? applied))
        let isUnused = unusedRestore != nil && rules.has(.repeatedRestores)
        restore = RestoreState(
            count: restore.count + 1, skipped: isUnused ? (restore.load?.skipped ?? 0) + 1 : 0,
            sets: cluster.setTable.packed.map(\.key))
        // No server of the previous release can take part in the inquiries.
        raise(Release.current.format)
        for set in cluster.setRecords where set.chunks > 0 && !set.configuration.isLost {
            doubts.open(set.key, in: applied, restoredAt: set.number)
        }
        return nil
    }

    /// The number of the last restore, until it creates or adopts a set. No disk can have stored
    /// one of its identifiers before that.
    package var unusedRestore: UInt32? {
        restore.count > 0 && restore.heldCount == cluster.setCount ? restore.count : nil
    }

    /// Moves on to the next restore number, because an earlier restore has used this one (A7).
    mutating func skipRestore(_ number: UInt32) -> Outcome {
        var next = self
        guard unusedRestore == number, next.skipIdentifiers() == nil else { return .conflict }
        next.restore.skipNumber()
        self = next
        return .done
    }

    /// Ends all sessions, and moves every identifier into the range of the next restore number.
    /// Returns the reason for a failure.
    private mutating func skipIdentifiers() -> String? {
        let count = restore.count + 1
        guard count <= Limits.loads else { return "it was loaded \(Limits.loads) times" }
        let counters = [
            sessions.fenceVersion, sessions.lastSession, cluster.lastSet, tree.chunks.lastOrder,
            scrubs.lastRun,
        ]
        guard counters.allSatisfy({ $0 < 1 << 62 }) else { return "its ids are used up" }
        for column in tree.forgetEncodings() { cluster.removeChunks(1, from: column) }
        let ended = sessions.records.map(\.id)
        for id in ended { endSession(id, retainsLocks: true) }
        // Held sets accept no writes, and receive the fences before they resume.
        for session in tree.locks.awaitingFence { tree.freeLocks(of: session, recoveryContext) }
        freeLeases(through: .max)
        sessions.skipIdentifiers(fencing: ended)
        cluster.skipIdentifiers()
        scrubs.skipIdentifiers()
        guard tree.skipIdentifiers(rules: rules) else { return "a file was truncated too often" }
        tree.setRestoreCount(count)
        return nil
    }

    /// Whether a chunk was written after the restored dump, into a set that the masters know.
    package func isOrphaned(_ place: LayoutChunk) -> Bool {
        tree.isOrphaned(place) && cluster.set(place.set) != nil
    }

    /// The leftovers may include the only archive until the restored cell has its own (A6).
    mutating func discard(_ leftovers: Leftovers) throws(Refusal) {
        guard restore.count > 0, !archive.checkpoints.isEmpty else {
            throw Refusal(.restoreUnfinished, 0)
        }
        for set in leftovers.sets where cluster.set(set) != nil || set.rawValue >= 1 << 62 {
            throw Refusal(.changedSet, set.rawValue)
        }
        let own = Set(archive.chunks.map(\.id))
        for place in leftovers.chunks {
            let isOrphan = rules.has(.orphanedChunks) && isOrphaned(place)
            if isOrphan || place.chunk.isArchive && !own.contains(place.chunk) { continue }
            throw Refusal(.changedSet, place.set.rawValue)
        }
        for set in leftovers.sets {
            restore.discard(set)
            cluster.skipIdentifiers(through: set)
        }
        for place in leftovers.chunks where cluster.set(place.set) != nil {
            deleteUncounted(place)
        }
        tree.releaseRestoredGroups()
    }

    mutating func adopt(
        _ configuration: SetConfiguration, _ base: Epoch, _ incarnations: [Incarnation]
    ) -> Outcome {
        guard restore.isHeld(configuration.set), restore.adoption != .notOrdered,
            configuration.epoch == restore.firstEpoch(of: configuration.set, above: base),
            cluster.adopt(configuration, base, incarnations, at: time)
        else { return .conflict }
        restore.noteAdopted(configuration.set, base: base)
        // The leader has opened an inquiry if the set lacks records (L1).
        if rules.has(.lostSets) { cluster.waiveNumber(of: configuration.set) }
        return .set(configuration)
    }
}
