// The coding of commands in the masters' log: version, time, a tag, the fields in order. What a
// client may send is always decodable: bounds of the format are above those that apply checks.

package import Base
import FileTree

/// The version of the coding; another one is refused.
private let version: UInt8 = 1

/// What stands before the tag of a command that a client with a key of its own sent.
private let restrictedTag: UInt8 = 18
/// The same for a change for which the leader vouches.
private let vouchedTag: UInt8 = 51
/// A client's change that its author follows.
private let authoredTag: UInt8 = 52

/// Bounds of the format; the rules' own bounds are in `Change.fault` and apply.
private enum Bound {
    static let text = 4_096
    static let list = 1 << 16
}

extension Command {
    /// At most a little more than what the client sent; all integers little endian.
    package func encode(into writer: inout ByteWriter) {
        writer.write(version)
        writer.write(time)
        if keyID != 0 {
            writer.write(isVouched ? vouchedTag : restrictedTag)
            writer.write(keyID)
        }
        switch action {
        case .client(let session, let number, let firstIncomplete, let change):
            writer.write(author == nil ? 1 : authoredTag)
            writer.write(session)
            writer.write(number)
            writer.write(firstIncomplete)
            change.encode(into: &writer)
            author?.encode(into: &writer)
        case .openSession(let nonce, let label): writer.put(tag: 2, nonce, label)
        case .tick: writer.write(3 as UInt8)
        case .begin(let round, let leader): writer.put(tag: 4, round, leader)
        case .archive(let step): writer.put(tag: 32, step)
        case .skipRestore(let number): writer.put(tag: 33, number)
        case .correctDate(let date): writer.put(tag: 41, date)
        case .listAbsentDisks(let disks): writer.put(tag: 42, disks)
        case .registerServer(let server, let disks): writer.put(tag: 5, server, disks)
        case .createSet(let members, let primary, let minMembers, let goal, let medium):
            writer.put(tag: medium == nil ? 6 : 46, members, primary, minMembers | goal << 4)
            medium?.encode(into: &writer)
        case .changeEpoch(let configuration, let incarnations):
            writer.put(tag: 7, configuration, incarnations)
        case .setFull(let set): writer.put(tag: 8, set)
        case .confirmDrops(let orders): writer.put(tag: 9, orders)
        case .confirmCuts(let cuts): writer.put(tag: 10, cuts)
        case .checkpoint: writer.write(11 as UInt8)
        case .adoptSet(let configuration, let base, let incarnations):
            writer.put(tag: 12, configuration, base, incarnations)
        case .operate(let operation): writer.put(tag: 13, operation)
        case .confirmFences(let version): writer.put(tag: 14, version)
        case .confirmEnds(let ends): writer.put(tag: 15, ends)
        case .raise(let format): writer.put(tag: 16, format)
        case .balance(let plan): writer.put(tag: 17, plan)
        case .seedPolicy(let policy): writer.put(tag: 19, policy)
        case .recordRootOwner(let user, let group, let changed):
            writer.put(tag: 20, user, group, changed)
        case .postponeDeadlines(let jump): writer.put(tag: 21, jump)
        case .record(let kind, let subject, let name): writer.put(tag: 22, kind, subject, name)
        case .skipMove(let plan, let set): writer.put(tag: 23, plan, set)
        case .reopenSet(let set): writer.put(tag: 24, set)
        case .extendPlan(let plan): writer.put(tag: 25, plan)
        case .maintainVolumes(let isShort): writer.put(tag: 26, isShort)
        case .maintainScope(let scope, let isShort): writer.put(tag: 40, scope, isShort)
        case .exemptSessions(let number, let sessions): writer.put(tag: 36, number, sessions)
        case .freeLeases(let version): writer.put(tag: 27, version)
        case .freeLease(let session, let volume): writer.put(tag: 38, session, volume)
        case .freeLocks(let session): writer.put(tag: 39, session)
        case .scheduledSnapshot(let volume, let identity): writer.put(tag: 28, volume, identity)
        case .coldBarrier(let volume): writer.put(tag: 43, volume)
        case .createGroup(let kind, let disks, let old): writer.put(tag: 44, kind, disks, old)
        case .endGroup(let group): writer.put(tag: 45, group)
        case .judge(let verdicts): writer.put(tag: 48, verdicts)
        case .advanceLocks(let elapsed, let mark): writer.put(tag: 49, elapsed, mark)
        case .useKey(let id, let address): writer.put(tag: 50, id, address)
        case .sparingTick(let ending, let silent): writer.put(tag: 47, ending, silent)
        }
    }

    /// Reads what `encode` wrote and nothing else; throws for any other bytes.
    package init(decoding bytes: ArraySlice<UInt8>) throws(DecodeError) {
        var reader = ByteReader(bytes)
        try self.init(from: &reader)
        try reader.finish()
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        let found = try reader.read(UInt8.self)
        guard found == version else { throw .version("command", found: UInt64(found)) }
        time = try reader.readTimestamp()
        var tag = try reader.read(UInt8.self)
        (keyID, isVouched) = (0, tag == vouchedTag)
        if tag == restrictedTag || isVouched {
            keyID = try reader.read()
            tag = try reader.read()
            guard keyID != 0, tag == 1 || tag == authoredTag || tag == 2 && !isVouched else {
                throw .invalid(field: "command of a client", value: UInt64(tag))
            }
        }
        switch tag {
        case 1, authoredTag:
            action = .client(
                try reader.read(), number: try reader.read(),
                firstIncomplete: try reader.read(), try Change(from: &reader))
            if tag == authoredTag { author = try Author(from: &reader) }
        case 2:
            action = try .openSession(
                nonce: reader.get(), label: reader.readString(bound: Bound.text))
        case 3: action = .tick
        case 4: action = try .begin(round: reader.get(), leader: reader.get())
        case 5: action = try .registerServer(reader.get(), disks: reader.get(atMost: Bound.list))
        case 6, 46: action = try readNewSet(&reader, hasMedium: tag == 46)
        case 7:
            action = try .changeEpoch(reader.get(), incarnations: reader.get(atMost: Bound.list))
        case 8: action = try .setFull(reader.get())
        case 9: action = try .confirmDrops(reader.get(atMost: Bound.list))
        case 10: action = try .confirmCuts(reader.get(atMost: Bound.list))
        case 11: action = .checkpoint
        case 12:
            action = try .adoptSet(
                reader.get(), base: reader.get(), incarnations: reader.get(atMost: Bound.list))
        case 13: action = try .operate(reader.get())
        case 14: action = try .confirmFences(reader.get())
        case 15: action = try .confirmEnds(reader.get(atMost: Bound.list))
        case 16: action = try .raise(format: reader.readFormat())
        case 17: action = try .balance(reader.get())
        case 19: action = try .seedPolicy(reader.get())
        case 20:
            action = try .recordRootOwner(
                user: reader.get(), group: reader.get(), changed: reader.get())
        case 21: action = try .postponeDeadlines(reader.get())
        case 22:
            action = try .record(
                reader.get(), subject: reader.get(), name: reader.readString(bound: Bound.text))
        case 23: action = try .skipMove(plan: reader.get(), reader.get())
        case 24: action = try .reopenSet(reader.get())
        case 25: action = try .extendPlan(reader.get())
        case 26: action = try .maintainVolumes(isShortOfSpace: reader.get())
        case 40: action = try .maintainScope(reader.get(), isShortOfSpace: reader.get())
        case 27: action = try .freeLeases(reader.get())
        case 38: action = try .freeLease(reader.get(), reader.get())
        case 39: action = try .freeLocks(reader.get())
        case 28: action = try .scheduledSnapshot(reader.get(), identity: reader.get())
        case 32: action = try .archive(reader.get())
        case 33: action = try .skipRestore(reader.get())
        case 41: action = try .correctDate(reader.get())
        case 42: action = try .listAbsentDisks(reader.get(atMost: ClusterMap.diskLimit))
        case 36: action = try .exemptSessions(conversion: reader.get(), reader.get())
        case 43: action = try .coldBarrier(reader.get())
        case 44: action = try .createGroup(reader.get(), reader.get(), replacing: reader.get())
        case 45: action = try .endGroup(reader.get())
        case 48: action = try .judge(reader.get())
        case 49: action = try .advanceLocks(by: reader.get(), since: reader.get())
        case 50:
            action = try .useKey(
                reader.get(), from: reader.readString(bound: KeyActivity.addressLength))
        case 47: action = try .sparingTick(ending: reader.get(), silent: reader.get())
        default: throw .invalid(field: "command", value: UInt64(tag))
        }
    }
}

extension ServerRecord: Coded {
    package func encode(into writer: inout ByteWriter) {
        writer.write(id)
        writer.write(name)
        writer.write(rack)
        address.encode(into: &writer)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        id = try reader.read()
        name = try reader.readString(bound: Bound.text)
        rack = try reader.readString(bound: Bound.text)
        address = try PeerAddress(from: &reader)
    }
}

extension DiskRecord: Coded {
    package func encode(into writer: inout ByteWriter) {
        writer.write(id)
        writer.write(server)
        writer.write(incarnation)
        writer.write(capacity)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        id = try reader.read()
        server = try reader.read()
        incarnation = try reader.read()
        capacity = try reader.read()
    }
}

extension ByteReader {
    /// One that this release does not know ends it: it would not do as the others.
    mutating func readFormat() throws(DecodeError) -> UInt16 {
        let format = try read(UInt16.self)
        guard Release.current.rules.includes(format: format) else {
            throw .version("format of the log", found: UInt64(format))
        }
        return format
    }
}

/// The goal shares a byte with `minMembers`, so a cell without volumes logs what it always did.
private func readNewSet(_ reader: inout ByteReader, hasMedium: Bool) throws(DecodeError)
    -> Command.Action
{
    let members: [DiskID] = try reader.get(atMost: Bound.list)
    let (primary, last) = (try reader.read(DiskID.self), try reader.read(UInt8.self))
    return .createSet(
        members: members, primary: primary, minMembers: last & 0x0F, goal: last >> 4,
        medium: hasMedium ? try Medium(from: &reader) : nil)
}
