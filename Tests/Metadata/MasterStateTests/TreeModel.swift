// A reference for the namespace: a tree of dictionaries, written for clarity only. It knows the
// rules of POSIX, not how they are implemented.

import Base
import MasterState

struct TreeModel {
    /// The errors of the last extend.
    private(set) var extendErrors: [FileError?] = []
    struct Node {
        var kind: FileKind
        var mode: UInt16
        var user: UInt32
        var group: UInt32
        var device: UInt32 = 0
        var size: UInt64 = 0
        var accessed: Timestamp
        var modified: Timestamp
        var changed: Timestamp
        var born = Timestamp.zero
        var flags: InodeFlags = []
        var truncation: UInt32 = 0
        var target: [UInt8] = []
        var children: [[UInt8]: InodeID] = [:]
        var extended: [[UInt8]: [UInt8]] = [:]
        /// Set and version of each chunk that has a place.
        var chunks: [UInt32: (set: SetID, version: UInt32)] = [:]
        var holders: Set<SessionID> = []
    }
    var nodes: [InodeID: Node] = [
        .root: Node(
            kind: .directory, mode: 0o755, user: 0, group: 0, accessed: .zero, modified: .zero,
            changed: .zero)
    ]
    var now = Timestamp.zero
    /// Chunks that no file has any more.
    var dropped: [ChunkID] = []

    func links(_ inode: InodeID) -> UInt32 {
        let names = nodes.values.reduce(0) { sum, node in
            sum + node.children.values.count { $0 == inode }
        }
        guard let node = nodes[inode], node.kind == .directory else { return UInt32(names) }
        let below = node.children.values.count { nodes[$0]?.kind == .directory }
        return UInt32(2 + below)
    }

    func attributes(_ inode: InodeID) -> Attributes? {
        guard let node = nodes[inode] else { return nil }
        let size = node.kind == .directory ? UInt64(node.children.count) : node.size
        return Attributes(
            inode: inode, kind: node.kind, mode: node.mode, links: links(inode),
            user: node.user, group: node.group, device: node.device, size: size,
            accessed: node.accessed, modified: node.modified, changed: node.changed,
            born: node.born, flags: node.flags)
    }

    private func parent(_ inode: InodeID) -> InodeID? {
        nodes.first { $0.value.children.values.contains(inode) }?.key
    }
    private func isWithin(_ inode: InodeID, _ ancestor: InodeID) -> Bool {
        inode == ancestor || parent(inode).map { isWithin($0, ancestor) } ?? false
    }

    private func directory(_ inode: InodeID) throws(FileError) -> Node {
        guard let node = nodes[inode] else { throw .stale }
        guard node.kind == .directory else { throw .notDirectory }
        return node
    }

    /// The change and its error; a create takes the id that the namespace chose.
    mutating func apply(
        _ change: Change, created: InodeID?, session: SessionID
    ) -> FileError? {
        do throws(FileError) {
            switch change {
            case .create(let creation): try create(creation, created, session)
            case .link(let inode, let parent, let name): try link(inode, parent, name)
            case .unlink(let parent, let name, let holders, _):
                guard let inode = try directory(parent).children[name] else { throw .notFound }
                if nodes[inode]?.kind == .directory { throw .isDirectory }
                setName(parent, name, nil)
                unlinked(inode, holders)
            case .removeDirectory(let parent, let name, _):
                guard let inode = try directory(parent).children[name] else { throw .notFound }
                guard let node = nodes[inode], node.kind == .directory else {
                    throw .notDirectory
                }
                guard node.children.isEmpty else { throw .notEmpty }
                setName(parent, name, nil)
                nodes[inode] = nil
            case .rename(
                let parent, let name, let newParent, let newName, let flags, let holders, _, _):
                try rename((parent, name), (newParent, newName), flags, holders)
            case .publish(let request): try publish(request, created, session)
            case .remove(let removal):
                let (parent, name) = (removal.place.parent, removal.place.name)
                guard let inode = try directory(parent).children[name] else { throw .notFound }
                try check(removal.condition, inode)
                guard nodes[inode]?.children.isEmpty == true else { throw .notEmpty }
                setName(parent, name, nil)
                if nodes[inode]?.kind == .directory { nodes[inode] = nil }
                unlinked(inode, removal.holders)
            default: try applyToInode(change, session)
            }
        } catch { return error }
        return nil
    }

    /// Throws stale for the outcome `unmet`.
    private func check(_ condition: NameCondition, _ inode: InodeID?) throws(FileError) {
        switch condition {
        case .any: break
        case .absent: if inode != nil { throw .exists }
        case .unchanged(let wanted, let changed):
            if inode != wanted || nodes[wanted]?.changed != changed.inModel { throw .stale }
        }
    }

    /// Covers a file with at most one new directory, which is `created`.
    private mutating func publish(_ request: Publishing, _ created: InodeID?, _ session: SessionID)
        throws(FileError)
    {
        let new = request.publication
        guard let inode = request.file?.inode, new.staged != new.place else { throw .invalid }
        let replaced = try directory(new.parent).children[new.place.name]
        var staged: InodeID?
        if let place = new.staged {
            staged = try directory(place.parent).children[place.name]
            guard let staged else { throw .notFound }
            if nodes[staged]?.kind == .directory { throw .isDirectory }
        }
        var node = try file(inode)
        if links(inode) == 0, !node.flags.contains(.linkable) { throw .notFound }
        if links(inode) > 0, links(inode) > 1 || staged != inode { throw .invalid }
        if replaced != nil, !new.directories.isEmpty { throw .exists }
        if let replaced, nodes[replaced]?.kind == .directory { throw .isDirectory }
        try check(new.condition, replaced)
        guard new.size <= node.size else { throw .invalid }

        node.truncation += new.size < node.size ? 2 : 1
        let isCut = new.size < node.size
        (node.size, node.modified, node.changed, node.holders) = (new.size, new.modified, now, [])
        node.flags = node.flags.subtracting([.linkable, .rewritten]).union(.published)
        node.extended[new.attribute] = new.value
        nodes[inode] = node
        if isCut { drop(inode, from: UInt32((Int(new.size) + Limits.chunk - 1) / Limits.chunk)) }
        var parent = new.parent
        if let directory = new.directories.first {
            try create(
                Creation(
                    parent: parent, name: directory.name, kind: .directory, mode: directory.mode,
                    user: new.user, group: new.group), created, session)
            parent = created ?? parent
            nodes[parent]?.extended[new.attribute] = directory.value
        }
        setName(parent, new.name, inode)
        if let replaced { unlinked(replaced, request.holders) }
        guard let place = new.staged, let staged else { return }
        setName(place.parent, place.name, nil)
        unlinked(staged, request.stagedHolders)
    }

    private mutating func setName(_ parent: InodeID, _ name: [UInt8], _ inode: InodeID?) {
        nodes[parent]?.children[name] = inode
        nodes[parent]?.modified = now
        nodes[parent]?.changed = now
    }

    private mutating func unlinked(_ inode: InodeID, _ holders: [SessionID]) {
        nodes[inode]?.changed = now
        guard links(inode) == 0 else { return }
        nodes[inode]?.holders = Set(holders)
        if holders.isEmpty { remove(inode) }
    }

    private mutating func remove(_ inode: InodeID) {
        drop(inode, from: 0)
        nodes[inode] = nil
    }

    private mutating func drop(_ inode: InodeID, from first: UInt32) {
        for (index, place) in nodes[inode]?.chunks ?? [:] where index >= first {
            dropped.append(ChunkID(inode: inode, index: index, version: place.version))
            nodes[inode]?.chunks[index] = nil
        }
    }

    private mutating func create(
        _ creation: Creation, _ created: InodeID?, _ session: SessionID
    ) throws(FileError) {
        let parent = try directory(creation.parent)
        guard parent.children[creation.name] == nil else { throw .exists }
        guard let created else { throw .badHandle }
        var node = Node(
            kind: creation.kind, mode: creation.mode, user: creation.user,
            group: creation.group, accessed: now, modified: now, changed: now,
            born: now)
        if parent.mode & 0o2000 != 0 {
            node.group = parent.group
            if creation.kind == .directory { node.mode |= 0o2000 }
        }
        if creation.kind == .symlink {
            node.mode = 0o777
            node.target = creation.target
            node.size = UInt64(creation.target.count)
        }
        if [.characterDevice, .blockDevice].contains(creation.kind) {
            node.device = creation.device
        }
        if creation.kind == .file, let set = creation.set { node.chunks[0] = (set, 0) }
        if creation.name.isEmpty { (node.flags, node.holders) = (.linkable, [session]) }
        nodes[created] = node
        if !creation.name.isEmpty { setName(creation.parent, creation.name, created) }
    }

    private mutating func link(
        _ inode: InodeID, _ parent: InodeID, _ name: [UInt8]
    ) throws(FileError) {
        guard let node = nodes[inode] else { throw .stale }
        guard try directory(parent).children[name] == nil else { throw .exists }
        guard node.kind != .directory else { throw .notPermitted }
        guard links(inode) > 0 || node.flags.contains(.linkable) else { throw .notFound }
        nodes[inode]?.flags.remove(.linkable)
        nodes[inode]?.holders = []
        setName(parent, name, inode)
        nodes[inode]?.changed = now
    }

    private mutating func rename(
        _ from: (InodeID, [UInt8]), _ to: (InodeID, [UInt8]), _ flags: RenameFlags,
        _ holders: [SessionID]
    ) throws(FileError) {
        let source = try directory(from.0)
        let target = try directory(to.0)
        guard let inode = source.children[from.1], let node = nodes[inode] else {
            throw .notFound
        }
        let other = target.children[to.1]
        if flags == .noReplace, other != nil { throw .exists }
        if flags == .exchange, other == nil { throw .notFound }
        if isWithin(to.0, inode) { throw .invalid }
        if let other, isWithin(from.0, other) {
            throw flags == .exchange ? .invalid : .notEmpty
        }
        if other == inode { return }
        if let other, let replaced = nodes[other], flags != .exchange {
            if node.kind == .directory, replaced.kind != .directory { throw .notDirectory }
            if node.kind != .directory, replaced.kind == .directory { throw .isDirectory }
            guard replaced.children.isEmpty else { throw .notEmpty }
        }
        setName(from.0, from.1, flags == .exchange ? other : nil)
        setName(to.0, to.1, inode)
        nodes[inode]?.changed = now
        guard let other else { return }
        if flags == .exchange {
            nodes[other]?.changed = now
        } else if nodes[other]?.kind == .directory {
            nodes[other] = nil
        } else {
            unlinked(other, holders)
        }
    }

    private mutating func applyToInode(
        _ change: Change, _ session: SessionID
    ) throws(FileError) {
        switch change {
        case .setAttributes(let inode, let changes): try setAttributes(inode, changes)
        case .truncate(let inode, let size):
            let old = try file(inode)
            if size < old.size {
                nodes[inode]?.truncation += 1
                let chunk = UInt64(Limits.chunk)
                drop(inode, from: UInt32(size / chunk) + (size % chunk == 0 ? 0 : 1))
            }
            if size > old.size { nodes[inode]?.flags.insert(.sparse) }
            if size == 0 { nodes[inode]?.flags.remove(.sparse) }
            rewrite(inode)
            nodes[inode]?.size = size
            nodes[inode]?.modified = now
            nodes[inode]?.changed = now
        case .extend(let files, _): extendErrors = files.map { extend($0) }
        case .allocate(let inode, let first, let sets):
            let node = try file(inode)
            for (offset, set) in sets.enumerated()
            where node.chunks[first + UInt32(offset)] == nil {
                nodes[inode]?.chunks[first + UInt32(offset)] = (set, node.truncation)
            }
        case .setExtendedAttribute(let inode, let name, let value, _):
            guard nodes[inode] != nil else { throw .stale }
            nodes[inode]?.extended[name] = value
            nodes[inode]?.changed = now
        case .removeExtendedAttribute(let inode, let name):
            guard nodes[inode] != nil else { throw .stale }
            guard nodes[inode]?.extended.removeValue(forKey: name) != nil else {
                throw .noAttribute
            }
            nodes[inode]?.changed = now
        case .releaseOrphans(let inodes):
            for inode in inodes where nodes[inode]?.holders.remove(session) != nil {
                if nodes[inode]?.holders.isEmpty == true { remove(inode) }
            }
        default: break
        }
    }

    private mutating func extend(_ end: FileEnd) -> FileError? {
        do throws(FileError) {
            let node = try file(end.inode)
            guard node.truncation == end.truncation else { return nil }
            rewrite(end.inode)
            nodes[end.inode]?.size = max(node.size, end.end)
            nodes[end.inode]?.modified = now
            nodes[end.inode]?.changed = now
            return nil
        } catch { return error }
    }

    private mutating func rewrite(_ inode: InodeID) {
        if nodes[inode]?.flags.remove(.published) != nil { nodes[inode]?.flags.insert(.rewritten) }
    }

    private func file(_ inode: InodeID) throws(FileError) -> Node {
        guard let node = nodes[inode] else { throw .stale }
        guard node.kind != .directory else { throw .isDirectory }
        guard node.kind == .file else { throw .invalid }
        return node
    }

    private mutating func setAttributes(
        _ inode: InodeID, _ changes: AttributeChanges
    ) throws(FileError) {
        guard var node = nodes[inode] else { throw .stale }
        if changes.mode != nil, node.kind == .symlink { throw .notSupported }
        if changes.user != nil, node.kind == .file {
            node.mode &= node.mode & 0o010 != 0 ? ~0o6000 : ~0o4000
        }
        node.user = changes.user ?? node.user
        node.mode = changes.mode ?? node.mode
        node.changed = now
        nodes[inode] = node
    }
}

extension Timestamp {
    /// The workload makes a change every microsecond. The model ignores the nanoseconds that keep
    /// the ctimes within one change apart (K38).
    var inModel: Timestamp { Timestamp(nanoseconds: nanoseconds / 1_000 * 1_000) }
}
