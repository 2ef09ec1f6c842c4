// A quiet client beside one that floods a hard disk (S16). The tests count the flood's requests
// that are answered before the quiet client's request.

import Base
import Testing
import Wire

@Suite struct DiskFloodTests {
    private let quiet = SessionID(rawValue: 8)

    /// Runs until the last request is answered, and counts the other replies until then.
    private func position(in cell: inout LargeCell) -> Int {
        let before = cell.replies.count
        for _ in 0..<10_000 where cell.replies[cell.lastRequest] == nil {
            cell.run(.milliseconds(1))
        }
        #expect(cell.replies[cell.lastRequest] != nil && cell.counts.alarms.isEmpty)
        return cell.replies.count - before - 1
    }

    @Test("A write waits for the window of its set, but not for the backlog")
    func backlog() {
        var cell = LargeCell(sets: 1, members: [0, 1], hasHardDisks: true)
        cell.write(set: 0, blocks: 800)
        cell.run(.milliseconds(1))
        cell.write(set: 0, blocks: 1, session: quiet)
        let ahead = position(in: &cell)
        print("a write waits for \(ahead) of 800 writes to its set")
        #expect(ahead < 2 * Limits.preparedBytes / Limits.block)
    }

    @Test("Sets take turns for credit")
    func credit() {
        var cell = LargeCell(sets: 4, members: [0, 1], hasHardDisks: true)
        for set in 0..<3 { cell.write(set: set, blocks: 300) }
        cell.run(.milliseconds(1))
        cell.write(set: 3, blocks: 1, session: quiet)
        let ahead = position(in: &cell)
        print("a write waits for \(ahead) of 900 writes to other sets")
        // The third set must not fill its whole window first.
        #expect(ahead < (Limits.prepareCredit + Limits.preparedBytes * 3 / 4) / Limits.block)
    }

    @Test("Only the flooding client's own read waits for the sweep")
    func reads() {
        var filled = LargeCell(sets: 1, members: [0, 1], hasHardDisks: true)
        filled.write(set: 0, blocks: 264)
        filled.run(.seconds(3))
        for session in [quiet, SessionID(rawValue: 4)] {
            var cell = filled
            _ = cell.read(set: 0, block: 0)
            _ = position(in: &cell)
            for block in 0..<64 as Range<UInt16> { _ = cell.read(set: 0, block: block * 4) }
            _ = cell.read(set: 0, block: 260, session: session)
            let ahead = position(in: &cell)
            print("a read of session \(session) waits for \(ahead) of 64 reads")
            #expect(session == quiet ? ahead <= 3 : ahead >= 60)
        }
    }
}
