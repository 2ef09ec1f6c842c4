// Chunk servers, disks and replica sets: the configuration that chunk servers follow (C1, C10).

package import Base
import FileTree

/// The most servers in a cell, and disks in a server, that a status message can carry.
private let serverBound = 4_096
private let diskBound = 64
/// The number of removed servers that are remembered. The oldest are forgotten first.
private let removedBound = 4_096

package struct ClusterMap: Sendable {
    private(set) var servers = OrderedTable<ServerRecord>()
    private(set) var disks = OrderedTable<DiskRecord>()
    private(set) var setTable = OrderedTable<SetRecord>()
    private(set) var lastSet: UInt64
    /// The servers that are being drained, in ascending order.
    package private(set) var draining: [ServerID] = []
    /// The servers that must not register again, oldest first.
    private var removed: [ServerID] = []

    init(lastSet: UInt64 = 0) { self.lastSet = lastSet }

    // MARK: Queries

    /// Copies of the tables, in ascending order of identifiers.
    package var serverRecords: [ServerRecord] { Array(servers) }

    package var diskRecords: [DiskRecord] { Array(disks) }

    package var setRecords: [SetRecord] { Array(setTable) }

    package var openSets: [SetRecord] { setTable.filter { !$0.isFull } }

    package func server(_ id: ServerID) -> ServerRecord? { servers[id] }

    package func disk(_ id: DiskID) -> DiskRecord? { disks[id] }

    package func set(_ id: SetID) -> SetRecord? { setTable[id] }

    /// All sets with a member on the disk, in ascending order. Scans every set.
    package func sets(on disk: DiskID) -> [SetRecord] {
        setTable.filter { $0.configuration.members.contains(disk) }
    }

    /// Adds the views of the sets that a layout names, in ascending order.
    package func resolve(_ layout: Layout, isUp: (DiskRecord) -> Bool) -> Layout {
        var resolved = layout
        resolved.sets = Set(layout.chunks.map(\.set)).sorted().compactMap {
            setView($0, isUp: isUp)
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

    /// Whether the disk's server is being drained.
    package func isDraining(_ disk: DiskID) -> Bool {
        disks[disk].map { draining.contains($0.server) } ?? false
    }

    /// Whether an operator removed the server, which must then not register again (S8).
    package func hasRemoved(_ server: ServerID) -> Bool { removed.contains(server) }

    /// Whether a set has a member on the disk.
    package func holdsCopy(_ disk: DiskID) -> Bool {
        setTable.contains { $0.configuration.members.contains(disk) }
    }

    /// Whether the other servers have enough disks for the server's replicas.
    package func mayDrain(_ server: ServerID) -> Bool {
        let needed = disksNeeded(without: server)
        return needed.left >= needed.copies
    }

    /// The number of disks without a server, and the number that its largest set needs.
    private func disksNeeded(without server: ServerID) -> (left: Int, copies: Int) {
        let left = disks.count { $0.server != server && !draining.contains($0.server) }
        let copies = setTable.lazy.filter { [disks] set in
            set.configuration.members.contains { disks[$0]?.server == server }
        }.map(\.configuration.members.count).max()
        return (left, copies ?? 1)
    }

    // MARK: Servers and disks

    /// Records an event about a server, with the server's name.
    func note(_ kind: CellEvent.Kind, of server: ServerID, _ events: inout EventLog) {
        events.note(kind, UInt64(server.rawValue), servers[server]?.name ?? "")
    }
    private func note(_ kind: CellEvent.Kind, on disk: DiskID, _ events: inout EventLog) {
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
        guard servers.contains(server.id) || servers.count < serverBound,
            !removed.contains(server.id)
        else { return .conflict }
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
        for disk in reported { disks.insert(disk) }
        return .done
    }

    /// Whether a disk report is consistent with the record. An incarnation that does not follow the
    /// recorded one means a rolled-back disk. The same one on another server means a clone (S8).
    private func isConsistent(_ disk: DiskRecord) -> Bool {
        guard let known = disks[disk.id] else { return true }
        return disk.incarnation.follows(known.incarnation)
            || disk.incarnation == known.incarnation && disk.server == known.server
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
        try remove(disks.filter { $0.server == server }.map(\.id), &rebalancer, &events)
        note(.removed, of: server, &events)
        servers.remove(server)
        draining.removeAll { $0 == server }
        removed.append(server)
        if removed.count > removedBound { removed.removeFirst() }
    }

    mutating func remove(_ gone: [DiskID], _ rebalancer: inout Rebalancer, _ events: inout EventLog)
        throws(Refusal)
    {
        let holder = setTable.first { set in
            gone.contains { set.configuration.members.contains($0) }
        }
        if let holder { throw Refusal(.holdsCopy, holder.key.rawValue) }
        for disk in gone { disks.remove(disk) }
        rebalancer.skipMoves(to: gone, &events)
    }

    // MARK: Replica sets

    mutating func createSet(
        _ members: [DiskID], _ primary: DiskID, _ minMembers: UInt8
    ) -> Outcome {
        guard isMemberList(members), members.contains(primary) else { return .conflict }
        lastSet += 1
        let configuration = SetConfiguration(
            set: SetID(rawValue: lastSet), epoch: Epoch.none.next, primary: primary,
            members: members, minMembers: minMembers)
        setTable.insert(
            SetRecord(
                configuration: configuration,
                incarnations: members.compactMap { disks[$0]?.incarnation }, isFull: false,
                chunks: 0))
        return .set(configuration)
    }

    private func isMemberList(_ members: [DiskID]) -> Bool {
        !members.isEmpty && members.count <= Limits.members
            && zip(members, members.dropFirst()).allSatisfy { $0 < $1 }
            && members.allSatisfy { disks.contains($0) }
    }

    mutating func changeEpoch(
        _ configuration: SetConfiguration, _ incarnations: [Incarnation], enforcedGoal: Int?,
        at time: Timestamp, _ rebalancer: inout Rebalancer, _ events: inout EventLog
    ) -> Outcome {
        guard var record = setTable[configuration.set] else { return .conflict }
        var old = record.configuration
        if let enforcedGoal, Int(configuration.minMembers) == min(2, enforcedGoal) {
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
        let meetsGoal = members.count >= enforcedGoal ?? .max && !configuration.acceptsLoss
        if members.count < old.members.count { record.memberLeft = meetsGoal ? .zero : time }
        record.configuration = configuration
        record.incarnations = incarnations
        setTable.insert(record)
        // At goal 1 the target of a move joins one epoch before the source leaves.
        if members.count <= enforcedGoal ?? .max { rebalancer.endMoves(of: configuration, &events) }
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
            configuration.epoch.rawValue == base.rawValue + Limits.loadedEpochs,
            configuration.minMembers == record.configuration.minMembers, isMemberList(members),
            members.contains(configuration.primary), incarnations.count == members.count,
            zip(members, incarnations).allSatisfy({ disks[$0]?.incarnation == $1 })
        else { return false }
        record.configuration = configuration
        record.incarnations = incarnations
        // Stray replicas may be needed if these members turn out to be damaged (C14).
        record.memberLeft = time
        setTable.insert(record)
        return true
    }

    mutating func markFull(_ set: SetID) -> Outcome {
        setTable.update(set) { $0.isFull = true } == nil ? .conflict : .done
    }

    /// Clears `memberLeft` in every set, so that stray replicas may be deleted.
    mutating func emptyTrash(_ events: inout EventLog) {
        for set in setTable.filter({ $0.memberLeft > .zero }) {
            setTable.update(set.key) { $0.memberLeft = .zero }
        }
        events.note(.trashEmptied, 0)
    }

    // MARK: Chunk accounting

    /// Whether a set exists and can take `count` more chunks. `isFull` only advises the leader,
    /// which chose the set earlier. A journal's choice stands even if the set has filled since.
    func accepts(_ count: Int, in set: SetID, isReplay: Bool) -> Bool {
        if isReplay { return setTable.contains(set) }
        guard set != SetID(rawValue: 0), let record = setTable[set] else { return false }
        return Int(record.chunks) + count <= Limits.setChunks
    }
    mutating func addChunk(to set: SetID) { setTable.update(set) { $0.chunks += 1 } }
    mutating func removeChunks(_ count: Int, from set: SetID) {
        setTable.update(set) { $0.chunks -= UInt32(count) }
    }
    /// Records the record number that a client announced along with a file size.
    mutating func note(_ known: SetNumber) {
        setTable.update(known.set) { $0.number = max($0.number, known.number) }
    }

    // MARK: Snapshots and restores

    mutating func skipIdentifiers() { lastSet += Limits.loadedIDs }

    mutating func readServer(_ reader: inout ByteReader) throws(DecodeError) {
        guard servers.append(try ServerRecord(from: &reader)) else {
            throw .invalid(field: "order of servers", value: 0)
        }
    }
    mutating func readDisk(_ reader: inout ByteReader) throws(DecodeError) {
        guard disks.append(try DiskRecord(from: &reader)) else {
            throw .invalid(field: "order of disks", value: 0)
        }
    }
    mutating func readSet(_ reader: inout ByteReader) throws(DecodeError) {
        var record = SetRecord(
            configuration: try SetConfiguration(from: &reader),
            incarnations: try reader.readList(bound: Limits.members) {
                (reader) throws(DecodeError) in try reader.read()
            }, isFull: try reader.readBool(), chunks: try reader.read(),
            number: try reader.read())
        record.memberLeft = try reader.readTimestamp()
        guard record.key.rawValue <= lastSet, setTable.append(record) else {
            throw .invalid(field: "set", value: record.key.rawValue)
        }
    }

    func encodeServerLists(into writer: inout ByteWriter) {
        writer.writeList(draining) { $0.write($1) }
        writer.writeList(removed) { $0.write($1) }
    }
    mutating func readServerLists(_ reader: inout ByteReader) throws(DecodeError) {
        func readServers(_ reader: inout ByteReader) throws(DecodeError) -> [ServerID] {
            try reader.readList(bound: 4_096) { (reader) throws(DecodeError) in
                try reader.read()
            }
        }

        draining = try readServers(&reader)
        removed = try readServers(&reader)
    }
}
