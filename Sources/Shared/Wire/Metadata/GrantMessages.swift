// The parts of metadata messages that concern leases and delegations.

package import Base

/// A request for the lease of a directory (K17), which replaces a lookup or precedes a listing.
package struct LeaseRequest: Hashable, Coded {
    package var directory: InodeID
    /// The name to look up if the leader grants no lease; empty for a listing.
    package var name: [UInt8]
    /// The client's number of the request, and the leadership whose leases the client holds.
    package var number: UInt64
    package var leader: UInt64
    /// The largest directory that the client accepts, in entries; 0 for a lease without entries.
    package var names: UInt32
    /// The client also wants the directories that follow in a walk of the tree. For a lookup, it
    /// gets only those that need no recall.
    package var isWalk: Bool

    package init(
        directory: InodeID, name: [UInt8], number: UInt64, leader: UInt64, names: UInt32,
        isWalk: Bool
    ) {
        self.directory = directory
        self.name = name
        self.number = number
        self.leader = leader
        self.names = names
        self.isWalk = isWalk
    }

    package func encode(into writer: inout ByteWriter) {
        writer.write(directory)
        writer.writeBytes(name)
        writer.write(number)
        writer.write(leader)
        writer.write(names)
        writer.write(isWalk)
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        directory = try reader.read()
        name = try reader.readName()
        number = try reader.read()
        leader = try reader.read()
        names = try reader.read()
        isWalk = try reader.readBool()
    }
}

/// A leased or delegated directory, with the first page of its entries.
package struct DirectoryGrant: Hashable, Coded {
    package var attributes: Attributes
    package var content: DirectoryContent

    package init(attributes: Attributes, content: DirectoryContent) {
        self.attributes = attributes
        self.content = content
    }

    package func encode(into writer: inout ByteWriter) {
        attributes.encode(into: &writer)
        content.encode(into: &writer)
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        attributes = try Attributes(from: &reader)
        content = try DirectoryContent(from: &reader)
    }
}

/// The time for which a kernel may still cache a directory whose delegation is being returned.
package struct KernelLease: Hashable, Listed {
    package var directory: InodeID
    package var remaining: Interval

    package init(directory: InodeID, remaining: Interval) {
        self.directory = directory
        self.remaining = remaining
    }

    package static let fields = Fields(Self.init, Field(\.directory), Field(\.remaining))

}

/// Facts that the leader adds to an outcome, because the client would request them next.
package struct ReplyNotes: Hashable, Coded {
    /// The directory whose entries were changed.
    package var parent: Attributes?
    /// The created file is delegated to the client (K22).
    package var isDelegated = false
    /// The opened file has no `security.capability` attribute.
    package var lacksCapability = false
    /// The refused lock request has a place in the leader's queue, and can be repeated at once.
    package var isQueued = false

    package init() {}

    package func encode(into writer: inout ByteWriter) {
        writer.writeOptional(parent) { $1.encode(into: &$0) }
        writer.write(isDelegated)
        writer.write(lacksCapability)
        writer.write(isQueued)
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        parent = try reader.readOptional(Attributes.init(from:))
        isDelegated = try reader.readBool()
        lacksCapability = try reader.readBool()
        isQueued = try reader.readBool()
    }
}

/// The CRC32C of each name in a range of a directory.
package struct NameChecksums: Hashable, Listed {
    package static let pageLength = 16_384
    package var checksums: [UInt32]
    /// The cookie after which the next page begins; nil on the last page.
    package var next: UInt64?

    package init(checksums: [UInt32], next: UInt64?) {
        self.checksums = checksums
        self.next = next
    }

    package static let fields = Fields(
        Self.init, Field(\.checksums, atMost: pageLength), Field(\.next))

}
