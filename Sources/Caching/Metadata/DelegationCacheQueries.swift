// What a client answers from the directories that it has, and which files it has open there.
//
// Invariant: an answer has all that was done here, told or not, whoever gave the rest of it.

package import Base
package import FileTree

/// Directories of which the names are known here: those that this client has, or copies.
package protocol KnownNames {
    /// Whether what is here of an inode is all that there is to know.
    func serves(_ inode: InodeID) -> Bool
    /// Answers a question about an inode from here; nil: the masters have to be asked.
    mutating func ask<Value>(
        about inode: InodeID, now: Instant, _ body: (FileTree) throws(FileError) -> Value
    ) -> Result<Value, FileError>?
}

extension KnownNames {
    /// The same for a name; of a directory that is not here only the masters know more.
    package mutating func lookup(
        _ parent: InodeID, _ name: [UInt8], now: Instant
    ) -> Result<Attributes, FileError>? {
        guard name != [0x2E, 0x2E] else { return nil }
        let found = ask(about: parent, now: now) { (part) throws(FileError) in
            try part.lookup(parent, name)
        }
        guard case .success(let attributes)? = found else { return found }
        return serves(attributes.inode) ? found : nil
    }

    /// Names of a directory; without attributes where only the masters know them.
    package mutating func readDirectory(
        _ inode: InodeID, after cookie: UInt64, limit: UInt32, withAttributes: Bool, now: Instant
    ) -> Result<(entries: [DirectoryEntry], atEnd: Bool), FileError>? {
        let page = ask(about: inode, now: now) { (part) throws(FileError) in
            try part.readDirectory(
                inode, after: cookie, limit: limit, withAttributes: withAttributes)
        }
        guard withAttributes, case .success(var found)? = page else { return page }
        for index in found.entries.indices where !serves(found.entries[index].inode) {
            found.entries[index].attributes = nil
        }
        return .success(found)
    }

    /// What is needed to open a file: attributes, and the place of its first chunk.
    package mutating func place(
        of inode: InodeID, now: Instant
    ) -> Result<(Attributes, Layout), FileError>? {
        ask(about: inode, now: now) { (part) throws(FileError) in
            (try part.attributes(of: inode), try part.layout(inode, first: 0, count: 1))
        }
    }
}

extension DelegationCache: KnownNames {
    mutating func use(_ inode: InodeID, _ now: Instant) -> Bool {
        guard serves(inode) else { return false }
        let home = right(over: inode)
        guard !closed.contains(home) else { return false }
        rights[home]?.used = now
        return true
    }

    /// Answers a question about an inode from here; nil: the masters have to be asked.
    package mutating func ask<Value>(
        about inode: InodeID, now: Instant, _ body: (FileTree) throws(FileError) -> Value
    ) -> Result<Value, FileError>? {
        guard use(inode, now) else { return nil }
        do throws(FileError) { return .success(try body(part)) } catch { return .failure(error) }
    }

    /// What the masters said of an inode, with what was done to it here and not told; nil: they
    /// have to be asked again when they know that.
    package func amended(_ said: Attributes) -> Attributes? {
        if serves(said.inode), let own = try? part.attributes(of: said.inode) { return own }
        return changes[said.inode] == nil ? said : nil
    }

    /// Whether somebody else here has what is in the way of a lock.
    package func isHeld(_ wish: FileLock) -> Bool { part.obstacle(to: wish, of: session) != nil }

    /// Whether that one waits for the owner of this one.
    package func closesCycle(_ wish: FileLock, waiting: [FileLock]) -> Bool {
        part.locks.closesCycle(wish, of: session, waiting: waiting.map { (session, $0) })
    }

    // MARK: Open files

    /// Opens a file that is here: attributes, and the place of its first chunk.
    package mutating func openFile(
        _ inode: InodeID, now: Instant
    ) -> Result<(Attributes, Layout), FileError>? {
        let found = place(of: inode, now: now)
        if case .success? = found { opens[inode, default: 0] += 1 }
        return found
    }
    /// One that was opened or made here, as often as that, is closed; true: it is gone, as it had
    /// no name. `isRetained`: the kernel still refers to it.
    package mutating func closeFile(_ inode: InodeID, isRetained: Bool = false) -> Bool {
        guard let count = opens[inode] else { return false }
        opens[inode] = count > 1 ? count - 1 : nil
        guard !isRetained, isUnusedOrphan(inode) else { return false }
        write(.releaseOrphans([inode]), at: lastTime)
        return true
    }

    /// Whether the file was removed here and is not open.
    package func isUnusedOrphan(_ inode: InodeID) -> Bool {
        opens[inode] == nil && (try? part.attributes(of: inode))?.links == 0
    }

    /// Releases removed files. Returns those that only the masters can release.
    package mutating func releaseOrphans(_ inodes: [InodeID]) -> [InodeID] {
        let unknown = inodes.filter { !knows($0) }
        let unused = inodes.filter(isUnusedOrphan)
        if !unused.isEmpty { write(.releaseOrphans(unused), at: lastTime) }
        return unknown
    }
    package func isOpen(_ inode: InodeID) -> Bool { opens[inode] != nil }
    /// Open files of a directory of which the masters do not know that they are open.
    package func openFiles(in directory: InodeID) -> [InodeID] {
        opens.keys.filter { part.home(of: $0) == directory }.sorted()
    }
    /// The same of those that a change touches.
    package func openFiles(touchedBy change: Change) -> [InodeID] {
        opens.isEmpty ? [] : part.touched(by: change).filter(isOpen)
    }
    /// Files whose content comes before a change of names: it takes them out of the directory with
    /// which they would go back, or gives them the name of older content.
    package func needingContent(for change: Change) -> [InodeID] {
        switch change {
        case .link(let inode, let parent, _): return part.home(of: inode) == parent ? [] : [inode]
        case .rename(let parent, let name, let newParent, let newName, let flags, _, _):
            let moved = part.child(parent, name)
            let replaced = part.child(newParent, newName)
            if flags.contains(.exchange) { return [moved, replaced].compactMap(\.self) }
            // With names in two directories it is nobody's.
            let links = moved.flatMap { try? part.attributes(of: $0).links } ?? 1
            let stays = parent == newParent || serves(newParent) && links == 1
            return stays && replaced == nil ? [] : [moved].compactMap(\.self)
        default: return []
        }
    }
    package func hasEnd(of file: InodeID) -> Bool { part.isEndOpen(file, by: session) }
    /// Until `moved` nothing that is synced relies on what these files come and go with.
    package mutating func move(_ files: [InodeID]) {
        for file in files { moving[file, default: 0] += 1 }
    }
    package mutating func moved(_ files: [InodeID]) {
        for file in files { moving[file] = moving[file].flatMap { $0 > 1 ? $0 - 1 : nil } }
    }
    /// The masters know when these were read.
    package mutating func note(_ accesses: [Access]) { part.note(accesses) }
    /// The masters know that the file is open, as others may see it soon.
    package mutating func handOver(_ inode: InodeID) {
        opens[inode] = nil
        if part.home(of: inode) == nil { part.forget(nameless: inode, of: session) }
    }

    /// A change as the masters would make it where root is nobody; nil: they will say why not.
    package func withoutRoot(_ change: Change) -> Change? { try? part.withoutRoot(change) }
}
