// The log's records of chunk servers, disks and replica sets.

package import Base
import FileTree

package struct ServerRecord: Hashable, Sendable, Keyed {
    package var id: ServerID
    /// The folder name or host name that the server reports.
    package var name: String
    package var rack: String
    package var address: PeerAddress

    package init(id: ServerID, name: String, rack: String, address: PeerAddress) {
        self.id = id
        self.name = name
        self.rack = rack
        self.address = address
    }
    package var key: ServerID { id }
}

/// The replicated record of a disk. Its load and liveness are soft state of the leader.
package struct DiskRecord: Hashable, Sendable, Keyed {
    package var id: DiskID
    package var server: ServerID
    package var incarnation: Incarnation
    /// In bytes.
    package var capacity: UInt64
    /// Log format 5 added these two. The record's own encoding omits them.
    package var medium = Medium.ssd
    /// An operator has set the medium, so the server's report no longer counts.
    package var isMediumFixed = false

    package init(id: DiskID, server: ServerID, incarnation: Incarnation, capacity: UInt64) {
        self.id = id
        self.server = server
        self.incarnation = incarnation
        self.capacity = capacity
    }
    package var key: DiskID { id }

    var hasMediumItem: Bool { medium != .ssd || isMediumFixed }
    func encodeMedium(into writer: inout ByteWriter) { writer.put(id, medium, isMediumFixed) }
}

package struct LabelledDisk: Hashable, Keyed, Listed {
    package var label: DiskLabel
    /// An event has recorded the disk's failure, and the disk has not worked since.
    package var hasFailed: Bool

    package var key: ServerID { label.server }
    package static let fields = Fields(
        Self.init(label:hasFailed:), Field(\.label), Field(\.hasFailed))
}

package struct SetRecord: Hashable, Sendable, Keyed {
    package var configuration: SetConfiguration
    /// The incarnation of each member when this epoch began, in member order (C10).
    package var incarnations: [Incarnation]
    /// The set takes no new chunks.
    package var isFull: Bool
    /// The number of chunks that are allocated in the set or await deletion.
    package var chunks: UInt32
    /// The highest record number that a client announced with a file size; see `SetView`.
    package var number = RecordNumber.none
    /// An operator has accepted that the replicas may end before `number` (C30).
    package var isNumberWaived = false
    /// The set has resumed from outdated replicas. It stays closed.
    package var lacksWrites = false
    /// The set stores shards. It has the goal 1, and is always closed.
    package var isColumn = false
    /// The medium that its members should have; nil allows any.
    package var medium: Medium?
    /// When a member last left without a replacement, or zero. Its replica may be needed (C14).
    package var memberLeft = Timestamp.zero

    package var key: SetID { configuration.set }
    package var setClass: SetClass { SetClass(goal: configuration.goal, medium: medium) }

    func encode(into writer: inout ByteWriter) {
        configuration.encode(into: &writer)
        writer.writeList(incarnations) { $0.write($1) }
        let flags = [isColumn, lacksWrites, isNumberWaived, isFull]
        writer.write(flags.reduce(medium?.rawValue ?? 0) { $0 << 1 | ($1 ? 1 : 0) })
        writer.write(chunks)
        writer.write(number)
        writer.write(memberLeft)
    }
}

extension SetConfiguration {
    /// Whether this configuration may succeed `old`, regardless of the disks (C1, C2). It may have
    /// too few members for writing only if a single one is left, which then seeds the backfill. If
    /// none is left and an operator accepts the loss, a former member resumes (decision 0020).
    package func mayFollow(_ old: SetConfiguration) -> Bool {
        epoch.rawValue > 0 && epoch.rawValue - 1 == old.epoch.rawValue && set == old.set
            && minMembers == old.minMembers && goal == old.goal && isLost == old.isLost
            && members.contains(primary)
            && (old.members.contains(primary) || acceptsLoss && members == [primary])
            && (acceptsWrites || members.count >= old.members.count
                || members == [primary])
            && members.count(where: { !old.members.contains($0) }) <= 1
    }
}
