// The parts from which a client assembles the difference between two snapshots. Inodes have their
// live numbers here, which are the same in both snapshots.

/// All metadata of an inode in one snapshot.
package struct InodeImage: Hashable, Listed {
    package var attributes: Attributes
    package var extended: [ExtendedAttribute]
    package var target: [UInt8]

    package init(attributes: Attributes, extended: [ExtendedAttribute], target: [UInt8]) {
        (self.attributes, self.extended, self.target) = (attributes, extended, target)
    }

    package static let fields = Fields(
        Self.init, Field(\.attributes), Field(\.extended), Field(\.target))
}

package struct NamePlace: Hashable, Listed {
    package var parent: InodeID
    package var name: [UInt8]

    package init(parent: InodeID, name: [UInt8]) { (self.parent, self.name) = (parent, name) }

    package static let fields = Fields(Self.init, Field(\.parent), Field(\.name))
}

/// A directory entry that refers to different inodes in two snapshots, or exists in only one.
package struct NameChange: Hashable, Listed {
    package var place: NamePlace
    package var old: InodeID?
    package var new: InodeID?

    package init(_ place: NamePlace, old: InodeID?, new: InodeID?) {
        (self.place, self.old, self.new) = (place, old, new)
    }

    package static let fields = Fields(Self.init, Field(\.place), Field(\.old), Field(\.new))
}

/// Two snapshots of one volume, in either order of time. Without `old`, everything in `new` counts
/// as added.
package struct SnapshotPair: Hashable, Listed {
    package var old: BarrierNumber?
    package var new: BarrierNumber

    package init(old: BarrierNumber?, new: BarrierNumber) { (self.old, self.new) = (old, new) }

    package static let fields = Fields(Self.init, Field(\.old), Field(\.new))
}

/// A position in the history rows that are listed under a snapshot.
package struct HistoryCursor: Hashable, Listed {
    package var snapshot: BarrierNumber
    package var inode: InodeID

    package init(snapshot: BarrierNumber, inode: InodeID) {
        (self.snapshot, self.inode) = (snapshot, inode)
    }

    package static let fields = Fields(Self.init, Field(\.snapshot), Field(\.inode))
}
