// Tracks which sets the leader has not seen in their current state, and cuts them into pages.
//
// Invariants:
//  1. A set is reported until the leader acknowledges a report with its current state, and no
//     later report carried another state.
//  2. A page of changes that is not full leaves no set unreported.

import Base
import Wire

/// The sets that a disk has yet to report to the leader.
struct ChangedSets: Sendable {
    /// Each report also checks this many sets in turn, in case the store changed one by itself.
    private static let checkedPerReport = 4

    private struct Entry: Sendable {
        /// The state that was sent last, and the first and last report that carried it.
        var sent: SetReport?
        var firstReport: UInt64 = 0
        var lastReport: UInt64 = 0
        /// The acknowledged report that carried `sent`; 0 if there is none.
        var acknowledgedIn: UInt64 = 0
    }
    /// The sets of one report, and their positions in the `ReplicaTable`.
    struct Page: Sendable {
        fileprivate(set) var sets: [SetReport] = []
        fileprivate(set) var indices: [Int] = []
    }

    private var entries: [Entry] = []
    private var changed = SetQueue()
    /// Acknowledgements of earlier reports no longer count.
    private var firstValidReport: UInt64 = 1
    /// The next set of the full listing, and the number of sets that it has yet to visit.
    private var cursor = 0
    private var unlisted = 0

    var hasChanges: Bool { !changed.isEmpty }
    var isListing: Bool { unlisted > 0 }

    /// Notes that a set is new or may have changed.
    mutating func noteChange(_ index: Int) {
        while entries.count <= index {
            entries.append(Entry())
            // The cursor passes the new set before it wraps around to the remaining ones.
            if isListing { unlisted += 1 }
        }
        changed.add(index)
    }

    /// Starts a full listing. Only reports from this number on count towards it.
    mutating func listAll(from number: UInt64) {
        firstValidReport = max(firstValidReport, number)
        unlisted = entries.count
    }

    /// The epoch of a set's last state, if the leader has acknowledged that state.
    func acknowledgedEpoch(_ index: Int) -> Epoch? {
        isAcknowledged(index) ? entries[index].sent?.epoch : nil
    }
    private func isAcknowledged(_ index: Int) -> Bool {
        entries[index].acknowledgedIn >= firstValidReport
    }

    /// The next sets that the leader lacks.
    mutating func changes(in number: UInt64, _ state: (Int) -> SetReport) -> Page {
        var page = Page()
        let size = ServerReport.fullPage
        // Busy sets must not crowd out the listing, nor the listing urgent changes.
        while page.sets.count < size / 2, let index = changed.next() {
            addIfNew(index, state(index), to: &page, number)
        }
        while page.sets.count < size, unlisted > 0 {
            let index = advance()
            unlisted -= 1
            if !isAcknowledged(index) { addIfNew(index, state(index), to: &page, number) }
        }
        while page.sets.count < size, let index = changed.next() {
            addIfNew(index, state(index), to: &page, number)
        }
        for _ in 0..<min(Self.checkedPerReport, entries.count) where page.sets.count < size {
            let index = advance()
            addIfNew(index, state(index), to: &page, number)
        }
        return page
    }

    /// The first sets of the disk, changed or not, for a master that may know none of them.
    mutating func first(_ count: Int, in number: UInt64, _ state: (Int) -> SetReport) -> Page {
        var page = Page()
        for index in entries.indices.prefix(count) { add(index, state(index), to: &page, number) }
        return page
    }

    /// Reports the sets of an unanswered page again.
    mutating func repeatSets(_ indices: [Int]) {
        for index in indices where !isAcknowledged(index) { changed.add(index) }
    }

    mutating func acknowledge(_ indices: [Int], in number: UInt64) {
        for index in indices where entries[index].firstReport <= number {
            entries[index].acknowledgedIn = number
        }
    }

    private mutating func advance() -> Int {
        let index = cursor
        cursor = (cursor + 1) % entries.count
        return index
    }

    private mutating func addIfNew(
        _ index: Int, _ state: SetReport, to page: inout Page, _ number: UInt64
    ) {
        guard entries[index].lastReport != number,
            !isAcknowledged(index) || entries[index].sent != state
        else { return }
        add(index, state, to: &page, number)
    }

    private mutating func add(
        _ index: Int, _ state: SetReport, to page: inout Page, _ number: UInt64
    ) {
        if entries[index].sent != state { entries[index] = Entry(sent: state, firstReport: number) }
        entries[index].lastReport = number
        page.sets.append(state)
        page.indices.append(index)
    }
}
