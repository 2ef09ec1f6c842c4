// Collects the live records of some segments for the scrub and the cleaner. The index has millions
// of extents, so each turn scans only a part of it.
//
// Invariant: the scan finds every record that is live in these segments at both its start and its
// end, even if the record moves within the index. Only the open segment receives new records.

import Base

struct SegmentScan: Sendable {
    /// The most chunks and extents that one turn visits.
    fileprivate static let step = 1 << 14
    /// The records of each segment. They are sorted by offset when the scan ends.
    fileprivate(set) var found: [[ScrubItem]]
    /// The segments, ascending by number, with their indexes in `found`.
    private let targets: [(segment: UInt32, place: Int)]
    /// The next slot to visit.
    fileprivate var slot = 0

    fileprivate init(_ segments: [UInt32]) {
        found = segments.map { _ in [] }
        targets = segments.enumerated().map { (segment: $1, place: $0) }.sorted { $0 < $1 }
    }

    fileprivate func place(_ segment: UInt32) -> Int? { place(within: segment...segment) }

    /// Whether this range includes one of the scanned segments.
    fileprivate func mayHave(_ segments: ClosedRange<UInt32>) -> Bool {
        place(within: segments) != nil
    }

    private func place(within range: ClosedRange<UInt32>) -> Int? {
        let index = targets.sortedIndex(notBelow: { $0.segment < range.lowerBound })
        guard index < targets.count, targets[index].segment <= range.upperBound else { return nil }
        return targets[index].place
    }

    fileprivate mutating func end() {
        for place in found.indices {
            found[place].sort { $0.item.place.offset < $1.item.place.offset }
            // A record that was committed during the scan was found twice.
            var last: UInt32?
            found[place].removeAll { item in
                defer { last = item.item.place.offset }
                return item.item.place.offset == last
            }
        }
    }
}

extension DiskStore {
    /// Starts a scan by collecting the prepared records.
    func scan(_ segments: [UInt32]) -> SegmentScan {
        var scan = SegmentScan(segments)
        for ledger in ledgers {
            for entry in ledger.prepared {
                guard let at = entry.place, let place = scan.place(at.segment) else { continue }
                var target: (chunk: ChunkID?, block: Int) = (nil, 0)
                if case .write(let extent) = entry.record.body {
                    target = (extent.chunk, Int(extent.block))
                }
                scan.found[place].append(
                    ScrubItem(
                        set: ledger.set, chunk: target.chunk, block: target.block,
                        item: ReadItem(
                            number: entry.record.number, epoch: entry.record.epoch, place: at,
                            visible: 0, slot: 0, order: 0)))
            }
        }
        return scan
    }

    /// Scans the next part of the index. Returns true when the scan is complete.
    func advance(_ scan: inout SegmentScan) -> Bool {
        var (left, slot) = (SegmentScan.step, scan.slot)
        func isWanted(_ segments: ClosedRange<UInt32>) -> Bool { scan.mayHave(segments) }
        let isDone = chunks.slots.visit(from: &slot, &left, where: isWanted) { chunk, left in
            left -= chunk.pageCount
            // Passing `scan.mayHave` would capture the scan, and an append would then copy `found`.
            chunk.visit(where: isWanted) { entry in
                left -= 1
                guard let place = scan.place(entry.segment) else { return }
                scan.found[place].append(
                    ScrubItem(
                        set: chunk.set, chunk: chunk.id, block: Int(entry.block),
                        item: ReadItem(
                            number: entry.number, epoch: entry.epoch, place: entry.place,
                            visible: 0, slot: 0, order: 0)))
            }
        }
        scan.slot = slot
        guard isDone else { return false }
        scan.end()
        return true
    }
}
