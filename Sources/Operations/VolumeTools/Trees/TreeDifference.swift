// The difference between two states of a volume. Objects are identified by their live inode
// numbers in the cell that took the snapshots.

import Base

struct TreeDifference {
    /// One object in both states; nil where it does not exist.
    struct Entry: Sendable {
        /// Its `inode` is the number of the live inode in this cell.
        var old: Attributes?
        var new: InodeImage?
        /// It is a file in both states, and its content may differ.
        var hasNewContent = false
        var hasNewExtendedAttributes = false

        var kind: FileKind? { old?.kind ?? new?.attributes.kind }
    }

    let root: InodeID
    /// The root, the changed objects, and every object that `names` mentions.
    let entries: SpillTable<Entry>
    let names: SpillList<NameChange>

    var space: SpillSpace { names.space }

    init(root: InodeID, names: SpillList<NameChange>) {
        (self.root, self.names, entries) = (root, names, SpillTable(names.space))
    }

    /// The first of the changed names that each object has on one side.
    func places(of side: (NameChange) -> InodeID?) throws -> SpillTable<NamePlace> {
        let places = SpillTable<NamePlace>(space)
        try names.scan { if let id = side($0) { try places.insert(id, $0.place) } }
        return places
    }

    /// Leaves a directory alone that only the old state has. Its subdirectories must be empty.
    func sparing(_ directory: InodeID) throws -> TreeDifference {
        let result = TreeDifference(root: root, names: SpillList(space))
        let spared = SpillTable<Bool>(space)
        try names.scan { name in
            if name.old != directory, name.place.parent != directory {
                try result.names.append(name)
            } else if let id = name.old {
                try spared.insert(id, true)
            }
        }
        try entries.scan {
            if try !spared.contains($0.id) { try result.entries.set($0.id, $0.value) }
        }
        return result
    }

    /// The difference that removes everything which this one adds to an empty volume.
    func emptying() throws -> TreeDifference {
        let result = TreeDifference(root: root, names: SpillList(space))
        try names.scan { try result.names.append(NameChange($0.place, old: $0.new, new: nil)) }
        try entries.scan { row in
            let image = row.value.new
            try result.entries.set(
                row.id, Entry(old: image?.attributes, new: row.id == root ? image : nil))
        }
        return result
    }
}

extension TreeDifference.Entry: Spillable {
    var heapBytes: Int {
        guard let new else { return 0 }
        return new.extended.reduce(new.target.heapBytes) {
            $0 + 64 + $1.name.heapBytes + $1.value.heapBytes
        }
    }

    func encode(into writer: inout ByteWriter) {
        writer.put(old, new, hasNewContent, hasNewExtendedAttributes)
    }

    init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            old: reader.readOptional(Attributes.init(from:)),
            new: reader.readOptional(InodeImage.init(from:)), hasNewContent: reader.readBool(),
            hasNewExtendedAttributes: reader.readBool())
    }
}
