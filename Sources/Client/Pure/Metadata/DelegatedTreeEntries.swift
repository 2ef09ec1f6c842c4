// Loads and evicts the entries of large delegated directories.
//
// Invariants:
//  1. Each name of such a directory is in the tree or in its filter.
//  2. A file outside the tree is used through the masters, like a shared one. An entry therefore
//     moves only while no call uses its file and the masters have all changes to it.

package import Base
import FileTree

extension DelegatedTree {
    /// The entries that one step evicts.
    private static let evictionStep = 16_384

    /// Whether another large directory can be accepted.
    package var mayHoldPartial: Bool { partial.filters.count < PartialDirectories.bound }

    /// A name that must be loaded before a change can be applied locally.
    package func missingName(of change: Change) -> (directory: InodeID, name: [UInt8])? {
        guard !partial.filters.isEmpty else { return nil }
        let names: [(directory: InodeID, name: [UInt8])] =
            switch change {
            case .create(let creation): [(creation.parent, creation.name)]
            case .link(_, let parent, let name), .unlink(let parent, let name, _, _),
                .removeDirectory(let parent, let name, _):
                [(parent, name)]
            case .rename(let parent, let name, let newParent, let newName, _, _, _, _):
                [(parent, name), (newParent, newName)]
            default: []
            }
        return names.first { lacks($0.name, in: $0.directory) }
    }

    /// Starts to record the inodes that local calls use, until `load` or `evict`.
    package mutating func beginMovingEntries() { partial.used = [] }

    /// Adds the entries that the masters returned for a name; `page` is nil after a failure.
    /// `open` lists the files that are open at the masters.
    package mutating func load(
        _ page: DirectoryContent?, for name: [UInt8], into directory: InodeID, open: Set<InodeID>
    ) {
        guard let used = exchange(&partial.used, with: nil), let page, serves(directory),
            partial.filters[directory] != nil
        else { return }
        if page.names.isEmpty { partial.filters[directory]?.noteAbsent(name) }
        for known in page.names {
            let inode = known.entry.inode
            guard let attributes = known.entry.attributes, !used.contains(inode),
                attributes.kind == .directory
                    || attributes.links == 1 && !open.contains(inode) && !tree.knows(inode)
            else { continue }
            tree.load(known, into: directory)
            preexisting.insert(inode)
            noteTime(attributes.changed)
        }
    }

    /// The directory from which to evict entries, if the cache is nearly full.
    package func oversized(atMost count: Int = Limits.heldInodes * 3 / 4) -> InodeID? {
        guard tree.inodeCount > count else { return nil }
        return delegations.keys.sorted().first { directory in
            tree.residentCount(of: directory) > count / 8 && serves(directory)
                && (mayHoldPartial || partial.filters[directory] != nil)
        }
    }

    /// Evicts old entries of a directory. `open` lists the files that are open or have unsettled
    /// writes.
    package mutating func evict(from directory: InodeID, open: Set<InodeID>) {
        guard let used = exchange(&partial.used, with: nil), serves(directory),
            !closed.contains(directory)
        else { return }
        let kept = used.union(open).union(opens.keys).union(moving.keys).union(unconfirmedInodes)
        for (name, inode) in tree.evict(Self.evictionStep, from: directory, except: kept) {
            partial.filters[directory, default: NameFilter()].insert(name)
            preexisting.remove(inode)
        }
    }
}
