// The queries that a client answers from its delegated directories, and its open files in them.
//
// Invariant: an answer reflects all local changes, confirmed or not, even if part of it came from
// the masters.

package import Base
package import FileTree

/// A cache that knows all entries of some directories: delegated ones, or read-only copies.
package protocol KnownNames {
    /// Whether the cache is authoritative for an inode.
    func serves(_ inode: InodeID) -> Bool
    /// Whether a directory may have this entry, or any if `name` is nil, outside the cache.
    func lacks(_ name: [UInt8]?, in directory: InodeID) -> Bool
    /// Answers a query about an inode, or returns nil if the masters must.
    mutating func ask<Value>(
        about inode: InodeID, now: Instant, _ body: (FileTree) throws(FileError) -> Value
    ) -> Result<Value, FileError>?
}

extension KnownNames {
    /// Looks up a name. Returns nil for a subdirectory whose attributes only the masters know.
    package mutating func lookup(
        _ parent: InodeID, _ name: [UInt8], now: Instant
    ) -> Result<Attributes, FileError>? {
        guard name != [0x2E, 0x2E], !lacks(name, in: parent) else { return nil }
        let found = ask(about: parent, now: now) { (tree) throws(FileError) in
            try tree.lookup(parent, name)
        }
        guard case .success(let attributes)? = found else { return found }
        return serves(attributes.inode) ? found : nil
    }

    /// Lists a directory, without the attributes that only the masters know.
    package mutating func readDirectory(
        _ inode: InodeID, after cookie: UInt64, limit: UInt32, withAttributes: Bool, now: Instant
    ) -> Result<(entries: [DirectoryEntry], atEnd: Bool), FileError>? {
        if lacks(nil, in: inode) { return nil }
        let page = ask(about: inode, now: now) { (tree) throws(FileError) in
            try tree.readDirectory(
                inode, after: cookie, limit: limit, withAttributes: withAttributes)
        }
        guard withAttributes, case .success(var found)? = page else { return page }
        for index in found.entries.indices where !serves(found.entries[index].inode) {
            found.entries[index].attributes = nil
        }
        return .success(found)
    }

    /// The attributes of a file and the location of its first chunk, which `open` needs.
    package mutating func place(
        of inode: InodeID, now: Instant
    ) -> Result<(Attributes, Layout), FileError>? {
        ask(about: inode, now: now) { (tree) throws(FileError) in
            (try tree.attributes(of: inode), try tree.layout(inode, first: 0, count: 1))
        }
    }
}

extension DelegatedTree: KnownNames {
    mutating func use(_ inode: InodeID, _ now: Instant) -> Bool {
        guard serves(inode) else { return false }
        let home = delegationUnit(over: inode)
        guard !closed.contains(home), !abandonWriteThrough(of: home) else { return false }
        updateDelegation(home) { $0.expiry = now + Self.idle }
        return true
    }

    package func lacks(_ name: [UInt8]?, in directory: InodeID) -> Bool {
        guard !partial.filters.isEmpty, let filter = partial.filters[directory] else {
            return false
        }
        return name.map { tree.child(directory, $0) == nil && filter.mayContain($0) } ?? true
    }

    /// The attributes of an inode, without the cost of the generic `ask`.
    package mutating func attributes(
        of inode: InodeID, now: Instant
    ) -> Result<Attributes, FileError>? {
        guard use(inode, now) else { return nil }
        do throws(FileError) {
            return .success(try tree.attributes(of: inode))
        } catch {
            return .failure(error)
        }
    }

    package mutating func ask<Value>(
        about inode: InodeID, now: Instant, _ body: (FileTree) throws(FileError) -> Value
    ) -> Result<Value, FileError>? {
        guard use(inode, now) else { return nil }
        do throws(FileError) { return .success(try body(tree)) } catch { return .failure(error) }
    }

    /// Merges unconfirmed local changes into attributes from the masters. Returns nil if the caller
    /// must query again once the masters have those changes.
    package func amended(_ said: Attributes) -> Attributes? {
        if serves(said.inode),
            writingThrough.isEmpty || !writingThrough.contains(delegationUnit(over: said.inode)),
            let own = try? tree.attributes(of: said.inode)
        {
            return own
        }
        return lastChange(of: said.inode) == 0 ? said : nil
    }

    /// Whether another local owner holds a conflicting lock.
    package func isHeld(_ wish: FileLock) -> Bool { tree.obstacle(to: wish, of: session) != nil }

    /// Whether waiting for the lock would deadlock with the local waiters.
    package func closesCycle(_ wish: FileLock, waiting: [FileLock]) -> Bool {
        tree.locks.closesCycle(wish, of: session, waiting: waiting.map { (session, $0) })
    }

    package func child(_ parent: InodeID, _ name: [UInt8]) -> InodeID? { tree.child(parent, name) }

    // MARK: Open files

    /// Opens a delegated file. Returns its attributes and the location of its first chunk.
    package mutating func openFile(
        _ inode: InodeID, now: Instant
    ) -> Result<(Attributes, Layout), FileError>? {
        let found = place(of: inode, now: now)
        if case .success? = found { opens[inode, default: Opens()].local += 1 }
        return found
    }
    /// Keeps the files that were open before their delegation, and adds their locks (K66).
    package mutating func adopt(_ files: [InodeID], locks: [FileLock]) {
        for file in files where serves(file) { opens[file, default: Opens()].isAdopted = true }
        tree.take(locks, for: session)
    }
    /// Closes one local open of a file. Returns true if that freed an unlinked file. `isRetained`:
    /// the kernel still refers to the file.
    package mutating func closeFile(_ inode: InodeID, isRetained: Bool = false) -> Bool {
        // The handle may stem from an earlier delegation, whose return has ended its count.
        endUse(of: inode, isRetained: isRetained) { $0.local = max(0, $0.local - 1) }
    }
    package mutating func endAdoption(of file: InodeID, isRetained: Bool) {
        _ = endUse(of: file, isRetained: isRetained) { $0.isAdopted = false }
    }
    private mutating func endUse(
        of inode: InodeID, isRetained: Bool, _ change: (inout Opens) -> Void
    ) -> Bool {
        guard var left = opens[inode] else { return false }
        change(&left)
        opens[inode] = left == Opens() ? nil : left
        partial.used?.insert(inode)
        guard !isRetained, isUnusedOrphan(inode) else { return false }
        write(.releaseOrphans([inode]), at: lastTime)
        return true
    }

    /// Whether the file was removed here and is not open.
    package func isUnusedOrphan(_ inode: InodeID) -> Bool {
        opens[inode] == nil && (try? tree.attributes(of: inode))?.links == 0
    }

    /// Releases removed files. Returns those that only the masters can release. That request does
    /// not wait for the journal, so it must not name a file that the journal changes (K16).
    package mutating func releaseOrphans(_ inodes: [InodeID]) -> [InodeID] {
        let unknown = inodes.filter { !mayHaveJournaled($0) }
        let unused = inodes.filter(isUnusedOrphan)
        if !unused.isEmpty { write(.releaseOrphans(unused), at: lastTime) }
        return unknown
    }
    package func isOpen(_ inode: InodeID) -> Bool { opens[inode] != nil }
    /// The open files of a directory that the masters do not know to be open.
    package func openFiles(in directory: InodeID) -> [InodeID] {
        opens.keys.filter { tree.home(of: $0) == directory }.sorted()
    }
    /// The same for the files that a change touches.
    package func openFiles(touchedBy change: Change) -> [InodeID] {
        opens.isEmpty ? [] : tree.touched(by: change).filter(isOpen)
    }
    /// The files whose data must be durable before a change: it moves them out of the delegation
    /// whose return would flush them, or it gives them the name of an older file.
    package func needingContent(for change: Change) -> [InodeID] {
        switch change {
        case .link(let inode, _, _): return keepsDelegated(change) ? [] : [inode]
        case .rename(let parent, let name, let newParent, let newName, let flags, _, _, _):
            let moved = tree.child(parent, name)
            let replaced = tree.child(newParent, newName)
            if flags.contains(.exchange) { return [moved, replaced].compactMap(\.self) }
            return keepsDelegated(change) && replaced == nil ? [] : [moved].compactMap(\.self)
        default: return []
        }
    }
    /// Whether a delegation still covers the file that a link or a plain rename names. None covers
    /// a file with links in two directories.
    package func keepsDelegated(_ change: Change) -> Bool {
        switch change {
        case .link(let inode, let parent, _): return tree.home(of: inode) == parent
        case .rename(let parent, let name, let newParent, _, let flags, _, _, _):
            guard !flags.contains(.exchange) else { return false }
            let links = tree.child(parent, name).flatMap { try? tree.attributes(of: $0).links }
            return parent == newParent || serves(newParent) && links ?? 1 == 1
        default: return false
        }
    }
    /// Whether a change would leave an open file with links in two directories. No return of a
    /// delegation would then register that open with the leader (K13).
    func spreadsOpenFile(_ change: Change) -> Bool {
        let files: [InodeID]
        switch change {
        case .link(let inode, let parent, _) where tree.home(of: inode) ?? parent != parent:
            files = [inode]
        case .rename(let parent, _, let newParent, _, _, _, _, _) where parent != newParent:
            files = change.places.compactMap { tree.child($0.parent, $0.name) }
                .filter { (try? tree.attributes(of: $0).links) ?? 1 > 1 }
        default: return false
        }
        return files.contains(where: isOpen)
    }
    package func hasEnd(of file: InodeID) -> Bool { tree.isEndOpen(file, by: session) }
    /// Until `moved`, a sync of these files must not rely on the delegation that covers them.
    package mutating func move(_ files: [InodeID]) {
        for file in files { moving[file, default: 0] += 1 }
    }
    package mutating func moved(_ files: [InodeID]) {
        for file in files { moving[file] = moving[file].flatMap { $0 > 1 ? $0 - 1 : nil } }
    }
    /// Records access times that the masters already have.
    package mutating func note(_ accesses: [Access]) { tree.note(accesses) }
    /// Forgets an open file that the masters now track, because other clients may soon see it.
    package mutating func handOver(_ inode: InodeID) {
        opens[inode] = nil
        if tree.home(of: inode) == nil { tree.forget(nameless: inode, of: session) }
    }

    /// The change as the masters execute it for the key, or nil if they would refuse it.
    package func squashed(_ change: Change, by key: ClientKey?) -> Change? {
        guard let key, key.squashesRoot else { return change }
        return try? tree.squashed(change, by: key)
    }
}
