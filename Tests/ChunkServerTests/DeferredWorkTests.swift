// Beacons and synced marks wait for a pause, so that occasional writes do not pay for them.

import Base
import ChunkServer
import Node
import Store
import Testing
import Wire

@Suite struct DeferredWorkTests {
    @Test("The sets of a disk announce their commits and renew their leases in one turn")
    func combinedBeacons() {
        func turns(afterUsing sets: Int) -> Int {
            var cell = LargeCell(sets: 20)
            cell.run(cell.now.next(multipleOf: Limits.leaseBeacon) - cell.now)
            for set in 1...sets {
                cell.write(set: set, blocks: 1)
                _ = cell.read(set: set, block: 0)
                cell.run(.milliseconds(16) / Int64(sets))
            }
            cell.counts = .init()
            cell.run(.seconds(1))
            #expect(cell.counts.replicationFrames == sets * 4 * (1 + 4))
            return cell.counts.turns - cell.counts.syncs * 2
        }
        #expect(turns(afterUsing: 16) <= turns(afterUsing: 1) + 8)
    }

    @Test("A backup refuses to read a write until it learns of the commit, which needs no traffic")
    func readsAtBackups() throws {
        var cell = TestCell()
        let (backup, first) = ((cell.primary + 1) % 3, RecordNumber(rawValue: 1))
        let request = cell.write(cell.primary, 1, [cell.extent([1, 2, 3])])
        cell.run(.milliseconds(1))
        #expect(cell.writeReply(request)?.number == first)
        var early = cell
        let refused = early.read(backup, allowsBackup: true, from: first)
        #expect(refused?.status == .notServing)
        cell.run(Limits.leaseBeacon)
        cell.kill(cell.primary)
        let served = cell.read(backup, allowsBackup: true, from: first)
        #expect(served?.content(size: 3) == [1, 2, 3])
    }
}
