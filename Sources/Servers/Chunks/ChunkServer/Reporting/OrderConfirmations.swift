// The masters' orders that this disk has carried out. An order is confirmed when its record is
// committed on every member (C5). Every report repeats it until the leader acknowledges one.

import Base

/// The completed orders that the leader has not acknowledged.
struct OrderConfirmations: Sendable {
    /// The most orders of each kind in one report.
    private static let limit = 4_096

    private(set) var dropped: [UInt64] = []
    private(set) var cut: [CutOrder] = []
    /// The ends of files that were found.
    private(set) var ends: [CutOrder] = []
    /// Drops that are logged but not committed.
    private var dropping: Set<UInt64> = []

    /// Returns false if the drop is in progress or done, or if too many are unconfirmed.
    mutating func beginDrop(_ order: UInt64) -> Bool {
        !dropped.contains(order) && dropped.count + dropping.count < Self.limit
            && dropping.insert(order).inserted
    }

    // These return true if there is something new to report.

    mutating func finishDrop(_ order: UInt64, isDone: Bool) -> Bool {
        dropping.remove(order)
        if isDone { dropped.append(order) }
        return isDone
    }
    mutating func finishCut(_ order: CutOrder) -> Bool {
        guard !cut.contains(order), cut.count < Self.limit else { return false }
        cut.append(order)
        return true
    }
    mutating func found(_ end: CutOrder) -> Bool {
        guard !hasFound(end), ends.count < Self.limit else { return false }
        ends.append(end)
        return true
    }
    func hasFound(_ end: CutOrder) -> Bool { ends.contains { $0.chunk == end.chunk } }

    /// Forgets what an acknowledged report contained.
    mutating func remove(_ reported: OrderConfirmations) {
        let (drops, cuts, found) = (Set(reported.dropped), Set(reported.cut), Set(reported.ends))
        dropped.removeAll(where: drops.contains)
        cut.removeAll(where: cuts.contains)
        ends.removeAll(where: found.contains)
    }
}
