// Keeps a delegation across a change that the masters must make, because it also concerns a shared
// directory or a file with links elsewhere. The client writes through: it sends the change, and
// applies the result to its tree (K64).
//
//   a directory       event                                           next
//   held              such a change is sent                           writing through
//   writing through   the reply has the directory's attributes        held
//   writing through   the change is refused                           held
//   writing through   another call uses it, or the outcome is unknown returning
//
// Invariant: no call waits for a write-through, and its directory answers no query meanwhile.

package import Base
import FileTree

extension DelegatedTree {
    /// Returns the directory for `endWriteThrough`, or nil if the change needs the return of its
    /// delegations. `closedFile` is known to have no handle and no unsettled writes.
    package mutating func beginWriteThrough(
        _ change: Change, closed closedFile: InodeID?, now: Instant
    )
        -> InodeID?
    {
        guard let place = change.places.first, let delegation = delegations[place.parent],
            serves(place.parent), delegation.users == 0, !closed.contains(place.parent),
            partial.filters[place.parent] == nil
        else { return nil }
        let file = tree.child(place.parent, place.name)
        switch change {
        case .link(let inode, _, _):
            guard tree.home(of: inode) == nil, !serves(inode) else { return nil }
        case .unlink: guard let file, tree.home(of: file) == nil else { return nil }
        case .rename(_, _, let newParent, _, let flags, _, _, _):
            guard let file, tree.home(of: file) != file, !holds(newParent),
                flags.subtracting(.noReplace).isEmpty
            else { return nil }
            // A moved name keeps its TTL, so the directory gives none from now on (K11).
            noteExport(from: place.parent, now: now)
            guard cacheEnd(ofNamesMovedBy: change, now: now) <= now, file == closedFile,
                !hasEnd(of: file)
            else { return nil }
        default: return nil
        }
        guard openFiles(touchedBy: change).isEmpty, writingThrough.insert(place.parent).inserted
        else {
            return nil
        }
        return place.parent
    }

    /// Applies the masters' reply. `outcome` is nil if it is unknown, and `directory` if the reply
    /// lacks it.
    package mutating func endWriteThrough(
        _ change: Change, in home: InodeID, _ outcome: Outcome?, directory: Attributes?
    ) {
        guard writingThrough.contains(home) else { return }
        if case .failed? = outcome {
            writingThrough.remove(home)
        } else if let outcome, let directory, directory.inode == home, serves(home),
            tree.applyWriteThrough(change, outcome, directory: directory)
        {
            writingThrough.remove(home)
            noteTime(directory.changed)
        } else {
            abandonWriteThrough(of: home)
        }
    }

    /// Precedes each use of a directory. Returns true if that has begun its return.
    @discardableResult mutating func abandonWriteThrough(of directory: InodeID) -> Bool {
        guard !writingThrough.isEmpty, writingThrough.remove(directory) != nil else { return false }
        beginReturn(of: directory)
        return true
    }

    private mutating func noteExport(from directory: InodeID, now: Instant) {
        if exports.count >= Limits.grantedDirectories { exports = [:] }
        exports[directory] = now
    }
    /// Whether names have recently moved from the directory to a shared one.
    package func isExporting(_ directory: InodeID, now: Instant) -> Bool {
        !exports.isEmpty && exports[directory].map { now - $0 < Self.idle } == true
    }
}
