// The parts from which a client assembles the difference between two snapshots. Inodes have their
// live numbers here, which are the same in both snapshots.

/// All metadata of an inode in one snapshot.
package struct InodeImage: Hashable, Coded {
    package var attributes: Attributes
    package var extended: [ExtendedAttribute]
    /// The target of a symbolic link.
    package var target: [UInt8]

    package init(attributes: Attributes, extended: [ExtendedAttribute], target: [UInt8]) {
        (self.attributes, self.extended, self.target) = (attributes, extended, target)
    }

    package func encode(into writer: inout ByteWriter) { writer.put(attributes, extended, target) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(attributes: reader.get(), extended: reader.get(), target: reader.get())
    }
}

/// A name in a directory.
package struct NamePlace: Hashable, Coded {
    package var parent: InodeID
    package var name: [UInt8]

    package init(parent: InodeID, name: [UInt8]) { (self.parent, self.name) = (parent, name) }

    package func encode(into writer: inout ByteWriter) { writer.put(parent, name) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self.init(parent: try reader.get(), name: try reader.get())
    }
}

/// A directory entry that refers to different inodes in two snapshots, or exists in only one.
package struct NameChange: Hashable, Coded {
    package var place: NamePlace
    package var old: InodeID?
    package var new: InodeID?

    package init(_ place: NamePlace, old: InodeID?, new: InodeID?) {
        (self.place, self.old, self.new) = (place, old, new)
    }

    package func encode(into writer: inout ByteWriter) { writer.put(place, old, new) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(reader.get(), old: reader.get(), new: reader.get())
    }
}

/// Two snapshots of one volume, in either order of time. Without `old`, everything in `new` counts
/// as added.
package struct SnapshotPair: Hashable, Coded {
    package var old: BarrierNumber?
    package var new: BarrierNumber

    package init(old: BarrierNumber?, new: BarrierNumber) { (self.old, self.new) = (old, new) }

    package func encode(into writer: inout ByteWriter) { writer.put(old, new) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self.init(old: try reader.get(), new: try reader.get())
    }
}

/// A position in the history rows that are listed under a snapshot.
package struct HistoryCursor: Hashable, Coded {
    package var snapshot: BarrierNumber
    package var inode: InodeID

    package init(snapshot: BarrierNumber, inode: InodeID) {
        (self.snapshot, self.inode) = (snapshot, inode)
    }

    package func encode(into writer: inout ByteWriter) { writer.put(snapshot, inode) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self.init(snapshot: try reader.get(), inode: try reader.get())
    }
}
