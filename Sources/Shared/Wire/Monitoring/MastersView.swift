// What any master says about itself and its peers, whether or not the cell has a leader.

package import Base

/// Whether a master votes, as far as it knows. The raw values are part of the protocol.
package enum MasterStanding: UInt8, Sendable, CaseIterable {
    case voter = 1
    case loading = 2
    case joining = 3
    /// The membership names another disk for this master (M18).
    case newDisk = 4
    case damaged = 5
    /// Its peers remember a promise that its disk lacks (M18).
    case outdated = 6
    case removed = 7
}

package struct MasterVote: Hashable, Listed {
    package var standing: MasterStanding
    /// A master on an empty disk cannot know that its vote belongs to another one. Its peers do.
    package var disk: DiskID

    package init(standing: MasterStanding, disk: DiskID) {
        (self.standing, self.disk) = (standing, disk)
    }
    package static let fields = Fields(
        "master's vote", Self.init(standing:disk:), Field("standing", \.standing, .code),
        Field("disk", \.disk, .id))
}

package struct MastersView: Supplemented, Listed {
    package var id: MasterID
    package var membership: Membership
    package var leader: MasterID?
    /// The end of its log; 0: it has nothing yet.
    package var end: Slot
    /// Bytes that are free on the file system of its disk; the highest number: not known yet.
    package var free: UInt64
    /// Nil in the reply to `Read.masters`.
    package var supplement: MasterVote?

    package init(
        id: MasterID, membership: Membership, leader: MasterID?, end: Slot, free: UInt64 = .max
    ) {
        self.id = id
        self.membership = membership
        self.leader = leader
        self.end = end
        self.free = free
    }
    package static let fields = Fields(
        Self.init, Field(\.id), Field(\.membership), Field(\.leader), Field(\.end), Field(\.free))
}
