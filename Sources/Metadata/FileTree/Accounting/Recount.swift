// Computes the totals of directories and the usage of owners from the inodes alone: when a
// checkpoint is read, and for `martlet fsck` (Q6).

import Base

/// Works in bounded steps. Every step must get the same tree.
struct Recount: Sendable {
    private enum Phase {
        case counting, summing, done
    }
    private var phase = Phase.counting
    private var slot = 1
    /// By the index of a directory: its totals, and the subdirectories that they still lack.
    private(set) var totals: [DirectoryTotals]
    private var missing: [Int32]
    private(set) var owners = OwnerLedger()
    /// Every link passes on the ctime of its file, which may be later than Q5 requires.
    private let datesLinks: Bool

    init(_ tree: FileTree, datesLinks: Bool) {
        self.datesLinks = datesLinks
        totals = Array(repeating: DirectoryTotals(), count: tree.directories.capacity)
        missing = Array(repeating: 0, count: totals.count)
    }

    /// Visits at most `limit` inodes. Returns true when the results are complete.
    mutating func advance(_ tree: FileTree, limit: Int) -> Bool {
        let slots = slot..<min(slot + limit, tree.inodes.lastSlot + 1)
        switch phase {
        case .counting: count(slots, tree)
        case .summing: for slot in slots { passUpwards(from: slot, tree.inodes) }
        case .done: return true
        }
        slot = slots.upperBound
        if slot > tree.inodes.lastSlot {
            (phase, slot) = (phase == .counting ? .summing : .done, 1)
        }
        return phase == .done
    }

    private mutating func count(_ slots: Range<Int>, _ tree: FileTree) {
        let (inodes, volumes) = (tree.inodes, tree.volumes.entries)
        func index(_ directory: InodeID) -> Int { Int(inodes[Int(directory.slot)].auxiliary) }
        // Neighbouring inodes mostly have the same owners.
        var run = (first: InodeRecord(generation: 0), usage: VolumeUsage.zero)
        for slot in slots {
            let record = inodes[slot]
            guard record.kind != nil else { continue }
            if !record.hasAccounts(of: run.first) {
                owners.add(run.usage, for: run.first, volumes)
                run = (record, .zero)
            }
            run.usage = run.usage.combined(with: record.charge, &+)
            if record.kind == .directory {
                let own = DirectoryTotals(directories: 1, changed: record.changed)
                totals[Int(record.auxiliary)] += own
                if slot != InodeID.root.slot { missing[index(.init(rawValue: record.place))] += 1 }
            } else if record.home != 0 {
                totals[index(InodeID(rawValue: record.home))] += record.fileTotals
            } else if record.links > 1 {
                let link = DirectoryTotals(links: 1, changed: datesLinks ? record.changed : .zero)
                for (rank, home) in tree.homes.directories(of: inodes.id(slot)).enumerated() {
                    totals[index(home.directory)] += rank == 0 ? record.fileTotals : link
                }
            }
        }
        owners.add(run.usage, for: run.first, volumes)
    }

    /// Adds complete totals to their parent's, and continues if that completes those.
    private mutating func passUpwards(from start: Int, _ inodes: InodeTable) {
        var slot = start
        while inodes[slot].kind == .directory, missing[Int(inodes[slot].auxiliary)] == 0,
            let parent = inodes.parentSlot(of: slot)
        {
            let (own, outer) = (Int(inodes[slot].auxiliary), Int(inodes[parent].auxiliary))
            totals[outer] += totals[own]
            (missing[own], missing[outer]) = (-1, missing[outer] - 1)
            slot = parent
        }
    }
}

extension FileTree {
    /// Begins to keep the accounts of a tree that was read. Returns false if a directory does not
    /// lie below the root.
    mutating func openAccounts() -> Bool {
        var recount = Recount(self, datesLinks: true)
        while !recount.advance(self, limit: inodes.lastSlot) {}
        for (index, totals) in recount.totals.enumerated() {
            directories[UInt32(index)].totals = totals
        }
        (volumes.owners, keepsAccounts) = (recount.owners, true)
        return directory(Int(InodeID.root.slot)).totals.directories == directories.count
    }
}

/// Compares the accounts of a copy of a tree with a recount.
package struct AccountAudit: Sendable {
    private let tree: FileTree
    private var recount: Recount

    package init(_ tree: FileTree) {
        (self.tree, recount) = (tree, Recount(tree, datesLinks: false))
    }

    /// Visits at most `limit` inodes. After the last, returns the number of wrong figures.
    package mutating func advance(limit: Int) -> Int? {
        guard recount.advance(tree, limit: limit) else { return nil }
        var kept = tree
        kept.settleTotals()
        let directories = recount.totals.indices.count { index in
            var expected = recount.totals[index]
            let found = kept.directories[UInt32(index)].totals
            // The newest change may be that of an inode that is gone.
            expected.changed = max(expected.changed, found.changed)
            return found != expected
        }
        let (found, expected) = (tree.volumes.owners.rows, recount.owners.rows)
        return directories + expected.count { found[$0.key] != $0 }
            + found.count { !expected.contains($0.key) }
    }
}
