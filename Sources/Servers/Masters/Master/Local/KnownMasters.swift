// The membership of the masters as of an applied slot. It is stored in `CheckpointPlan.head`.

import Base
import Consensus

struct KnownMasters: Hashable, Sendable {
    var membership: Membership
    var started: ConfigurationStart

    /// The membership from the command line, which applies until the log has one.
    init(_ configuration: MasterConfiguration) {
        membership =
            configuration.isJoining
            ? .none
            : Membership(founders: configuration.masters)
        started = ConfigurationStart(first: membership.number)
    }
    /// The membership after a restore (M17, M18). The founders' disks are not known yet.
    func loaded(
        by founders: [MasterMember], _ slot: Slot, _ entry: ShortHash
    ) -> KnownMasters {
        var next = self
        next.membership = membership.loaded(by: founders)
        next.started = ConfigurationStart(
            number: next.membership.number, slot: slot, hash: entry)
        return next
    }
    /// Whether the ballot comes from masters that were restored from a dump while this one was not.
    func missedRestore(before ballot: Ballot) -> Bool {
        membership.predatesRestore(of: ballot.configuration)
    }
    /// Applies a membership entry.
    mutating func follow(_ next: Membership, _ slot: Slot, _ hash: ShortHash) {
        if next.number > membership.number {
            started = ConfigurationStart(number: next.number, slot: slot, hash: hash)
        }
        membership = next
    }
    /// The encoding that a checkpoint stores.
    var bytes: [UInt8] {
        var writer = ByteWriter(capacity: 512)
        membership.encode(into: &writer)
        started.encode(into: &writer)
        return writer.bytes
    }
    /// Decodes a membership that a checkpoint has stored.
    init(decoding bytes: [UInt8]) throws(DecodeError) {
        var reader = ByteReader(bytes)
        membership = try Membership(from: &reader)
        started = try ConfigurationStart(from: &reader)
        try reader.finish()
    }
}
