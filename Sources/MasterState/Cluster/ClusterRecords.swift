// The log's records of chunk servers, disks and replica sets.

package import Base
import FileTree

/// A chunk server as the log knows it.
package struct ServerRecord: Hashable, Sendable, Keyed {
    package var id: ServerID
    /// The folder name or host that it calls itself by.
    package var name: String
    package var rack: String
    package var address: PeerAddress

    /// All fields at once.
    package init(id: ServerID, name: String, rack: String, address: PeerAddress) {
        self.id = id
        self.name = name
        self.rack = rack
        self.address = address
    }
    package var key: ServerID { id }
}

/// A disk as the log knows it; its load and whether it is up are the leader's soft state.
package struct DiskRecord: Hashable, Sendable, Keyed {
    package var id: DiskID
    package var server: ServerID
    package var incarnation: Incarnation
    /// Bytes.
    package var capacity: UInt64

    /// All fields at once.
    package init(id: DiskID, server: ServerID, incarnation: Incarnation, capacity: UInt64) {
        self.id = id
        self.server = server
        self.incarnation = incarnation
        self.capacity = capacity
    }
    package var key: DiskID { id }
}

/// A replica set as the log knows it.
package struct SetRecord: Hashable, Sendable, Keyed {
    package var configuration: SetConfiguration
    /// Of the members, in their order, when this epoch began (C10).
    package var incarnations: [Incarnation]
    /// It takes no new chunks.
    package var isFull: Bool
    /// Chunks that are placed here or not yet dropped.
    package var chunks: UInt32
    /// The highest record that a file's size was announced with; see `SetView`.
    package var number = RecordNumber.none
    /// When a member last left without another in its place: what it has may be needed (C14).
    /// Zero: none ever did.
    package var memberLeft = Timestamp.zero

    package var key: SetID { configuration.set }

    func encode(into writer: inout ByteWriter) {
        configuration.encode(into: &writer)
        writer.writeList(incarnations) { $0.write($1) }
        writer.write(isFull)
        writer.write(chunks)
        writer.write(number)
        writer.write(memberLeft)
    }
}

extension SetConfiguration {
    /// Whether it may come after `old`, whatever the disks are (C1, C2). Too few members for
    /// writing may stay only where one is left, which is filled up again at once; where none is,
    /// and an operator accepts the loss, a disk that was a member before goes on (decision 0020).
    package func mayFollow(_ old: SetConfiguration) -> Bool {
        epoch.rawValue > 0 && epoch.rawValue - 1 == old.epoch.rawValue && set == old.set
            && minMembers == old.minMembers
            && members.contains(primary)
            && (old.members.contains(primary) || acceptsLoss && members == [primary])
            && (members.count >= min(Int(old.minMembers), old.members.count)
                || members == [primary])
            && members.count(where: { !old.members.contains($0) }) <= 1
    }
}
