// Who the masters of a cell are (M17). The log of the masters holds these as they are here.
//
// Invariants:
//  1. Members are in ascending order; ids are never given twice (S8): a new one is above `lastID`.
//  2. At most one member is a learner; it becomes a voter, or leaves, before anything else changes.

/// A master of the cell. One that is named on a command line is a voter whose disk is not known.
package struct MasterMember: Hashable, Listed {
    package var id: MasterID
    package var address: PeerAddress
    /// Votes count from this disk only (M18); `.none`: it is not known yet, any disk counts.
    package var disk: DiskID
    /// False: a learner, which gets the log and has no vote.
    package var isVoter: Bool
    /// The voter whose place a learner takes.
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

/// The masters of a configuration. Configuration 1 is that of a new cell, by word of its
/// operator; 0: none is known.
package struct Membership: Hashable, Coded {
    package private(set) var number: UInt32
    package private(set) var members: [MasterMember]
    /// The highest id that a master of the cell ever had.
    package private(set) var lastID: MasterID
    /// Fewer voters than this there never are: 3, or as many as the cell was made with.
    package private(set) var least: UInt8

    /// What a master knows that is to join a cell.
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
    /// How many voters make a quorum: a majority; all of them while a disk is not known, so that no
    /// other disk under a known name ever makes one with those who missed something (M18).
    package var quorum: Int {
        var (voters, knowsDisks) = (0, true)
        for index in members.indices where members[index].isVoter {
            voters += 1
            if members[index].disk == .none { knowsDisks = false }
        }
        return knowsDisks ? voters / 2 + 1 : voters
    }
    package subscript(id: MasterID) -> MasterMember? { members.first { $0.id == id } }
    /// Whether what a master says from this disk is a vote (M18).
    package func hasVote(_ id: MasterID, on disk: DiskID) -> Bool {
        members.contains { $0.id == id && $0.isVoter && ($0.disk == .none || $0.disk == disk) }
    }

    /// Whether a restore from a dump lies between this configuration and a later one. Only a
    /// restore skips numbers.
    package func predatesRestore(of later: UInt32) -> Bool {
        self != .none && Int(later) - Int(number) > Int(Limits.loadedConfigurations) / 2
    }

    // MARK: Changes

    /// With a learner, in the same configuration. Refused where an id, an address or a change
    /// stands in the way.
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

    /// Without a master. A voter's end is a new configuration.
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

    /// The next configuration, in which the learner has a vote and whom it replaces is gone.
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

    /// The next configuration of the same members.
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

    /// The masters of a cell that starts from a dump of this one: all new, with numbers that the
    /// masters before never reached.
    package func loaded(by founders: [MasterMember]) -> Membership {
        let new = Membership(founders: founders)
        return Membership(
            number: number + Limits.loadedConfigurations, members: new.members,
            lastID: max(lastID, new.lastID), least: new.least)
    }

    /// Where the disk of a member was not known, this is it.
    package mutating func learn(_ disk: DiskID, of id: MasterID) {
        guard let index = members.firstIndex(where: { $0.id == id }), members[index].disk == .none
        else { return }
        members[index].disk = disk
    }

    /// Another address of a member; who votes does not change by it.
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

/// A configuration, and where it begins: behind the stop entry of the one before. Whoever has
/// this slot with this hash in its log knows that it is chosen.
package struct ConfigurationStart: Hashable, Sendable {
    package var number: UInt32
    package var slot: Slot
    package var hash: ShortHash

    package init(number: UInt32, slot: Slot, hash: ShortHash) {
        self.number = number
        self.slot = slot
        self.hash = hash
    }
    /// Of a configuration that no stop entry began.
    package init(first number: UInt32) {
        self.init(number: number, slot: .none, hash: .none)
    }
    /// Number, slot, hash.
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
    /// A master that runs there already gets the log, then a vote, and the place of another.
    case add(MasterID, PeerAddress, replacing: MasterID?)
    case remove(MasterID)
    /// Another one is to lead: this one, or the one that is furthest.
    case transfer(MasterID?)

    package var description: String {
        switch self {
        case .add(let id, let address, let old):
            "add master \(id) at \(address.network)" + (old.map { " in place of \($0)" } ?? "")
        case .remove(let id): "remove master \(id)"
        case .transfer(let id): "transfer the leadership" + (id.map { " to master \($0)" } ?? "")
        }
    }

    /// A byte for the case, then its fields.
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
