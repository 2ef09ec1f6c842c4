// Rebuilds a file tree from the items of a checkpoint, and validates each of them.
//
// Derived state (name hashes, homes, holder counts, indexes by replica set, totals and usage)
// is recomputed and never read from the checkpoint.

package import Base

package struct TreeDecoder: Sendable {
    private var tree: FileTree
    private let slots: Int
    private let firstFree: UInt64
    private let lastSession: UInt64
    private var sessions: Set<SessionID> = []
    /// The slot of the directory that the following entries belong to.
    private var directory = 0
    /// The number of entries that refer to each slot.
    private var names: [UInt32] = [0]
    private var directories = 0
    /// The number of chunks in each replica set that are allocated or await deletion.
    package private(set) var chunks: [SetID: UInt32] = [:]

    /// Reads the tree's fields of the checkpoint head.
    package init(from reader: inout ByteReader, lastSession: UInt64, lastOrder: UInt64)
        throws(DecodeError)
    {
        firstFree = try reader.read()
        let slots = try reader.read(UInt64.self)
        guard slots < 1 << 40 else { throw Self.wrong("inodes", slots) }
        self.slots = Int(slots)
        self.lastSession = lastSession
        tree = FileTree(isPartial: false, lastOrder: lastOrder)
    }

    private static func wrong(_ field: StaticName, _ value: UInt64 = 0) -> DecodeError {
        .invalid(field: field, value: value)
    }

    /// Declares a live session, to which later items may refer.
    package mutating func add(_ session: SessionID) { sessions.insert(session) }

    /// Reads one item, which must be one of the tree's.
    package mutating func read(_ item: MetadataItem, _ reader: inout ByteReader) throws(DecodeError)
    {
        switch item {
        case .inode: try readInode(&reader)
        case .directory: try readDirectory(&reader)
        case .name: try readName(&reader)
        case .target: try readTarget(&reader)
        case .attributes: try readAttributes(&reader)
        case .place: try readPlace(&reader)
        case .cuts: try readCuts(&reader)
        case .holding: try readHolding(&reader)
        case .released:
            let set = try reader.read(SetID.self)
            tree.chunks.release(LayoutChunk(chunk: try reader.readChunk(), set: set))
            chunks[set, default: 0] += 1
        case .drop:
            let drop = try DropOrder(from: &reader)
            guard tree.chunks.restore(drop) else { throw Self.wrong("drop", drop.order) }
            chunks[drop.set, default: 0] += UInt32(drop.chunks.count)
        case .lock: try readLock(&reader)
        case .reservation:
            let holding = Holding(session: try reader.read(), inode: try reader.read())
            guard sessions.contains(holding.session), tree.inodes.isUnused(holding.inode),
                tree.delegations.restore(holding)
            else { throw Self.wrong("reservation", holding.inode.rawValue) }
        case .settings:
            guard tree.delegations.isEnabled == nil else { throw Self.wrong("settings") }
            tree.enableDelegations(try reader.readBool())
        default:
            guard try VolumeItemDecoder.read(item, &reader, &tree) else {
                throw Self.wrong("item of volumes", UInt64(item.rawValue))
            }
        }
    }

    /// Returns the tree, if it is complete and consistent.
    package mutating func finish() throws(DecodeError) -> FileTree {
        guard tree.inodes.lastSlot == slots else { throw .truncated }
        let reserved = Set(tree.delegations.reserved.map(\.inode.slot))
        guard tree.inodes.restore(firstFree: firstFree, without: reserved) else {
            throw Self.wrong("free inodes", firstFree)
        }
        guard slots >= 1, tree.inodes[1].kind == .directory, tree.inodes.id(1) == .root,
            directories == tree.directories.count
        else { throw Self.wrong("directories", UInt64(directories)) }
        for slot in 1...slots {
            let record = tree.inodes[slot]
            switch record.kind {
            case nil: break
            case .directory:
                guard UInt64(tree.directory(slot).entries.count) == record.size,
                    slot == 1 || names[slot] == 1
                else { throw Self.wrong("names of a directory", record.size) }
            default:
                guard names[slot] == record.links else {
                    throw Self.wrong("links of an inode", UInt64(record.links))
                }
                let inode = tree.inodes.id(slot)
                if record.links == 0, tree.orphans.holderCount(of: inode) == 0,
                    tree.deleted.row(of: inode) == nil
                {
                    throw Self.wrong("orphan", UInt64(slot))
                }
            }
        }
        guard VolumeItemDecoder.finish(&tree) else {
            throw Self.wrong("references to frozen chunks")
        }
        guard tree.openAccounts() else { throw Self.wrong("parents of directories") }
        for chunk in tree.layers.frozen where chunk.stripe == .none {
            chunks[chunk.set, default: 0] += 1
        }
        for group in tree.stripes.groups {
            for column in group.columns { chunks[column, default: 0] += group.shardsPerColumn }
        }
        tree.countFootprints()
        return tree
    }

    private mutating func readInode(_ reader: inout ByteReader) throws(DecodeError) {
        var record = try InodeRecord(from: &reader)
        guard record.generation < 1 << 24, tree.inodes.lastSlot < slots else {
            throw Self.wrong("generation of an inode", UInt64(record.generation))
        }
        if record.kind == .directory { record.auxiliary = tree.directories.add() }
        if let set = record.firstSet { chunks[set, default: 0] += 1 }
        tree.restoreRecord(record)
        names.append(0)
    }

    private mutating func readDirectory(_ reader: inout ByteReader) throws(DecodeError) {
        let slot = try reader.read(UInt64.self)
        let cookie = try reader.read(UInt64.self)
        guard slot > directory, slot <= UInt64(tree.inodes.lastSlot),
            tree.inodes[Int(slot)].kind == .directory, cookie >= 3
        else { throw Self.wrong("directory", slot) }
        directory = Int(slot)
        directories += 1
        let place = tree.inodes[directory].auxiliary
        tree.directories[place] = Directory(nextCookie: cookie)
    }

    private mutating func readName(_ reader: inout ByteReader) throws(DecodeError) {
        let cookie = try reader.read(UInt64.self)
        let inode = try reader.read(InodeID.self)
        let length = try reader.read(UInt8.self)
        let name = Array(try reader.take(Int(length)))
        guard nameFault(name) == nil, let slot = tree.inodes.find(inode), inode != .root else {
            throw Self.wrong("name", cookie)
        }
        names[slot] += 1
        let isDirectory = tree.inodes[slot].kind == .directory
        let parent = tree.inodes.id(directory).rawValue
        guard !isDirectory || names[slot] == 1 && tree.inodes[slot].place == parent else {
            throw Self.wrong("name of a directory", cookie)
        }
        if !isDirectory { tree.placeLink(slot, in: InodeID(rawValue: parent)) }
        tree.noteName(cookie, of: slot, in: InodeID(rawValue: parent))
        let entry = Dentry(cookie: cookie, inode: inode, name: name)
        let place = tree.inodes[directory].auxiliary
        guard tree.directories[place].restore(entry) else {
            throw Self.wrong("order of names", cookie)
        }
    }

    private mutating func readTarget(_ reader: inout ByteReader) throws(DecodeError) {
        let inode = try reader.read(InodeID.self)
        let target = Array(try reader.readBytes(bound: Limits.symlinkTarget))
        guard let slot = tree.inodes.find(inode), tree.inodes[slot].kind == .symlink,
            tree.targets.append(SymlinkTarget(inode: inode, target: target))
        else { throw Self.wrong("target", inode.rawValue) }
    }

    private mutating func readAttributes(_ reader: inout ByteReader) throws(DecodeError) {
        let inode = try reader.read(InodeID.self)
        let items = try reader.readAttributes()
        guard tree.inodes.find(inode) != nil, tree.xattrs.restore(items, of: inode)
        else { throw Self.wrong("attributes", inode.rawValue) }
    }

    private mutating func readPlace(_ reader: inout ByteReader) throws(DecodeError) {
        let key = ChunkPlace.Key(inode: try reader.read(), index: try reader.read())
        let place = ChunkPlace(key: key, version: try reader.read(), set: try reader.read())
        guard let slot = tree.inodes.find(key.inode), tree.inodes[slot].kind == .file,
            tree.chunks.restore(place)
        else { throw Self.wrong("place", key.inode.rawValue) }
        chunks[place.set, default: 0] += 1
    }

    private mutating func readCuts(_ reader: inout ByteReader) throws(DecodeError) {
        let inode = try reader.read(InodeID.self)
        let cuts = try reader.readList(bound: Limits.cuts, Cut.init(from:))
        let isSorted = zip(cuts, cuts.dropFirst()).allSatisfy { $0.size < $1.size }
        guard let slot = tree.inodes.find(inode), tree.inodes[slot].kind == .file, isSorted,
            !cuts.isEmpty,
            tree.chunks.restore(FileCuts(inode: inode, cuts: cuts), tree.inodes[slot])
        else { throw Self.wrong("cuts", inode.rawValue) }
    }

    private mutating func readHolding(_ reader: inout ByteReader) throws(DecodeError) {
        let holding = Holding(session: try reader.read(), inode: try reader.read())
        guard sessions.contains(holding.session), let slot = tree.inodes.find(holding.inode),
            tree.inodes[slot].kind != .directory,
            tree.orphans.holdings.last.map({ $0 < holding }) ?? true
        else { throw Self.wrong("holding", holding.inode.rawValue) }
        tree.orphans.hold(holding.inode, by: holding.session)
    }

    private mutating func readLock(_ reader: inout ByteReader) throws(DecodeError) {
        let held = HeldLock(session: try reader.read(), lock: try FileLock(from: &reader))
        let kinds: [FileKind?] =
            switch held.lock.flavour {
            case .names: [.directory]
            case .posix: [.file, .directory]
            case .flock, .append, .end, .overwrite: [.file]
            case .placement: [nil]
            }
        var kind = FileKind?.none
        if let slot = tree.inodes.find(held.lock.inode) { kind = tree.inodes[slot].kind }
        guard kinds.contains(kind), held.lock.fault == nil, held.session.rawValue <= lastSession,
            tree.locks.locks.last.map({ $0.key < held.key }) ?? true
        else { throw Self.wrong("lock", held.lock.inode.rawValue) }
        tree.locks.add(held)
        if !sessions.contains(held.session) { tree.locks.retain(forExpired: held.session) }
    }
}
