// Read-only queries. The leader answers them under a lease or after a read index (M10, M11).

package import Base

/// The most chunks in one layout that the wire format allows.
private let layoutBound: UInt32 = 4_096

extension FileTree {
    /// Looks up a name. Throws notFound, stale, notDirectory, or the error for a malformed name.
    package func lookup(_ parent: InodeID, _ name: [UInt8]) throws(FileError) -> Attributes {
        if let fault = nameFault(name) {
            // An NFS server that has only a directory's file handle looks up "..".
            guard name == [0x2E, 0x2E] else { throw fault }
            return try attributes(of: try self.parent(of: parent))
        }
        if parent.isHistorical { return try HistoricalInode(parent, in: self).lookup(name) }
        let slot = try directorySlot(parent)
        if let entry = find(name, in: slot) { return attributes(known(entry)) }
        guard let list = snapshotList(name, in: slot) else { throw .notFound }
        return list
    }

    /// Throws stale.
    package func attributes(of inode: InodeID) throws(FileError) -> Attributes {
        if inode.isHistorical { return try HistoricalInode(inode, in: self).attributes }
        return attributes(try slot(inode))
    }

    /// A directory's parent; the root's is the root. Throws stale or notDirectory.
    package func parent(of inode: InodeID) throws(FileError) -> InodeID {
        if inode.isHistorical { return try HistoricalInode(inode, in: self).parent() }
        return InodeID(rawValue: inodes[try directorySlot(inode)].place)
    }

    /// A symlink's target. Throws stale, or invalid for anything else.
    package func readLink(_ inode: InodeID) throws(FileError) -> [UInt8] {
        let target =
            inode.isHistorical
            ? try HistoricalInode(inode, in: self).version?.target
            : targets[inodes.id(try slot(inode))]?.target
        guard let target, !target.isEmpty else { throw .invalid }
        return target
    }

    /// The entries after a cookie, or from the start for cookie 0. Returns at least one if any
    /// remain, and at most `limit` and `Limits.directoryPage`. Throws stale or notDirectory.
    package func readDirectory(
        _ inode: InodeID, after cookie: UInt64, limit: UInt32, withAttributes: Bool
    ) throws(FileError) -> (entries: [DirectoryEntry], atEnd: Bool) {
        let limit = max(1, min(Int(limit), Limits.directoryPage))
        if inode.isHistorical {
            var found = try HistoricalInode(inode, in: self)
                .entries(after: min(cookie, .max - 1), limit: limit + 1)
            if !withAttributes { for index in found.indices { found[index].attributes = nil } }
            return (Array(found.prefix(limit)), found.count <= limit)
        }
        let directory = directory(try directorySlot(inode))
        guard cookie < .max else { return ([], true) }
        var entries: [DirectoryEntry] = []
        for entry in directory.entries.elements(from: cookie + 1) {
            if entries.count == limit { return (entries, false) }
            let attributes = attributes(known(entry))
            entries.append(
                DirectoryEntry(
                    cookie: entry.cookie, name: entry.name, inode: entry.inode,
                    kind: attributes.kind, attributes: withAttributes ? attributes : nil))
        }
        return (entries, true)
    }

    /// The inodes in a directory; empty if it has more than `Limits.heldNames` entries.
    package func inodes(in directory: InodeID) -> [InodeID] {
        guard let slot = inodes.find(directory), inodes[slot].kind == .directory,
            inodes[slot].size <= Limits.heldNames
        else { return [] }
        return self.directory(slot).entries.map(\.inode)
    }

    /// The inodes in a session's delegated directories; nil if there are more than `limit`.
    package func entries(delegatedTo session: SessionID, atMost limit: Int) -> [InodeID]? {
        var found: [InodeID] = []
        for inode in locks.lockedInodes(of: session) {
            guard let slot = try? directorySlot(inode) else { continue }
            guard found.count + Int(inodes[slot].size) <= limit else { return nil }
            found += directory(slot).entries.map(\.inode)
        }
        return found
    }

    /// The subdirectories of a directory; empty if it has more than `Limits.grantedNames` entries.
    package func subdirectories(of directory: InodeID) -> [InodeID] {
        guard let slot = try? directorySlot(directory), inodes[slot].links > 2,
            inodes[slot].size <= Limits.grantedNames
        else { return [] }
        return inodes(in: directory).filter { (try? directorySlot($0)) != nil }
    }

    /// The checksums of at most `limit` names after a cookie, and the last cookie if more follow.
    package func checksums(of inode: InodeID, after cookie: UInt64, limit: Int) throws(FileError)
        -> (checksums: [UInt32], next: UInt64?)
    {
        var (checksums, last) = ([UInt32](), min(cookie, .max - 1))
        for entry in directory(try directorySlot(inode)).entries.elements(from: last + 1) {
            if checksums.count == limit { return (checksums, last) }
            checksums.append(Checksum(of: entry.name).value)
            last = entry.cookie
        }
        return (checksums, nil)
    }

    /// Throws stale or noAttribute.
    package func extendedAttribute(
        _ inode: InodeID, _ name: [UInt8]
    ) throws(FileError) -> [UInt8] {
        guard let item = try extended(of: inode).first(where: { $0.name == name }) else {
            throw .noAttribute
        }
        return item.value
    }
    private func extended(of inode: InodeID) throws(FileError) -> [ExtendedAttribute] {
        if inode.isHistorical {
            return try HistoricalInode(inode, in: self).extended
        }
        return xattrs[inodes.id(try slot(inode))]
    }

    /// The names, bytewise ascending. Throws stale.
    package func extendedAttributes(_ inode: InodeID) throws(FileError) -> [[UInt8]] {
        try extended(of: inode).map(\.name)
    }

    /// The locations of chunks `first ..< first + count`, at most 4,096. `ClusterMap.resolve` fills
    /// in `sets`. The layout of a non-file is empty. Throws stale.
    package func layout(
        _ inode: InodeID, first: UInt32, count: UInt32
    ) throws(FileError) -> Layout {
        guard inode.isHistorical else {
            return layout(try slot(inode), first: first, count: min(count, layoutBound))
        }
        var layout = Layout(inode: inode, truncation: 0, cuts: [], chunks: [], sets: [])
        layout.isLayered = try attributes(of: inode).kind == .file
        return layout
    }

    /// Revalidates a file that a client knows by its truncation number. The returned size and
    /// layout are consistent with each other.
    package func look(_ file: FileEnd) -> FileEndOutcome {
        do throws(FileError) {
            if file.inode.isHistorical { return .done(try attributes(of: file.inode)) }
            let slot = try slot(file.inode)
            let layout = layout(slot, first: 0, count: 0)
            return layout.truncation == file.truncation
                ? .done(attributes(slot)) : .outdated(attributes(slot), layout)
        } catch {
            return .failed(error)
        }
    }

    /// The inode of a name. A partial tree may no longer know the entries of a returned directory.
    package func child(_ parent: InodeID, _ name: [UInt8]) -> InodeID? {
        guard let slot = inodes.find(parent), inodes[slot].kind == .directory else { return nil }
        return find(name, in: slot)?.inode
    }

    /// The inodes that a change moves, replaces or removes by name, or turns into a volume.
    func named(by change: Change) -> [InodeID] {
        switch change {
        case .unlink(let parent, let name, _, _), .removeDirectory(let parent, let name, _):
            return [child(parent, name)].compactMap(\.self)
        case .rename(let parent, let name, let newParent, let newName, _, _, _, _):
            return [child(parent, name), child(newParent, newName)].compactMap(\.self)
        case .publish, .remove: return change.places.compactMap { child($0.parent, $0.name) }
        case .volume(.create): return touched(by: change)
        default: return []
        }
    }

    /// The inodes that a change reads or changes.
    package func touched(by change: Change) -> [InodeID] {
        switch change {
        case .create(let creation): return [creation.parent]
        case .link(let inode, let parent, _): return [inode, parent]
        case .unlink(let parent, _, _, _), .removeDirectory(let parent, _, _):
            return [parent] + named(by: change)
        case .rename(let parent, _, let newParent, _, _, _, _, _):
            return [parent, newParent] + named(by: change)
        case .setAttributes(let inode, _), .truncate(let inode, _), .allocate(let inode, _, _),
            .setExtendedAttribute(let inode, _, _, _), .removeExtendedAttribute(let inode, _):
            return [inode]
        case .publish(let request):
            let file = request.file.map { [$0.inode] } ?? []
            return change.places.map(\.parent) + file + named(by: change)
        case .remove(let removal): return [removal.place.parent] + named(by: change)
        case .reallocate(let place, _): return [place.chunk.inode]
        case .extend(let files, _): return files.map(\.inode)
        case .lock(let request, _):
            return request.flavour == .names || request.flavour == .placement ? [] : [request.inode]
        case .unlock(let ranges):
            return ranges.filter { $0.flavour != .names && !$0.isFileDelegation }.map(\.inode)
        case .volume(let change): return touched(by: change)
        default: return []
        }
    }

    /// The inodes that a change makes it impossible to serve from a lease.
    package func leasable(touchedBy change: Change) -> [InodeID] {
        // A new volume changes nothing in the parent of its directory.
        if case .volume(.create(let directory)) = change { return [directory] }
        // An unlock changes no attributes.
        if case .unlock = change { return [] }
        guard case .lock(let request, _) = change else { return touched(by: change) }
        let endsLeases =
            request.flavour == .names || request.flavour == .overwrite || request.isFileDelegation
        return endsLeases ? [request.inode] : []
    }

    /// `files` counts all inodes but directories. `fileBytes` saturates at 2^64 - 1.
    package var counts: (files: UInt64, directories: UInt64, fileBytes: UInt64) {
        let directories = UInt64(directories.count)
        return (inodes.count - directories, directories, UInt64(clamping: fileBytes))
    }
}
