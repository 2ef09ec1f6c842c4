// The membership of a cell's masters (M17), in the form in which their log stores it.
//
// Invariants:
//  1. Members are sorted by ID. An ID is never reused (S8), so a new one is above `lastID`.
//  2. At most one member is a learner. It is promoted or removed before any other change.

/// A master of the cell. One that is named on a command line is a voter with an unknown disk.
package struct MasterMember: Hashable, Listed {
    package var id: MasterID
    package var address: PeerAddress
    /// Only votes from this disk count (M18). While it is `.none`, votes from any disk count.
    package var disk: DiskID
    /// False for a learner, which receives the log but has no vote.
    package var isVoter: Bool
    /// The voter that this learner will replace.
    package var replaces: MasterID?

    package init(
        id: MasterID, address: PeerAddress, disk: DiskID = .none, isVoter: Bool = true,
        replaces: MasterID? = nil
    ) {
        self.id = id
        self.address = address
        self.disk = disk
        self.isVoter = isVoter
        self.replaces = replaces
    }
    package static let fields = Fields(
        Self.init, Field(\.id), Field(\.address), Field(\.disk), Field(\.isVoter), Field(\.replaces)
    )
}

extension DiskID {
    package static let none = DiskID(rawValue: 0)
}

/// One configuration of the masters. The operator defines configuration 1 for a new cell. The
/// number 0 means that no configuration is known.
package struct Membership: Hashable, Coded {
    package private(set) var number: UInt32
    package private(set) var members: [MasterMember]
    /// The highest ID that any master of the cell has had.
    package private(set) var lastID: MasterID
    /// The minimum number of voters: 3, or the number of founders if that is lower.
    package private(set) var least: UInt8

    /// The membership of a master that has yet to join a cell.
    package static let none = Membership(
        number: 0, members: [], lastID: MasterID(rawValue: 0), least: 0)

    private init(number: UInt32, members: [MasterMember], lastID: MasterID, least: UInt8) {
        self.number = number
        self.members = members
        self.lastID = lastID
        self.least = least
    }
    package init(founders: [MasterMember]) {
        let members = founders.sorted { $0.id < $1.id }
        self.init(
            number: 1, members: members, lastID: members.last?.id ?? MasterID(rawValue: 0),
            least: UInt8(min(3, members.count)))
    }

    package var voters: [MasterMember] { members.filter(\.isVoter) }
    package var learner: MasterMember? { members.first { !$0.isVoter } }
    /// The size of a quorum, normally a majority of the voters. While a voter's disk is unknown, it
    /// is all voters. Otherwise a master with a replaced disk could form a quorum with masters that
    /// have missed a decision (M18).
    package var quorum: Int {
        var (voters, knowsDisks) = (0, true)
        for index in members.indices where members[index].isVoter {
            voters += 1
            if members[index].disk == .none { knowsDisks = false }
        }
        return knowsDisks ? voters / 2 + 1 : voters
    }
    package subscript(id: MasterID) -> MasterMember? { members.first { $0.id == id } }
    /// Whether the master may vote from this disk (M18).
    package func hasVote(_ id: MasterID, on disk: DiskID) -> Bool {
        members.contains { $0.id == id && $0.isVoter && ($0.disk == .none || $0.disk == disk) }
    }

    /// Whether a restore from a dump lies between this configuration and a later one. Only a
    /// restore skips numbers.
    package func predatesRestore(of later: UInt32) -> Bool {
        self != .none && Int(later) - Int(number) > Int(Limits.loadedConfigurations) / 2
    }

    // MARK: Changes

    /// Adds a learner, without starting a new configuration. Throws if the ID or the address is in
    /// use, or if another change is in progress.
    package func adding(
        _ id: MasterID, at address: PeerAddress, replacing old: MasterID?
    ) throws(Refusal) -> Membership {
        if let learner { throw Refusal(.changeOpen, UInt64(learner.id.rawValue)) }
        guard self[id] == nil, id > lastID else {
            throw Refusal(.usedMaster, UInt64(lastID.rawValue))
        }
        if let old, self[old] == nil { throw Refusal(.unknownMaster, UInt64(old.rawValue)) }
        if let other = members.first(where: { $0.address.network == address.network }),
            other.id != old
        {
            throw Refusal(.usedAddress, UInt64(other.id.rawValue))
        }
        guard members.count < Limits.masters else {
            throw Refusal(.tooManyMasters, UInt64(Limits.masters))
        }
        var next = self
        next.members.append(
            MasterMember(id: id, address: address, isVoter: false, replaces: old))
        next.lastID = id
        return next
    }

    /// Removes a master. The removal of a voter starts a new configuration.
    package func removing(_ id: MasterID) throws(Refusal) -> Membership {
        guard let member = self[id] else { throw Refusal(.unknownMaster, UInt64(id.rawValue)) }
        if let learner, learner.id != id {
            throw Refusal(.changeOpen, UInt64(learner.id.rawValue))
        }
        var next = self
        next.members.removeAll { $0.id == id }
        guard member.isVoter else { return next }
        guard next.members.count >= Int(least) else {
            throw Refusal(.tooFewMasters, UInt64(least))
        }
        next.number += 1
        return next
    }

    /// The next configuration, in which the learner is a voter and the master that it replaces is
    /// gone.
    package func promoting(_ id: MasterID) -> Membership {
        var next = self
        next.number += 1
        let old = self[id]?.replaces
        next.members = members.filter { $0.id != old }.map { member in
            guard member.id == id else { return member }
            return MasterMember(id: id, address: member.address, disk: member.disk)
        }
        return next
    }

    /// The next configuration, with the same members.
    package func renewed() -> Membership {
        var next = self
        next.number += 1
        return next
    }

    /// The next configuration, in which a voter votes from another disk (M18).
    package func moving(_ id: MasterID, to disk: DiskID) -> Membership {
        var next = renewed()
        for index in next.members.indices where next.members[index].id == id {
            next.members[index].disk = disk
        }
        return next
    }

    /// The membership of a cell that is restored from a dump of this one. It has only the new
    /// masters, and a configuration number that the old masters cannot have reached.
    package func loaded(by founders: [MasterMember]) -> Membership {
        let new = Membership(founders: founders)
        return Membership(
            number: number + Limits.loadedConfigurations, members: new.members,
            lastID: max(lastID, new.lastID), least: new.least)
    }

    /// Records the disk of a member, unless one is already known.
    package mutating func learn(_ disk: DiskID, of id: MasterID) {
        guard let index = members.firstIndex(where: { $0.id == id }), members[index].disk == .none
        else { return }
        members[index].disk = disk
    }

    /// Changes the address of a member. This does not start a new configuration.
    package mutating func move(_ id: MasterID, to address: PeerAddress) {
        guard let index = members.firstIndex(where: { $0.id == id }),
            members[index].address != address
        else { return }
        members[index].address = address
    }

    // MARK: Coding

    package func encode(into writer: inout ByteWriter) {
        writer.put(number, lastID, least, members)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        number = try reader.read()
        lastID = try reader.read()
        least = try reader.read()
        members = try reader.get(atMost: Limits.masters)
        guard zip(members, members.dropFirst()).allSatisfy({ $0.id < $1.id }),
            members.count(where: { !$0.isVoter }) <= 1
        else { throw .invalid(field: "masters", value: UInt64(number)) }
    }
}

/// The start of a configuration: the slot and the hash of the stop entry that ended the previous
/// one. A master whose log has this hash at this slot knows that the entry is chosen.
package struct ConfigurationStart: Hashable, Sendable {
    package var number: UInt32
    package var slot: Slot
    package var hash: ShortHash

    package init(number: UInt32, slot: Slot, hash: ShortHash) {
        self.number = number
        self.slot = slot
        self.hash = hash
    }
    /// The start of a configuration that has no preceding stop entry.
    package init(first number: UInt32) {
        self.init(number: number, slot: .none, hash: .none)
    }
    package func encode(into writer: inout ByteWriter) {
        writer.write(number)
        writer.write(slot)
        hash.encode(into: &writer)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        number = try reader.read()
        slot = try reader.read()
        hash = try ShortHash(from: &reader)
    }
}

package enum MasterOrder: Hashable, Coded, CustomStringConvertible {
    /// Adds a running master as a learner, and then promotes it, optionally in place of another.
    case add(MasterID, PeerAddress, replacing: MasterID?)
    case remove(MasterID)
    /// Transfers the leadership to this master, or else to the most up-to-date one.
    case transfer(MasterID?)

    package var description: String {
        switch self {
        case .add(let id, let address, let old):
            "add master \(id) at \(address.network)" + (old.map { " in place of \($0)" } ?? "")
        case .remove(let id): "remove master \(id)"
        case .transfer(let id): "transfer the leadership" + (id.map { " to master \($0)" } ?? "")
        }
    }

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .add(let id, let address, let old): writer.put(tag: 1, id, address, old)
        case .remove(let id): writer.put(tag: 2, id)
        case .transfer(let id): writer.put(tag: 3, id)
        }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = try .add(reader.get(), reader.get(), replacing: reader.get())
        case 2: self = try .remove(reader.get())
        case 3: self = .transfer(try reader.get())
        case let tag: throw .invalid(field: "order for masters", value: UInt64(tag))
        }
    }
}
