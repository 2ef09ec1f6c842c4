// The metadata of a stream, and the checks of all its records. This file does no I/O.
//
// Invariants of a sealed catalog (V13):
//  1. Every name is a single component, and its parent is a directory below the volume's root.
//  2. Every new object has a name, every directory has one name, and there is no cycle.
//  3. Data lies within a new or changed file, and arrives in ascending order.

package import Base

package struct StreamCatalog {
    /// The directory in a mirror's root in which a stream is assembled.
    package static let stagingName = Array(".martlet-receive".utf8)

    package let header: StreamHeader
    /// The names in the base, with the number of directories above each.
    package private(set) var locations: [InodeID: (place: NamePlace, depth: Int)] = [:]
    package private(set) var images: [InodeID: InodeImage] = [:]
    /// The files of the base that get new content.
    package private(set) var rewritten = Set<InodeID>()
    package private(set) var names: [NameChange] = []
    /// The end of the last data or hole.
    private var cursor: (inode: InodeID, offset: UInt64) = (InodeID(rawValue: 0), 0)

    /// Takes the first record of a stream.
    package init(_ record: StreamRecord?) throws(StreamError) {
        guard case .header(let header)? = record else { throw .invalid("it has no header") }
        guard header.identity != 0, header.identity != header.base,
            VolumeSnapshot.isName(header.name), Array(header.name.utf8) != Self.stagingName
        else { throw .invalid("its snapshot has no valid name or identity") }
        guard header.origin?.isValid ?? true else {
            throw .invalid("its snapshot has no valid kind or time")
        }
        self.header = header
    }

    /// Whether the object exists in the base.
    package func isOld(_ id: InodeID) -> Bool { id == header.root || locations[id] != nil }

    /// Adds a record of metadata. Returns false for data and holes, which follow `seal`.
    package mutating func add(_ record: StreamRecord) throws(StreamError) -> Bool {
        switch record {
        case .header: throw .invalid("it has a second header")
        case .location(let id, let place):
            try check(place)
            guard header.base != 0, !isOld(id), isOld(place.parent), images.isEmpty else {
                throw .invalid("the location of inode \(id) is out of order")
            }
            locations[id] = (place, locations[place.parent].map { $0.depth + 1 } ?? 0)
        case .inode(let image, let hasNewContent):
            let id = image.attributes.inode
            guard image.isValid, images.updateValue(image, forKey: id) == nil,
                !hasNewContent || isOld(id) && image.attributes.kind == .file
            else { throw .invalid("the attributes of inode \(id) are out of range or repeated") }
            if hasNewContent { rewritten.insert(id) }
        case .name(let change):
            try check(change.place)
            names.append(change)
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
    package func seal() throws(StreamError) {
        guard images[header.root]?.attributes.kind == .directory else {
            throw .invalid("it does not describe the volume's root")
        }
        var places = Set<NamePlace>()
        var newParents: [InodeID: InodeID] = [:]
        var detached = Set<InodeID>()
        for name in names {
            var isValid = name.old != name.new && places.insert(name.place).inserted
            if let old = name.old {
                isValid = isValid && locations[old] != nil && isOld(name.place.parent)
                detached.insert(old)
            }
            if let new = name.new {
                let kind = images[new]?.attributes.kind
                let isFirst = newParents.updateValue(name.place.parent, forKey: new) == nil
                isValid =
                    isValid && new != header.root && kind != nil && (isFirst || kind != .directory)
                    && images[name.place.parent]?.attributes.kind == .directory
            }
            guard isValid else {
                throw .invalid("the name '\(String(name: name.place.name))' has no place in it")
            }
        }
        var rooted: Set = [header.root]
        for (id, image) in images {
            let (isNamed, isDirectory) = (
                newParents[id] != nil, image.attributes.kind == .directory
            )
            guard isOld(id) ? !isDirectory || isNamed == detached.contains(id) : isNamed else {
                throw .invalid("inode \(id) has too few or too many names")
            }
            guard isDirectory else { continue }
            var way = Set<InodeID>()
            var current = id
            while !rooted.contains(current) {
                let kept = detached.contains(current) ? nil : locations[current]?.place.parent
                guard way.insert(current).inserted, let parent = newParents[current] ?? kept else {
                    throw .invalid("directory \(id) is not below the volume's root")
                }
                current = parent
            }
            rooted.formUnion(way)
        }
    }

    /// Identifies the snapshots and the sender's inode numbers. Staged objects and positions are
    /// valid only for streams with the same fingerprint.
    package var fingerprint: [UInt8] {
        var sum = [UInt8](repeating: 0, count: 32)
        // The order of the records does not matter.
        func add(_ write: (inout ByteWriter) -> Void) {
            var writer = ByteWriter()
            write(&writer)
            sum = zip(sum, Digest(sha256: writer.bytes).bytes).map { $0 ^ $1 }
        }
        add { $0.put(tag: 1, header.identity, header.base, header.root) }
        for (id, location) in locations { add { $0.put(tag: 2, id, location.place) } }
        for (id, image) in images {
            let (size, changed) = (image.attributes.size, image.attributes.changed)
            add { $0.put(tag: 3, id, size, changed, rewritten.contains(id)) }
        }
        for name in names { add { $0.put(tag: 4, name) } }
        return sum
    }

    /// Checks a record that follows the metadata, and returns its position.
    package mutating func position(of record: StreamRecord) throws(StreamError) -> StreamPosition {
        let (id, offset, length): (InodeID, UInt64, UInt64)
        switch record {
        case .data(let inode, let start, let bytes):
            (id, offset, length) = (inode, start, UInt64(bytes.count))
        case .hole(let inode, let start, let count):
            (id, offset, length) = (inode, start, UInt64(count))
        default: throw .invalid("metadata follows the data")
        }
        let position = StreamPosition(id, offset: offset)
        guard let file = images[id]?.attributes, file.kind == .file,
            !isOld(id) || rewritten.contains(id), length > 0, offset < file.size,
            length <= file.size - offset, (id, offset) >= cursor, position >= header.start,
            position == StreamPosition(id, offset: offset + length - 1)
        else { throw .invalid("data of inode \(id) at offset \(offset) is out of place") }
        cursor = (id, offset + length)
        return position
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
