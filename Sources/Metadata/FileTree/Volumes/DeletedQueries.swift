// The queries with which a command lists deleted files and plans their restore.

package import Base

extension TreeAccess {
    /// The encoded size of an entry without its path and its client is below this.
    private static let entrySize = 256

    /// One page of the rows at or below `path`. Paths are relative to the base, and begin with "/".
    /// Only a page with a single entry can exceed `bytes`.
    package func entries(at path: [UInt8], from first: DeletedKey, bytes: Int = .max)
        -> (entries: [DeletedEntry], next: DeletedKey?)
    {
        let (slash, limit) = ([UInt8(ascii: "/")], Limits.symlinkTarget)
        let top = tree.paths(of: [base], limit: limit)[0]
        let wanted = top + path.split(separator: slash[0]).flatMap { slash + $0 }
        guard let start = firstRow(from: first, near: path) else { return ([], nil) }
        let scanned = Array(tree.deleted.rows.elements(from: start).prefix(Limits.purgedNames + 1))
        guard let volume = scanned.first?.key.volume else { return ([], nil) }
        let root = tree.paths(of: [tree.volumes[volume]?.root ?? .root], limit: limit)[0]
        guard root.isWithin(wanted) || wanted.isWithin(root) else {
            return ([], DeletedKey(volume: volume, number: .max))
        }
        let rows = scanned.prefix(Limits.purgedNames).prefix { $0.key.volume == volume }
        let ancestries = rows.map { tree.deleted.ancestry(of: $0, tree) }
        let starts = tree.paths(of: ancestries.map { $0.live }, limit: limit)
        var (entries, room) = ([DeletedEntry](), min(bytes, Limits.frameHead / 2))
        for (index, row) in rows.enumerated() {
            let names = (ancestries[index].rows.reversed() + [row]).flatMap {
                slash + $0.place.name
            }
            let full = starts[index] + names
            guard full.isWithin(wanted), var entry = entry(for: row) else { continue }
            // Below a directory that it may only search, a user knows only the names that it gives.
            if scope.user != 0, !entry.isOwn {
                let depth = full.dropFirst(wanted.count).count { $0 == slash[0] }
                let between = tree.deleted.directories(around: row, tree).prefix(depth)
                guard between.allSatisfy({ userHas(.read, on: $0.inode) }) else { continue }
            }
            room -= full.count + entry.origin.client.utf8.count + Self.entrySize
            guard room >= 0 || entries.isEmpty else { return (entries, row.key) }
            entry.file.path = Array(full.dropFirst(top.count))
            entries.append(entry)
        }
        return (entries, scanned.dropFirst(rows.count).first?.key)
    }

    /// The last live directory on a path, and whether the path ends there.
    private func lastDirectory(of path: [UInt8]) -> (InodeID, isWhole: Bool) {
        var last = base
        for name in path.split(separator: UInt8(ascii: "/")) {
            guard let next = tree.child(last, Array(name)), tree.home(of: next) == next else {
                return (last, false)
            }
            last = next
        }
        return (last, true)
    }

    /// Skips the volumes that are neither around nor below the path, so they cost no requests.
    private func firstRow(from first: DeletedKey, near path: [UInt8]) -> DeletedKey? {
        let (top, isWhole) = lastDirectory(of: path)
        let around = Set(tree.ancestors(of: top))
        var rows = tree.deleted.rows.elements(from: first)
        while let key = rows.next()?.key {
            guard let volume = tree.volumes[key.volume], volume.state == .active,
                !around.contains(volume.root),
                !(isWhole && tree.ancestors(of: volume.root).contains(top))
            else { return key }
            rows = tree.deleted.rows.elements(from: DeletedKey(volume: key.volume, number: .max))
        }
        return nil
    }

    /// One delegated directory of each other client whose journal may have removed names at or
    /// below `path`. A journal changes a volume only under a write lease (V1).
    package func delegations(at path: [UInt8]) -> [InodeID] {
        let (top, isWhole) = lastDirectory(of: path)
        let volume = tree.volume(of: top)
        let writers = tree.leases.all.filter {
            !$0.isExpired && (volume == .none || tree.volumes.covers(volume, $0.volume))
        }
        return Set(writers.map { $0.session }).subtracting([session]).sorted().compactMap {
            writer in
            let candidates = isWhole ? tree.locks.lockedInodes(of: writer) : [top]
            return candidates.first {
                tree.locks.isDelegated($0, to: writer) && tree.ancestors(of: $0).contains(top)
                    && (try? enter($0)) != nil
            }
        }
    }

    /// The room under the quotas includes that of the orphans that have changed since a time,
    /// because a change waits for their release.
    package func probe(_ directory: InodeID, names: [[UInt8]], orphansSince time: Timestamp)
        throws(FileError) -> DirectoryProbe
    {
        guard names.count <= DirectoryProbe.names else { throw .invalid }
        let found = try enter(directory)
        var probe = DirectoryProbe(
            volume: found.volume,
            children: names.map {
                tree.child(directory, $0).flatMap { try? tree.attributes(of: $0) }
            })
        probe.obstacle = obstacle(toNamesIn: found)
        probe.rooms = tree.rooms(in: found.volume, withoutOrphansSince: time)
        return probe
    }
}
