// Saves what snapshots see before it changes (V3, V7), and frees it when they are removed.

package import Base

extension FileTree {
    func newestSnapshot(of slot: Int) -> BarrierNumber {
        snapshots.newest(covering: inodes[slot].volume, volumes)
    }

    func version(_ slot: Int) -> InodeVersion {
        let inode = inodes.id(slot)
        var version = InodeVersion(inode, inodes[slot])
        version.extended = xattrs[inode]
        if version.record.kind == .directory {
            version.nextCookie = directories[version.record.auxiliary].nextCookie
        } else {
            version.homes = homes.directories(of: inode).map { $0.directory }
            version.target = targets[inode]?.target ?? []
        }
        return version
    }

    /// Must precede every change of an inode but that of its access time.
    mutating func preserve(_ slot: Int) {
        guard hasVolumes else { return }
        let (owner, from) = (newestSnapshot(of: slot), history[slot].inode)
        guard owner > from else { return }
        let through = volumes.counters.barrier
        history[slot].inode = through
        guard inodes[slot].links > 0 else { return }
        let key = RowKey(InodeID(rawValue: UInt64(slot)), RowKey.inode, through)
        let head = RowHead(key: key, from: from, owner: owner, volume: inodes[slot].volume)
        history.insert(InodeRow(head, version(slot)))
    }

    /// Must precede the removal or replacement of an entry of a directory that is preserved.
    mutating func preserve(_ entry: Dentry, in slot: Int) {
        guard hasVolumes else { return }
        let (owner, directory) = (newestSnapshot(of: slot), inodes.id(slot))
        // A replaced entry keeps its cookie, so it may have its row already.
        guard owner != .none, sees(owner, entry.cookie, of: directory),
            history.name(entry.cookie, of: directory, in: owner) == nil
        else { return }
        let key = RowKey(directory, entry.cookie, volumes.counters.barrier)
        let head = RowHead(key: key, from: .none, owner: owner, volume: inodes[slot].volume)
        history.insert(NameRow(head, entry.inode, entry.name))
    }
    /// Whether a directory that has changed since a snapshot had issued the cookie before it.
    private func sees(_ snapshot: BarrierNumber, _ cookie: UInt64, of directory: InodeID) -> Bool {
        guard let row = history.inode(slot: directory.slot, in: snapshot) else { return false }
        return row.head.from < snapshot && row.version.inode == directory
            && cookie < row.version.nextCookie
    }

    /// Whether the file's writable chunks predate a barrier. They are frozen even if its snapshot
    /// is gone, because readers and metadata dumps may still know them as part of that snapshot.
    package func isThawDue(_ file: InodeID) -> Bool {
        guard hasVolumes, let slot = inodes.find(file) else { return false }
        return history[slot].content < volumes.barrier(of: inodes[slot].volume)
    }

    /// Must precede every change of a file's content. The file has no pending truncation if this
    /// freezes its chunks: a barrier waits for those, and later ones thaw the file first.
    mutating func thaw(_ slot: Int) {
        guard hasVolumes, inodes[slot].kind == .file else { return }
        let (file, through) = (inodes.id(slot), volumes.counters.barrier)
        let (owner, from) = (newestSnapshot(of: slot), history[slot].content)
        if isThawDue(file) { freeze(slot) }
        history[slot].content = through
        noteWarm(slot)
        guard owner > from else { return }
        preserve(slot)
        let key = RowKey(file, RowKey.content, through)
        history.insert(
            content: RowHead(key: key, from: from, owner: owner, volume: inodes[slot].volume))
        for live in Array(layers.references(of: file)) {
            layers.add(FileReference(file, live.key.index, through: through, to: live.target))
        }
    }

    /// Freezes the writable chunks. The higher truncation number gives their successors new
    /// identifiers, and makes readers fetch the layout again.
    mutating func freeze(_ slot: Int, only wanted: [LayoutChunk]? = nil) {
        let file = inodes.id(slot)
        var record = inodes[slot]
        let own = wanted ?? chunks.layout(of: file, record, first: 0, count: .max).chunks
        chunks.remove(own, of: file, &record)
        for place in own {
            var chunk = record.freezing(place)
            if hasCodes { chunk.stamp = history[slot].content }
            if chunk.length > 0 { layers.freeze(chunk) } else { chunks.release(place) }
        }
        if !own.isEmpty { record.truncation &+= 1 }
        self[slot] = record
    }

    /// Reclaims at most `limit` rows of hidden snapshots, in equal shares by volume (V31).
    mutating func passRows(limit: Int) {
        guard !snapshots.removed.isEmpty else { return }
        // The log time stands in for a cursor, which checkpoints would have to store.
        var random = SeededRandom(seed: UInt64(truncatingIfNeeded: context.time.nanoseconds))
        let served = snapshots.oldestHidden(turn: random.next(), limit: ExpiryScope.limit)
        for hidden in served { passRows(of: hidden, limit: max(1, limit / served.count)) }
    }

    /// Passes at most `limit` rows of a hidden snapshot to its predecessor, or frees them.
    mutating func passRows(of hidden: BarrierNumber, limit: Int) {
        let keys = history.lastRows(of: hidden, limit: limit)
        for key in keys {
            guard let row = history.head(key) else { preconditionFailure("a listed row exists") }
            let previous = snapshots.newest(covering: row.volume, before: hidden, volumes)
            if previous > row.from, key.position <= RowKey.content || sees(previous, name: key) {
                history.pass(row, to: previous)
                continue
            }
            history.remove(row)
            if key.position == RowKey.content {
                layers.truncate(key.subject, through: key.through, to: 0, &chunks)
            }
        }
        if keys.count < limit { snapshots.forget(hidden) }
    }
    private func sees(_ snapshot: BarrierNumber, name key: RowKey) -> Bool {
        sees(snapshot, key.position, of: key.subject)
            && history.name(key.position, of: key.subject, in: snapshot)?.key == key
    }
}
