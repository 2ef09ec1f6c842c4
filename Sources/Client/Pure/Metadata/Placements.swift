// The reserved inodes whose first chunks are placed in advance, so that their data can leave before
// their creation is committed (K47).
//
// A placement costs a journal entry. A client with write-back therefore makes placements only while
// data is being sent that early.

import Base

struct Placements: Sendable {
    struct Placement {
        let inode: InodeID
        let set: SetID
        /// The number of its journal entry.
        let number: UInt64
    }
    /// The depth doubles whenever data has to wait for a creation.
    private static let depths = 16...128
    /// Placements continue for this long after early data.
    private static let demandTime = Interval.seconds(2)

    /// Oldest first.
    private var unused: [Placement] = []
    private var depth = Self.depths.lowerBound
    private var demandEnd = Instant.zero

    var next: Placement? { unused.first }

    /// Data is about to be sent for a file whose creation is not committed.
    mutating func noteEarlyData(isPlaced: Bool, now: Instant) {
        if now >= demandEnd {
            depth = Self.depths.lowerBound
        } else if !isPlaced {
            depth = min(depth * 2, Self.depths.upperBound)
        }
        demandEnd = now + Self.demandTime
    }

    /// The number of placements to make. If `isCertain`, every file's data is sent early.
    func shortage(isCertain: Bool, now: Instant) -> Int {
        isCertain || now < demandEnd ? max(0, depth - unused.count) : 0
    }

    mutating func add(_ placement: Placement) { unused.append(placement) }
    /// Removes the placement that a new file has consumed.
    mutating func take(_ inode: InodeID) -> Placement? {
        next?.inode == inode ? unused.removeFirst() : nil
    }
}
