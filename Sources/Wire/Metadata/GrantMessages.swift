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
    /// The largest directory that the client accepts, in entries.
    package var names: UInt32
    /// The client is walking a tree, and also wants the directories that follow in the walk.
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

/// A lookup that also opens the file that it finds (K28), or requests name leases (K27).
package struct NameRequest: Hashable, Coded {
    package static let maxFollowing = 32

    /// The name, and the number under which all leases of the reply are granted.
    package var lease: LeaseRequest
    /// The client prefers a lease of the whole directory.
    package var wantsDirectory = false
    /// The rights with which to open a regular file. It is not opened if they are empty.
    package var access: Rights = []
    /// If the name is absent, the client expects to create it and then these names.
    package var following: [[UInt8]] = []
    /// The session's next change number. A create from this number on returns its name's lease.
    package var nextChange: RequestNumber

    package init(_ lease: LeaseRequest, nextChange: RequestNumber) {
        (self.lease, self.nextChange) = (lease, nextChange)
    }

    package func encode(into writer: inout ByteWriter) {
        lease.encode(into: &writer)
        writer.write(wantsDirectory)
        writer.write(access.rawValue)
        writer.writeList(following) { $0.writeBytes($1) }
        writer.write(nextChange)
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        lease = try LeaseRequest(from: &reader)
        wantsDirectory = try reader.readBool()
        access = Rights(rawValue: try reader.read())
        following = try reader.readList(bound: Self.maxFollowing) { (reader) throws(DecodeError) in
            Array(try reader.readBytes(bound: Limits.nameLength))
        }
        nextChange = try reader.read()
    }
}

/// The result of a `NameRequest` that has found a subdirectory or nothing, with name leases.
package struct NameGrant: Hashable, Coded {
    /// The searched directory, if it is leased. The lease covers the name of `child`, or else the
    /// absence of all following names.
    package var parent: Attributes?
    package var child: Attributes?
    /// The child's permissions are leased.
    package var isChildLeased = false
    /// The child is delegated to another session. Only its inode number and its kind are current.
    package var isChildDelegated = false

    package init() {}

    package func encode(into writer: inout ByteWriter) {
        writer.writeOptional(parent) { $1.encode(into: &$0) }
        writer.writeOptional(child) { $1.encode(into: &$0) }
        writer.write(isChildLeased)
        writer.write(isChildDelegated)
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        parent = try reader.readOptional(Attributes.init(from:))
        child = try reader.readOptional(Attributes.init(from:))
        isChildLeased = try reader.readBool()
        isChildDelegated = try reader.readBool()
    }
}
