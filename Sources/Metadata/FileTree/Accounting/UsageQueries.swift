// What a caller learns of the totals of directories, and of its own quotas (Q7).

package import Base

extension TreeAccess {
    /// The most entries that one page examines.
    private static let scanned = 8_192
    /// No entry of a page is longer than this and its name.
    private static let entrySize = 72

    /// The totals of a directory that the caller may read, and with a cookie the entries after it.
    package func totals(of directory: InodeID, after cookie: UInt64?, bytes: Int) throws(FileError)
        -> TotalsPage
    {
        if directory.isHistorical { return try walk(directory, after: cookie ?? 0, bytes: bytes) }
        guard mayList(try enter(directory)) else { throw .accessDenied }
        let (slot, view) = (try tree.slot(directory), TotalsView(tree))
        var page = TotalsPage(totals: totals(slot, view))
        var subdirectories = tree.inodes[slot].links - 2
        guard let cookie, cookie < .max else { return page }
        let around = page.totals.links == 0 ? [] : Set(tree.ancestors(of: directory))
        var (room, left) = (bytes - Self.entrySize, Self.scanned)
        for entry in tree.directory(slot).entries.elements(from: cookie + 1) {
            guard subdirectories > 0 || page.totals.links > 0 else { break }
            guard room >= Self.entrySize + Limits.nameLength, left > 0 else {
                page.next = entry.cookie - 1
                break
            }
            left -= 1
            let inner = tree.known(entry)
            if tree.inodes[inner].kind == .directory {
                let found = mayList(tree.attributes(inner)) ? totals(inner, view) : nil
                page.subdirectories.append(
                    .init(name: entry.name, inode: entry.inode, totals: found))
                subdirectories -= 1
                room -= Self.entrySize + entry.name.count
            } else if tree.inodes[inner].links > 1, let counter = tree.homes.first(of: entry.inode),
                counter != directory, page.totals.links > 0
            {
                let common = tree.ancestors(of: counter).first(where: around.contains)
                page.links.append(
                    .init(
                        inode: entry.inode, totals: tree.inodes[inner].fileTotals, countedIn: common
                    )
                )
                room -= Self.entrySize
            }
        }
        return page
    }

    /// No hard link leads out of a volume, so its root counts every file that it has a link of.
    private func totals(_ slot: Int, _ view: TotalsView) -> DirectoryTotals {
        var totals = view[slot]
        let (inode, volume) = (tree.inodes.id(slot), tree.volumes[tree.inodes[slot].volume])
        if inode == .root || volume?.root == inode && volume?.state == .active { totals.links = 0 }
        return totals
    }

    /// A page of a directory in a snapshot, or of a list of snapshots.
    private func walk(_ directory: InodeID, after cookie: UInt64, bytes: Int) throws(FileError)
        -> TotalsPage
    {
        if directory.isSnapshotList {
            guard mayList(try enter(directory.listedDirectory)) else { throw .accessDenied }
        } else {
            let object = SnapshotObject(directory, name: [])
            let all = tree.permissions(for: [object], in: scope, key: key, session: session)
            guard let found = all[0] else { throw .stale }
            guard found.rights.contains([.read, .search]) else { throw .accessDenied }
        }
        let limit = UInt32(clamping: bytes / (Self.entrySize + Limits.nameLength) - 1)
        let (entries, atEnd) = try tree.readDirectory(
            directory, after: cookie, limit: limit, withAttributes: true)
        var page = TotalsPage(totals: DirectoryTotals(), next: atEnd ? nil : entries.last?.cookie)
        if cookie == 0 { page.totals = DirectoryTotals(try tree.attributes(of: directory)) }
        for entry in entries { page.add(entry) }
        return page
    }

    /// The caller's user, and those of its groups that have a limit, in each volume around a
    /// directory. Innermost first. Of a volume that reaches beyond the base, the caller learns only
    /// the usage that counts against a limit.
    package func quotas(around directory: InodeID) throws(FileError)
        -> [(volume: Volume, path: [UInt8]?, used: VolumeUsage, owners: [OwnerUsage])]
    {
        let live = directory.isSnapshotList ? directory.listedDirectory : directory
        func stored(_ id: UInt32) -> UInt32 {
            id == 0 && key?.squashesRoot == true ? ClientKey.nobody : id
        }
        let user = FileOwner.user(stored(scope.user))
        let owners = [user] + Set(scope.groups.map(stored)).sorted().map(FileOwner.group)
        return tree.volumes.chain(try enter(live).volume).compactMap { entry in
            let path = path(of: entry.volume.root)
            let shown = owners.map { tree.volumes.usage(of: $0, in: entry.key) }
                .filter { $0.limit != .unlimited || $0.owner == user && path != nil }
            let showsAll = path != nil || entry.volume.settings.quota != .unlimited
            guard showsAll || !shown.isEmpty else { return nil }
            return (entry.volume, path, showsAll ? tree.volumes.used(in: entry.key) : .zero, shown)
        }
    }
}
