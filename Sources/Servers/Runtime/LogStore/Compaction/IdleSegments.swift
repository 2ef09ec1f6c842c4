// The closed segments without live records, which the next two checkpoints free.
//
// Invariant: an update visits only the segments that were closed, or that gained their first or
// lost their last record, since the previous update.

import Base

struct IdleSegments: Sendable {
    private var numbers: Set<UInt32> = []
    /// Segments of lower generations were closed at the last update.
    private var end: UInt64 = 0

    var count: Int { numbers.count }

    /// Segments below the generation `end` are closed.
    mutating func update(_ files: SegmentTable, end: UInt64, _ book: inout SegmentBook) {
        guard end != self.end || book.hasChanges else { return }
        let closed = files.live(from: self.end).prefix { $0.generation < end }
        self.end = end
        for number in book.takeChanges() + closed.map(\.number) {
            let generation = files.generation(of: number) ?? 0
            if generation > 0, generation < end, book.isIdle(number) {
                numbers.insert(number)
            } else {
                numbers.remove(number)
            }
        }
    }

    mutating func forget(_ released: [UInt32]) { numbers.subtract(released) }
}
