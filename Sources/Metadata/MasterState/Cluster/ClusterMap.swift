// Chunk servers, disks and replica sets: the configuration that chunk servers follow (C1, C10).

package import Base
import FileTree

/// The most disks of one server that a status message can carry.
private let diskBound = 64
/// The number of removed servers that are remembered. The oldest are forgotten first.
private let removedBound = 4_096

package struct ClusterMap: Sendable {
    /// The most disks in a cell. Each disk registers as a server of its own.
    package static let diskLimit = 4_096

    private(set) var servers = OrderedTable<ServerRecord>()
    private(set) var disks = OrderedTable<DiskRecord>()
    @Indirect private(set) var labels = OrderedTable<LabelledDisk>()
    private var disksByServer = OrderedTable<IndexEntry<ServerID, DiskID>>()
    private(set) var setTable = SetRecords()
    package private(set) var lastSet: UInt64
    /// The servers that are being drained, in ascending order.
    package private(set) var draining: [ServerID] = []
    /// The servers that must not register again, oldest first, and the same for lookups.
    private var removed: [ServerID] = []
    private var removedIndex: Set<ServerID> = []

    init(lastSet: UInt64 = 0) { self.lastSet = lastSet }

    // MARK: Queries

    package var diskCount: Int { disks.count }
    package var setCount: Int { setTable.count }
    package var losses: Int { setTable.losses }
    /// Whether some set asks for a medium. Until then, the media of the disks make no difference.
    package var separatesMedia: Bool { setTable.mediumCount > 0 }
    /// The highest number of members or of required members of any set; 0 without sets.
    package var widestSet: Int { setTable.widest }

    /// Copies of the tables, in ascending order of identifiers.
    package var serverRecords: [ServerRecord] { Array(servers) }

    package var diskRecords: [DiskRecord] { Array(disks) }

    package var setRecords: [SetRecord] { setTable.packed.map(setTable.unpack) }

    /// At most `limit` sets from `first` on, in ascending order.
    package func setRecords(from first: SetID, limit: Int) -> [SetRecord] {
        setTable.packed.elements(from: first).prefix(limit).map(setTable.unpack)
    }

    /// The sets that take new chunks, in ascending order.
    package var openSetIDs: [SetID] { setTable.openIDs }

    package func server(_ id: ServerID) -> ServerRecord? { servers[id] }

    package func disk(_ id: DiskID) -> DiskRecord? { disks[id] }

    package func labelled(_ id: ServerID) -> LabelledDisk? { labels[id] }

    package func set(_ id: SetID) -> SetRecord? { setTable[id] }

    package func setClass(of id: SetID) -> SetClass { setTable.setClass(of: id) ?? .cell }

    /// Whether an operator has given up the set, or some of its writes (C29, C30).
    package func hasLoss(_ id: SetID) -> Bool {
        losses > 0 && set(id).map { $0.configuration.isLost || $0.lacksWrites } ?? false
    }

    /// The disks of a server, in ascending order.
    package func disks(of server: ServerID) -> [DiskRecord] {
        disksByServer.items(of: server).compactMap(disk)
    }

    /// The sets with a member on the disk, in ascending order.
    package func setIDs(on disk: DiskID) -> [SetID] { setTable.ids(on: disk) }

    package func setCount(on disk: DiskID) -> Int { setTable.count(on: disk) }

    package func sets(on disk: DiskID) -> [SetRecord] { setIDs(on: disk).compactMap(set) }

    /// The distinct member lists of the sets on a disk. Their order may differ between masters.
    package func copysets(of disk: DiskID) -> [[DiskID]] { setTable.copysets(of: disk) }

    /// The sets with exactly these members, in ascending order.
    package func setIDs(in copyset: [DiskID]) -> [SetID] { setTable.ids(in: copyset) }

    /// Adds the views of the sets that a layout names, in ascending order.
    package func resolve(_ layout: Layout, isUp: (DiskRecord) -> Bool) -> Layout {
        var resolved = layout
        if layout.chunks.count == 1, let view = setView(layout.chunks[0].set, isUp: isUp) {
            resolved.sets = [view]
        } else {
            resolved.sets = Set(layout.chunks.map(\.set)).sorted().compactMap {
                setView($0, isUp: isUp)
            }
        }
        return resolved
    }

    /// A set with the addresses of its members, or nil if the set does not exist. `isUp` supplies
    /// the leader's soft state.
    package func setView(_ id: SetID, isUp: (DiskRecord) -> Bool) -> SetView? {
        guard let record = setTable[id] else { return nil }
        let locations = record.configuration.members.map { member in
            guard let disk = disks[member], let server = servers[disk.server] else {
                preconditionFailure("members are registered")
            }
            return DiskLocation(
                disk: member, server: disk.server, address: server.address, isUp: isUp(disk))
        }
        return SetView(
            configuration: record.configuration, locations: locations, number: record.number)
    }

    /// Whether the server is registered with another network address.
    package func isElsewhere(_ server: ServerID, than address: PeerAddress) -> Bool {
        servers[server].map { $0.address.network != address.network } ?? false
    }

    /// Whether the disk's server is being drained.
    package func isDraining(_ disk: DiskID) -> Bool {
        disks[disk].map { draining.contains($0.server) } ?? false
    }

    /// Whether an operator removed the server, which must then not register again (S8).
    package func hasRemoved(_ server: ServerID) -> Bool { removedIndex.contains(server) }

    /// Whether the server is registered, or may register within `diskLimit`.
    package func hasRoom(for server: ServerID) -> Bool {
        servers.count < Self.diskLimit || servers.contains(server)
    }

    /// Whether a set has a member on the disk.
    package func holdsCopy(_ disk: DiskID) -> Bool { !copysets(of: disk).isEmpty }

    /// Whether the other servers have enough disks for the server's replicas.
    package func mayDrain(_ server: ServerID) -> Bool {
        let needed = disksNeeded(without: server)
        return needed.left >= needed.copies
    }

    /// The number of disks without a server, and the number that its largest set needs.
    private func disksNeeded(without server: ServerID) -> (left: Int, copies: Int) {
        let leaving = Set(draining + [server]).reduce(0) { $0 + disks(of: $1).count }
        let left = disks.count - leaving
        let copies = disks(of: server).flatMap { copysets(of: $0.id) }.map(\.count).max()
        return (left, copies ?? 1)
    }

    // MARK: Servers and disks

    /// Records an event about a server, with the server's name.
    func note(_ kind: CellEvent.Kind, of server: ServerID, _ events: inout EventLog) {
        events.note(kind, UInt64(server.rawValue), servers[server]?.name ?? "")
    }
    func note(_ kind: CellEvent.Kind, on disk: DiskID, _ events: inout EventLog) {
        if let server = disks[disk]?.server { note(kind, of: server, &events) }
    }
    func require(_ server: ServerID) throws(Refusal) {
        guard servers.contains(server) else {
            throw Refusal(.unknownServer, UInt64(server.rawValue))
        }
    }

    mutating func register(
        _ server: ServerRecord, _ reported: [DiskRecord], _ events: inout EventLog
    ) -> Outcome {
        guard hasRoom(for: server.id), !hasRemoved(server.id) else { return .conflict }
        guard reported.count <= diskBound, Set(reported.map(\.id)).count == reported.count,
            reported.allSatisfy({ $0.server == server.id && isConsistent($0) })
        else { return .conflict }
        let isNew = !servers.contains(server.id)
        let isStarted = reported.contains { disks[$0.id]?.incarnation != $0.incarnation }
        servers.insert(server)
        if isNew {
            note(.newServer, of: server.id, &events)
        } else if isStarted {
            note(.serverStarted, of: server.id, &events)
        }
        for var disk in reported {
            if let old = disks[disk.id] {
                disksByServer.remove(old.indexEntry)
                (disk.medium, disk.isMediumFixed) = (old.medium, old.isMediumFixed)
            }
            disks.insert(disk)
            disksByServer.insert(disk.indexEntry)
        }
        return .done
    }

    /// Whether a disk report is consistent with the record. An incarnation that does not follow the
    /// recorded one means a rolled-back disk. The same one on another server means a clone (S8).
    private func isConsistent(_ disk: DiskRecord) -> Bool {
        guard let known = disks[disk.id] else { return true }
        return disk.incarnation.follows(known.incarnation)
            || disk.incarnation == known.incarnation && disk.server == known.server
    }

    mutating func setMedium(
        of id: DiskID, to medium: Medium, isDetected: Bool, _ events: inout EventLog
    ) throws(Refusal) {
        guard let old = disks[id] else { throw Refusal(.unknownServer, id.rawValue) }
        if isDetected, old.isMediumFixed { return }
        disks.update(id) { ($0.medium, $0.isMediumFixed) = (medium, !isDetected) }
        guard !isDetected, old.medium != medium else { return }
        events.note(.mediumSet, UInt64(medium.rawValue), servers[old.server]?.name ?? "")
    }

    mutating func note(_ label: DiskLabel, _ hasFailed: Bool, _ events: inout EventLog)
        throws(Refusal)
    {
        let disk = LabelledDisk(label: label, hasFailed: hasFailed)
        try require(disk.key)
        if disk.hasFailed, labels[disk.key]?.hasFailed != true {
            let name = servers[disk.key]?.name ?? ""
            events.note(
                .diskFailed, disk.key.rawValue, name, remarks: [disk.label.text], merges: false)
        }
        labels.insert(disk)
    }

    mutating func drain(_ server: ServerID, _ isDraining: Bool, _ events: inout EventLog)
        throws(Refusal)
    {
        try require(server)
        guard isDraining != draining.contains(server) else { return }
        guard isDraining else {
            note(.undrained, of: server, &events)
            return draining.removeAll { $0 == server }
        }
        let needed = disksNeeded(without: server)
        if needed.left < needed.copies { throw Refusal(.tooFewDisks, UInt64(needed.copies)) }
        draining.append(server)
        draining.sort()
        note(.drained, of: server, &events)
    }

    mutating func removeServer(
        _ server: ServerID, _ rebalancer: inout Rebalancer, _ events: inout EventLog
    ) throws(Refusal) {
        try require(server)
        try remove(disks(of: server).map(\.id), &rebalancer, &events)
        note(.removed, of: server, &events)
        servers.remove(server)
        labels.remove(server)
        draining.removeAll { $0 == server }
        removed.append(server)
        removedIndex.insert(server)
        if removed.count > removedBound { removedIndex.remove(removed.removeFirst()) }
    }

    mutating func remove(_ gone: [DiskID], _ rebalancer: inout Rebalancer, _ events: inout EventLog)
        throws(Refusal)
    {
        if let holder = gone.compactMap({ setIDs(on: $0).first }).min() {
            throw Refusal(.holdsCopy, holder.rawValue)
        }
        for disk in gone {
            if let record = disks.remove(disk) { disksByServer.remove(record.indexEntry) }
        }
        rebalancer.skipMoves(to: gone, &events)
    }

    // MARK: Replica sets

    mutating func createSet(
        _ members: [DiskID], _ primary: DiskID, _ minMembers: UInt8, of setClass: SetClass
    ) -> Outcome {
        guard isMemberList(members), members.contains(primary), setClass.goal <= Limits.volumeGoal
        else {
            return .conflict
        }
        var configuration = SetConfiguration(
            set: takeSetID(), epoch: Epoch.none.next, primary: primary,
            members: members, minMembers: minMembers)
        configuration.goal = setClass.goal
        setTable.put(
            SetRecord(
                configuration: configuration,
                incarnations: members.compactMap { disks[$0]?.incarnation }, isFull: false,
                chunks: 0, medium: setClass.medium))
        return .set(configuration)
    }

    mutating func takeSetID() -> SetID {
        lastSet += 1
        return SetID(rawValue: lastSet)
    }

    mutating func createColumn(on disk: DiskID, for medium: Medium?) -> SetID {
        let setClass = SetClass(goal: 1, medium: medium)
        guard case .set(let new) = createSet([disk], disk, 1, of: setClass),
            var record = set(new.set)
        else { preconditionFailure("the disk of a column is registered") }
        (record.isFull, record.isColumn) = (true, true)
        setTable.put(record)
        return new.set
    }

    mutating func clearMedium(of id: SetID) {
        guard var record = setTable[id] else { return }
        record.medium = nil
        setTable.put(record)
    }

    mutating func removeSet(_ id: SetID) { setTable.remove(id) }

    private func isMemberList(_ members: [DiskID]) -> Bool {
        !members.isEmpty && members.count <= Limits.members
            && zip(members, members.dropFirst()).allSatisfy { $0 < $1 }
            && members.allSatisfy { disks.contains($0) }
    }

    mutating func changeEpoch(
        _ configuration: SetConfiguration, _ incarnations: [Incarnation], enforcedGoal: Redundancy?,
        at time: Timestamp, _ rebalancer: inout Rebalancer, _ events: inout EventLog
    ) -> Outcome {
        guard var record = setTable[configuration.set] else { return .conflict }
        var old = record.configuration
        let enforcedGoal = enforcedGoal.map(old.goal(or:))
        // An empty set may give up its fixed goal (V12).
        if record.chunks == 0, !record.isColumn, configuration.goal == 0 { old.goal = 0 }
        if configuration.minMembers == enforcedGoal?.minMembers {
            old.minMembers = configuration.minMembers
        }
        let members = configuration.members
        guard configuration.mayFollow(old), isMemberList(members),
            incarnations.count == members.count,
            // Every incarnation must be the one that the log has: neither ended nor unknown.
            zip(members, incarnations).allSatisfy({ disks[$0]?.incarnation == $1 })
        else { return .conflict }
        // A replica that was moved holds nothing that its replacement lacks. A surplus replica is
        // not retained either (C24).
        let meetsGoal = enforcedGoal?.isShort(members.count) == false && !configuration.acceptsLoss
        if members.count < old.members.count { record.memberLeft = meetsGoal ? .zero : time }
        record.configuration = configuration
        record.incarnations = incarnations
        setTable.put(record)
        // At goal 1 the target of a move joins one epoch before the source leaves.
        if enforcedGoal?.hasSurplus(members.count) != true {
            rebalancer.endMoves(of: configuration, &events)
        }
        for disk in members where !old.members.contains(disk) {
            note(.copiesMade, on: disk, &events)
        }
        if members.count < old.members.count {
            for disk in old.members where !members.contains(disk) {
                note(meetsGoal ? .replicasRemoved : .copiesLeft, on: disk, &events)
            }
        }
        return .set(configuration)
    }

    /// Installs the configuration of a set that is adopted after a restore.
    mutating func adopt(
        _ configuration: SetConfiguration, _ base: Epoch, _ incarnations: [Incarnation],
        at time: Timestamp
    ) -> Bool {
        guard var record = setTable[configuration.set] else { return false }
        let members = configuration.members
        guard base >= record.configuration.epoch, base.rawValue < .max - Limits.loadedEpochs,
            configuration.epoch > base,
            configuration.minMembers == record.configuration.minMembers,
            configuration.goal == record.configuration.goal, isMemberList(members),
            members.contains(configuration.primary), incarnations.count == members.count,
            zip(members, incarnations).allSatisfy({ disks[$0]?.incarnation == $1 })
        else { return false }
        record.configuration = configuration
        record.incarnations = incarnations
        // Stray replicas may be needed if these members turn out to be damaged (C14).
        record.memberLeft = time
        setTable.put(record)
        return true
    }

    /// Restarts a set without its data. Replicas that return are retained as strays (C14).
    mutating func abandon(
        _ old: SetRecord, in epoch: Epoch, on disk: DiskRecord, at time: Timestamp
    )
        -> SetConfiguration
    {
        var (record, next) = (old, old.configuration)
        (next.epoch, next.members, next.primary) = (epoch, [disk.id], disk.id)
        (next.isLost, next.acceptsLoss) = (true, true)
        (record.configuration, record.incarnations) = (next, [disk.incarnation])
        (record.isFull, record.memberLeft) = (true, time)
        setTable.put(record)
        return next
    }

    mutating func noteLostWrites(of set: SetID) throws(Refusal) {
        guard var record = setTable[set] else { throw Refusal(.unknownSet, set.rawValue) }
        (record.lacksWrites, record.isFull) = (true, true)
        setTable.put(record)
        setTable.losses += 1
    }

    mutating func waiveNumber(of set: SetID) {
        guard var record = setTable[set] else { return }
        record.isNumberWaived = true
        setTable.put(record)
    }

    mutating func markFull(_ set: SetID) -> Outcome {
        setTable.setFull(set, true) ? .done : .conflict
    }

    mutating func reopen(_ set: SetID) -> Outcome {
        guard !hasLoss(set), setTable.isColumn(set) == false, setTable.setFull(set, false),
            let record = setTable[set]
        else { return .conflict }
        return .set(record.configuration)
    }

    /// Clears `memberLeft` in every set, so that stray replicas may be deleted.
    mutating func emptyTrash(_ events: inout EventLog) {
        setTable.clearMemberLeft()
        events.note(.trashEmptied, 0)
    }

    // MARK: Chunk accounting

    /// Whether a set exists and can take `count` more chunks. `isFull` only advises the leader,
    /// which chose the set earlier. A journal's choice stands even if the set has filled since.
    /// The leader's choice must have the file's class, which may have changed since (V12).
    func accepts(_ count: Int, in set: SetID, of setClass: SetClass, isReplay: Bool) -> Bool {
        if isReplay { return setTable.isColumn(set) == false }
        guard set != SetID(rawValue: 0) else { return false }
        return setTable.accepts(count, in: set, of: setClass)
    }
    mutating func addChunk(to set: SetID) { setTable.addChunks(1, to: set) }
    mutating func removeChunks(_ count: Int, from set: SetID) {
        setTable.addChunks(-count, to: set)
    }
    /// Records the record number that a client announced along with a file size.
    mutating func note(_ known: SetNumber) { setTable.raiseNumber(known) }
    /// Records whether a set has unconfirmed deletions or truncations.
    mutating func note(_ set: SetID, hasOrders: Bool) { setTable.setHasOrders(set, hasOrders) }

    // MARK: Checkpoints and restores

    mutating func skipIdentifiers() { lastSet += Limits.loadedIDs }
    mutating func skipIdentifiers(through set: SetID) { lastSet = max(lastSet, set.rawValue) }

    mutating func readServer(_ reader: inout ByteReader) throws(DecodeError) {
        guard servers.append(try ServerRecord(from: &reader)) else {
            throw .invalid(field: "order of servers", value: 0)
        }
    }
    mutating func readDisk(_ reader: inout ByteReader) throws(DecodeError) {
        let disk = try DiskRecord(from: &reader)
        guard disks.append(disk) else { throw .invalid(field: "order of disks", value: 0) }
        disksByServer.insert(disk.indexEntry)
    }
    mutating func readLabel(_ reader: inout ByteReader) throws(DecodeError) {
        guard labels.append(try reader.get()) else {
            throw .invalid(field: "order of labels", value: 0)
        }
    }
    mutating func readMedium(_ reader: inout ByteReader) throws(DecodeError) {
        let (id, medium, isFixed): (DiskID, Medium, Bool) = try (
            reader.get(), reader.get(), reader.get()
        )
        guard disks.update(id, { ($0.medium, $0.isMediumFixed) = (medium, isFixed) }) != nil else {
            throw .invalid(field: "disk of a medium", value: id.rawValue)
        }
    }
    mutating func readSet(_ reader: inout ByteReader) throws(DecodeError) {
        let configuration = try SetConfiguration(from: &reader)
        let incarnations: [Incarnation] = try reader.get(atMost: Limits.members)
        let flags = try reader.read(UInt8.self)
        guard flags < 48 else { throw .invalid(field: "flags of a set", value: UInt64(flags)) }
        var record = SetRecord(
            configuration: configuration, incarnations: incarnations, isFull: flags & 1 != 0,
            chunks: try reader.read(), number: try reader.read(), isNumberWaived: flags & 2 != 0,
            lacksWrites: flags & 4 != 0, isColumn: flags & 8 != 0,
            medium: Medium(rawValue: flags >> 4))
        record.memberLeft = try reader.readTimestamp()
        let isAscending = setTable.packed.last.map { $0.key < record.key } ?? true
        guard record.key.rawValue <= lastSet, isAscending else {
            throw .invalid(field: "set", value: record.key.rawValue)
        }
        setTable.put(record)
    }

    func encodeServerLists(into writer: inout ByteWriter) {
        writer.writeList(draining) { $0.write($1) }
        writer.writeList(removed) { $0.write($1) }
    }
    mutating func readServerLists(_ reader: inout ByteReader) throws(DecodeError) {
        func readServers(_ reader: inout ByteReader) throws(DecodeError) -> [ServerID] {
            try reader.get(atMost: 4_096)
        }

        draining = try readServers(&reader)
        removed = try readServers(&reader)
        removedIndex = Set(removed)
    }
}

extension DiskRecord {
    fileprivate var indexEntry: IndexEntry<ServerID, DiskID> { IndexEntry(owner: server, item: id) }
}
