// The metadata of a stream, and the checks of all its records.
//
// Invariants of a sealed catalog (V13):
//  1. Every name is a single component, and its parent is a directory below the volume's root.
//  2. Every new object has a name, every directory has one name, and there is no cycle.
//  3. Data lies within a new or changed file, and arrives in ascending order.

package import Base

package final class StreamCatalog {
    /// The directory in a mirror's root in which a stream is assembled.
    package static let stagingName = Array(".martlet-receive".utf8)

    package let header: StreamHeader
    /// The names in the base, with the number of directories above each.
    let locations: SpillTable<AtDepth<NamePlace>>
    /// The new state of each object. No entry has an old state.
    let images: SpillTable<TreeDifference.Entry>
    let names: SpillList<NameChange>
    /// Identifies the snapshots and the sender's inode numbers. Staged objects and positions are
    /// valid only for streams with the same fingerprint.
    package private(set) var fingerprint = [UInt8](repeating: 0, count: 32)
    /// The end of the last data or hole.
    private var cursor: (inode: InodeID, offset: UInt64) = (InodeID(rawValue: 0), 0)

    /// Takes the first record of a stream.
    package init(_ record: StreamRecord?, _ space: SpillSpace) throws(StreamError) {
        guard case .header(let header)? = record else { throw .invalid("it has no header") }
        guard header.identity != 0, header.identity != header.base,
            VolumeSnapshot.isName(header.name), Array(header.name.utf8) != Self.stagingName
        else { throw .invalid("its snapshot has no valid name or identity") }
        guard header.origin?.isValid ?? true else {
            throw .invalid("its snapshot has no valid kind or time")
        }
        self.header = header
        (locations, images, names) = (SpillTable(space), SpillTable(space), SpillList(space))
        addToFingerprint { $0.put(tag: 1, header.identity, header.base, header.root) }
    }

    /// Whether the object exists in the base.
    func isOld(_ id: InodeID) throws -> Bool { try id == header.root || locations.contains(id) }

    /// Adds a record of metadata. Returns false for data and holes, which follow `seal`.
    package func add(_ record: StreamRecord) throws -> Bool {
        switch record {
        case .header: throw invalid("it has a second header")
        case .location(let id, let place):
            try check(place)
            guard header.base != 0, try !isOld(id), try isOld(place.parent), images.count == 0
            else {
                throw invalid("the location of inode \(id) is out of order")
            }
            let depth = try locations[place.parent].map { $0.depth + 1 } ?? 0
            try locations.set(id, AtDepth(depth, place))
            addToFingerprint { $0.put(tag: 2, id, place) }
        case .inode(let image, let hasNewContent):
            let (id, new) = (image.attributes.inode, image.attributes)
            guard image.isValid, try !hasNewContent || isOld(id) && new.kind == .file,
                try images.insert(
                    id, TreeDifference.Entry(new: image, hasNewContent: hasNewContent))
            else { throw invalid("the attributes of inode \(id) are out of range or repeated") }
            addToFingerprint { $0.put(tag: 3, id, new.size, new.changed, hasNewContent) }
        case .name(let change):
            try check(change.place)
            try names.append(change)
            addToFingerprint { $0.put(tag: 4, change) }
        case .data, .hole: return false
        }
        return true
    }

    private func check(_ place: NamePlace) throws(StreamError) {
        let (name, dot) = (place.name, UInt8(ascii: "."))
        guard name.count <= Limits.nameLength else {
            throw .invalid("a name has \(name.count) bytes; the limit is \(Limits.nameLength)")
        }
        guard !name.isEmpty, name != [dot], name != [dot, dot],
            !name.contains(where: { $0 == 0 || $0 == UInt8(ascii: "/") })
        else {
            throw .invalid("'\(String(name: name))' is not a name within a directory")
        }
        guard place.parent != header.root || name != Self.stagingName else {
            throw .invalid("the name \(String(name: name)) in the volume's root is reserved")
        }
    }

    /// Checks that the metadata describes a tree.
    package func seal() throws {
        guard try images[header.root]?.kind == .directory else {
            throw invalid("it does not describe the volume's root")
        }
        let (newParents, detached) = try checkNames()
        // For each directory, the one whose walk to the root has passed it first.
        let walks = SpillTable<InodeID>(names.space)
        try images.scan { row in
            let (id, isDirectory) = (row.id, row.value.kind == .directory)
            let isNamed = try newParents.contains(id)
            guard try isOld(id) ? !isDirectory || isNamed == detached.contains(id) : isNamed else {
                throw invalid("inode \(id) has too few or too many names")
            }
            var current = id
            while isDirectory, current != header.root, try walks[current] ?? id == id {
                let kept = try detached.contains(current) ? nil : locations[current]?.value.parent
                guard try walks.insert(current, id), let parent = try newParents[current] ?? kept
                else { throw invalid("directory \(id) is not below the volume's root") }
                current = parent
            }
        }
    }

    /// Returns a directory of each object that gains a name, and the objects that lose one.
    private func checkNames() throws -> (SpillTable<InodeID>, SpillTable<Bool>) {
        func misplaced(_ name: NameChange) -> StreamError {
            .invalid("the name '\(String(name: name.place.name))' has no place in it")
        }
        var last: NamePlace?
        try names.sorted { $0.place.precedes($1.place) }.scan { name in
            guard name.place != last, name.old != name.new else { throw misplaced(name) }
            last = name.place
        }
        let newParents = SpillTable<InodeID>(names.space)
        let detached = SpillTable<Bool>(names.space)
        try names.scan { name in
            let parent = name.place.parent
            if let old = name.old {
                guard try locations.contains(old), try isOld(parent) else { throw misplaced(name) }
                try detached.insert(old, true)
            }
            guard let new = name.new else { return }
            guard new != header.root, let kind = try images[new]?.kind,
                try newParents.insert(new, parent) || kind != .directory,
                try images[parent]?.kind == .directory
            else { throw misplaced(name) }
        }
        return (newParents, detached)
    }

    /// The order of the records does not matter.
    private func addToFingerprint(_ write: (inout ByteWriter) -> Void) {
        var writer = ByteWriter()
        write(&writer)
        fingerprint = zip(fingerprint, Digest(sha256: writer.bytes).bytes).map { $0 ^ $1 }
    }

    /// Checks a record that follows the metadata, and returns its position.
    package func position(of record: StreamRecord) throws -> StreamPosition {
        let (id, offset, length): (InodeID, UInt64, UInt64)
        switch record {
        case .data(let inode, let start, let bytes):
            (id, offset, length) = (inode, start, UInt64(bytes.count))
        case .hole(let inode, let start, let count):
            (id, offset, length) = (inode, start, UInt64(count))
        default: throw invalid("metadata follows the data")
        }
        let position = StreamPosition(id, offset: offset)
        guard let entry = try images[id], let file = entry.new?.attributes, file.kind == .file,
            try entry.hasNewContent || !isOld(id), length > 0, offset < file.size,
            length <= file.size - offset, (id, offset) >= cursor, position >= header.start,
            position == StreamPosition(id, offset: offset + length - 1)
        else { throw invalid("data of inode \(id) at offset \(offset) is out of place") }
        cursor = (id, offset + length)
        return position
    }
}

private func invalid(_ reason: String) -> StreamError { .invalid(reason) }

extension NamePlace {
    fileprivate func precedes(_ other: NamePlace) -> Bool {
        parent != other.parent ? parent < other.parent : name.lexicographicallyPrecedes(other.name)
    }
}

extension InodeImage {
    fileprivate var isValid: Bool {
        let isLink = attributes.kind == .symlink
        return attributes.mode <= 0o7777 && attributes.size <= Limits.fileSize
            && (isLink ? (1...Limits.symlinkTarget).contains(target.count) : target.isEmpty)
            && !target.contains(0)
            && extended.allSatisfy {
                (1...Limits.attributeName).contains($0.name.count) && !$0.name.contains(0)
                    && $0.value.count <= Limits.attributeValue
            }
            && extended.reduce(0) { $0 + $1.name.count + $1.value.count }
                <= Limits.attributesPerInode
    }
}
