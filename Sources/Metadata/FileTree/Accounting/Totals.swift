// Keeps the totals of every directory (Q5). They are derived, a checkpoint omits them, and no rule
// of the state machine reads them.
//
// A change adds a difference to its own directory in a short list. Only a full list is passed to
// the ancestors, so a run of changes in one directory costs the same at any depth.
//
// Invariant: the totals of a directory are its stored ones, plus the pending differences of itself
// and of all directories below it.

import Base

struct PendingTotals: Sendable {
    fileprivate static let limit = 64

    fileprivate private(set) var entries: [(slot: Int, difference: DirectoryTotals)] = []
    private var recent = 0

    fileprivate mutating func add(_ difference: DirectoryTotals, to slot: Int) {
        if recent >= entries.count || entries[recent].slot != slot {
            recent = entries.firstIndex { $0.slot == slot } ?? entries.count
            if recent == entries.count { return entries.append((slot, difference)) }
        }
        entries[recent].difference += difference
    }
    fileprivate mutating func take(_ slot: Int) -> DirectoryTotals {
        entries.firstIndex { $0.slot == slot }.map { entries.remove(at: $0).difference }
            ?? DirectoryTotals()
    }
}

/// Reads the totals of any number of directories for the cost of one pass over the pending list.
struct TotalsView: Sendable {
    private let inodes: InodeTable
    private let directories: DirectoryTable
    private var pending: [Int: DirectoryTotals] = [:]

    init(_ tree: FileTree) {
        (inodes, directories) = (tree.inodes, tree.directories)
        for (start, difference) in tree.pendingTotals.entries {
            var next: Int? = start
            while let slot = next {
                pending[slot, default: DirectoryTotals()] += difference
                next = inodes.parentSlot(of: slot)
            }
        }
    }

    subscript(slot: Int) -> DirectoryTotals {
        directories[inodes[slot].auxiliary].totals + (pending[slot] ?? DirectoryTotals())
    }
}

extension InodeTable {
    /// For a directory of a complete tree. The root has no parent.
    func parentSlot(of slot: Int) -> Int? {
        slot == InodeID.root.slot ? nil : Int(InodeID(rawValue: self[slot].place).slot)
    }
}

extension InodeRecord {
    /// What an inode other than a directory adds to the directory that counts it.
    var fileTotals: DirectoryTotals { DirectoryTotals(bytes: size, files: 1, changed: changed) }
}

extension FileTree {
    /// The part of `observe` for the totals.
    mutating func countTotals(_ slot: Int, from old: InodeRecord, to new: InodeRecord) {
        if old.kind == .directory || new.kind == .directory {
            return countDirectory(slot, from: old, to: new)
        }
        guard old.home == new.home else {
            if old.home != 0 { addTotals(old.fileTotals.negated, to: InodeID(rawValue: old.home)) }
            if new.home != 0 { addTotals(new.fileTotals, to: InodeID(rawValue: new.home)) }
            return
        }
        guard new.links > 0, old.size != new.size || old.changed != new.changed,
            let home = new.home == 0
                ? homes.first(of: inodes.id(slot)) : InodeID(rawValue: new.home)
        else { return }
        addTotals(old.fileTotals.negated + new.fileTotals, to: home)
        // A new link changes the ctime too, but must not visit all the others.
        guard new.home == 0, new.links <= HomeTable.visitedLinks,
            old.size != new.size || old.modified != new.modified || !old.hasPermissions(of: new)
        else { return }
        // The ctime may follow in a later step of this change.
        let date = DirectoryTotals(changed: max(new.changed, context.time))
        for other in homes.directories(of: inodes.id(slot)).dropFirst() {
            addTotals(date, to: other.directory)
        }
    }

    private mutating func countDirectory(_ slot: Int, from old: InodeRecord, to new: InodeRecord) {
        let oldParent = InodeID(rawValue: old.place)
        guard new.kind != nil else {
            let rest = pendingTotals.take(slot) + DirectoryTotals(directories: 1).negated
            return addTotals(rest, to: oldParent)
        }
        if old.kind != nil, old.place != new.place {
            let moved = directories[new.auxiliary].totals
            addTotals(moved.negated, to: oldParent)
            addTotals(moved, to: InodeID(rawValue: new.place))
        }
        guard old.kind == nil || old.changed != new.changed else { return }
        let own = DirectoryTotals(directories: old.kind == nil ? 1 : 0, changed: new.changed)
        addTotals(own, to: inodes.id(slot))
    }

    /// Follows a directory that has gained its first link of a file with several, or lost its
    /// last. `counter` is the directory that has counted the file so far.
    mutating func countHome(_ directory: InodeID, of slot: Int, isNew: Bool, was counter: InodeID?)
    {
        let link = DirectoryTotals(links: 1)
        addTotals(isNew ? link : link.negated, to: directory)
        let (next, file) = (
            homes.first(of: inodes.id(slot)), inodes[slot].fileTotals + link.negated
        )
        guard next != counter else { return }
        if let counter { addTotals(file.negated, to: counter) }
        if let next { addTotals(file, to: next) }
    }

    private mutating func addTotals(_ difference: DirectoryTotals, to directory: InodeID) {
        pendingTotals.add(difference, to: Int(directory.slot))
        if pendingTotals.entries.count > PendingTotals.limit { settleTotals() }
    }

    /// Passes the pending differences to the stored totals.
    mutating func settleTotals() {
        guard !pendingTotals.entries.isEmpty else { return }
        for (start, difference) in exchange(&pendingTotals, with: PendingTotals()).entries {
            var next: Int? = start
            while let slot = next {
                directories[inodes[slot].auxiliary].totals += difference
                next = inodes.parentSlot(of: slot)
            }
        }
    }
}
