// The kernel's references to files. A bind mount, an O_PATH descriptor or a path walk refers to a
// file without opening it. A file that this client removes therefore remains an orphan until the
// kernel forgets it (K13).

package import Base
package import ClientSessions
import FileTree
import Platform
import Synchronization

package final class InodeReferences: Sendable {
    /// The kernel's copy of a file's attributes (K24).
    package struct Copy {
        /// A hash of the last attributes that the kernel received; 0 if it may have other ones.
        package var digest: Int
        /// The last size that this mount has seen.
        package var size: UInt64
        /// An upper bound on the size that the kernel assumes.
        package var sizeBound: UInt64
        /// While the kernel has the file open, its `InvalidationOrder` replaces this record.
        package var handles: Int32 = 0
        /// An invalidation may have discarded every reply with the present size.
        package var mayLackSize = false
        /// Another client has changed the size since the kernel first received the file (K26).
        package var isResizedRemotely = false

        /// This mount changes a size only through a handle, or with a change of attributes.
        package mutating func noteSize(_ new: UInt64) {
            if handles == 0, new != size { isResizedRemotely = true }
            size = new
        }
    }
    /// What the kernel's pages of a closed file contain (`PageLedger`).
    struct Pages: Equatable {
        static let absent = Pages(value: 0)
        static let diverged = Pages(value: 2)
        private let value: Int

        private init(value: Int) { self.value = value }
        init(hash: Int) { value = hash | 1 }
    }
    private struct Reference: Keyed {
        let key: InodeID
        var pages: Pages
        var count: UInt64 = 0
        var copy: Copy
        /// The number of the last reply or other event that has concerned `copy`.
        var event: UInt64 = 0
        /// The last name under which the kernel received the file.
        var name: NamePlace?
    }
    private static let mostNames = 256

    private struct State {
        /// A dictionary would need up to four times the memory while it grows.
        var references = OrderedTable<Reference>()
        /// The kernel keeps a name that another client has removed until it looks that name up.
        var earlierNames: [InodeID: [NamePlace]] = [:]
        var removed: [InodeID: RecoveryLog.Entry] = [:]
        var forgotten: [InodeID] = []
        /// The directories that the kernel has under several node numbers.
        var aliased: Set<InodeID> = []

        func names(of inode: InodeID) -> [NamePlace] {
            (earlierNames[inode] ?? []) + (references[inode]?.name.map { [$0] } ?? [])
        }
        mutating func removeName(_ name: NamePlace, of inode: InodeID) {
            references.update(inode) { if $0.name == name { $0.name = nil } }
            guard !earlierNames.isEmpty else { return }
            earlierNames[inode]?.removeAll { $0 == name }
        }
        /// A call removes a name only from the node through which it has reached the directory.
        mutating func noteRemoval(_ name: NamePlace, of inode: InodeID) {
            if !aliased.contains(name.parent) { removeName(name, of: inode) }
        }
        mutating func addName(_ name: NamePlace, of inode: InodeID) {
            removeName(name, of: inode)
            if references[inode]?.name != nil {
                earlierNames[inode] = names(of: inode).suffix(InodeReferences.mostNames)
            }
            references.update(inode) { $0.name = name }
        }
    }
    private let state = Locked(State())
    private let events = Atomic<UInt64>(0)
    private let recovery: RecoveryLog?

    package init(recovery: RecoveryLog?) { self.recovery = recovery }

    /// Each `add` and `update` is an event. This is the number of the last one.
    package var lastEvent: UInt64 { events.load(ordering: .acquiring) }
    /// The same for one file; nil unless the kernel refers to it.
    package func lastEvent(of inode: InodeID) -> UInt64? {
        state.withLock { $0.references[inode]?.event }
    }
    private func nextEvent() -> UInt64 { events.add(1, ordering: .releasing).newValue }

    /// Counts a reference. `update` runs under the lock. Returns the numbers of the file's previous
    /// event and of this one.
    @discardableResult package func add(
        _ inode: InodeID, named name: NamePlace?, _ first: Copy, update: (inout Copy) -> Void
    ) -> (previous: UInt64, own: UInt64) {
        state.withLock { state in
            var reference =
                state.references[inode]
                ?? Reference(key: inode, pages: .absent, copy: first, name: name)
            reference.count += 1
            update(&reference.copy)
            let previous = exchange(&reference.event, with: nextEvent())
            state.references.insert(reference)
            if let name, reference.name != name { state.addName(name, of: inode) }
            return (previous, reference.event)
        }
    }
    /// Runs `body` under the lock, if the kernel refers to the file.
    package func update(_ inode: InodeID, _ body: (inout Copy) -> Void) {
        state.withLock { state in
            _ = state.references.update(inode) { reference in
                reference.event = nextEvent()
                body(&reference.copy)
            }
        }
    }
    package func contains(_ inode: InodeID) -> Bool {
        state.withLock { $0.references.contains(inode) }
    }

    func pages(of inode: InodeID) -> Pages {
        state.withLock { $0.references[inode]?.pages ?? .absent }
    }
    func setPages(of inode: InodeID, to pages: Pages) {
        state.withLock { state in _ = state.references.update(inode) { $0.pages = pages } }
    }

    /// Returns true if this dropped the last reference to a removed file.
    package func drop(_ inode: InodeID, count: UInt64) -> Bool {
        state.withLock { state in
            if state.references[inode]?.count ?? 0 > count {
                state.references.update(inode) { $0.count -= count }
                return false
            }
            state.references.remove(inode)
            state.earlierNames[inode] = nil
            return endRetention(of: inode, &state)
        }
    }

    /// The names under which the kernel may cache a file.
    package func names(of inode: InodeID) -> [NamePlace] { state.withLock { $0.names(of: inode) } }
    package func rename(_ inode: InodeID, from old: NamePlace, to new: NamePlace) {
        state.withLock { state in
            state.noteRemoval(old, of: inode)
            state.addName(new, of: inode)
        }
    }
    package func noteAliases(of directory: InodeID, exist: Bool) {
        state.withLock {
            _ = exist ? $0.aliased.update(with: directory) : $0.aliased.remove(directory)
        }
    }
    /// Returns and forgets the names that may keep the kernel from forgetting removed files.
    package func takeNamesOfRemoved() -> [NamePlace] {
        state.withLock { state in
            var names: [NamePlace] = []
            for inode in state.removed.keys.sorted() {
                names += state.names(of: inode)
                state.references.update(inode) { $0.name = nil }
                state.earlierNames[inode] = nil
            }
            return names
        }
    }

    /// Marks a file that is about to lose its last name. Returns whether it must be retained.
    package func retainRemoved(_ inode: InodeID, from name: NamePlace) -> Bool {
        state.withLock { state in
            guard state.references[inode] != nil else { return false }
            state.noteRemoval(name, of: inode)
            beginRetention(of: inode, &state)
            return true
        }
    }
    /// Marks a file that an earlier process has removed.
    package func retain(_ inode: InodeID) { state.withLock { beginRetention(of: inode, &$0) } }
    package func cancelRemoval(_ inode: InodeID) {
        _ = state.withLock { endRetention(of: inode, &$0) }
    }
    package func isRetained(_ inode: InodeID) -> Bool {
        state.withLock { $0.removed[inode] != nil }
    }

    private func beginRetention(of inode: InodeID, _ state: inout State) {
        guard state.removed[inode] == nil else { return }
        state.removed[inode] = recovery?.add(.retained(inode)) ?? RecoveryLog.Entry.none
    }
    private func endRetention(of inode: InodeID, _ state: inout State) -> Bool {
        guard let entry = state.removed.removeValue(forKey: inode) else { return false }
        recovery?.remove(entry)
        return true
    }

    /// Orphans are released in batches.
    package func queueRelease(_ inode: InodeID) { state.withLock { $0.forgotten.append(inode) } }
    package func takeReleases(atMost count: Int) -> [InodeID] {
        state.withLock { state in
            let batch = Array(state.forgotten.prefix(count))
            state.forgotten.removeFirst(batch.count)
            return batch
        }
    }
}

extension InodeReferences.Copy {
    /// The digest omits the ctime, which also changes with renames through this mount.
    package init(_ file: Attributes, handles: Int32 = 0) {
        var hasher = Hasher()
        hasher.combine(file.size)
        hasher.combine(file.modified)
        hasher.combine(UInt64(file.user) << 32 | UInt64(file.group))
        hasher.combine(UInt64(file.links) << 32 | UInt64(file.mode))
        self.init(
            digest: hasher.finalize() | 1, size: file.size, sizeBound: file.size, handles: handles)
    }
}
