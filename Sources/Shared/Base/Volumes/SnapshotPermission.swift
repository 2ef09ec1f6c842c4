// The query for a user's rights on an object in a snapshot, and its reply (V38).

/// An object in a snapshot.
package struct SnapshotObject: Hashable, Listed {
    package var inode: InodeID
    /// The name by which the client has found it, or empty. A search for it would scan a directory.
    package var name: [UInt8]

    package init(_ inode: InodeID, name: [UInt8]) { (self.inode, self.name) = (inode, name) }

    package static let fields = Fields(Self.init, Field(\.inode), Field(\.name))
}

package struct SnapshotPermission: Hashable, Coded {
    package var rights: Rights
    /// The object is a directory whose attributes alone decide who may search it.
    package var isUnchanged: Bool

    package init(rights: Rights, isUnchanged: Bool) {
        (self.rights, self.isUnchanged) = (rights, isUnchanged)
    }

    package func encode(into writer: inout ByteWriter) { writer.put(rights.rawValue, isUnchanged) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(rights: Rights(rawValue: reader.get()), isUnchanged: reader.get())
    }
}
