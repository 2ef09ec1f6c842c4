// Beacons and synced marks wait for a pause, so that occasional writes do not pay for them.

import Base
import ChunkServer
import LogStore
import Node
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
                for _ in 0..<2 {
                    _ = cell.read(set: set, block: 0)
                    cell.run(.milliseconds(8) / Int64(sets))
                }
            }
            cell.counts = .init()
            cell.run(.seconds(1))
            #expect(cell.counts.replicationFrames == sets * 4 * (1 + 1))
            return cell.counts.turns - cell.counts.syncs * 2
        }
        #expect(turns(afterUsing: 16) <= turns(afterUsing: 1) + 8)
    }

    @Test("The first read of an idle set reads the disk while it asks for one lease (C11)")
    func coldRead() {
        var cell = LargeCell(sets: 2)
        cell.write(set: 1, blocks: 1)
        cell.run(.seconds(1))
        cell.counts = .init()
        var cutOff = cell
        let request = cell.read(set: 1, block: 0)
        cell.run(.seconds(3))
        #expect(cell.replies[request].flatMap { try? ReadReply($0) }?.status == .done)
        #expect(cell.counts.reads == 1 && cell.counts.replicationFrames == 4)

        cutOff.kill(1)
        let unanswered = cutOff.read(set: 1, block: 0)
        cutOff.run(.milliseconds(100))
        #expect(cutOff.counts.reads == 1 && cutOff.replies[unanswered] == nil)
        cutOff.run(.seconds(1))
        #expect(cutOff.replies[unanswered].flatMap { try? ReadReply($0) }?.status == .notServing)
        let next = cutOff.read(set: 1, block: 0)
        cutOff.run(.milliseconds(10))
        #expect(cutOff.replies[next].flatMap { try? ReadReply($0) }?.status == .notServing)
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

    @Test(
        "After a pause or a clean stop, damage to the last write is not taken for a torn write",
        arguments: [false, true])
    func markedDamage(isStopped: Bool) {
        var cell = TestCell(count: 1)
        let data = Array("the only replica of the last write".utf8)
        _ = cell.write(0, 1, [cell.extent(data)])
        cell.run(.milliseconds(1))
        if isStopped { cell.servers[0].inbox.append(.stop) }
        cell.run(isStopped ? .milliseconds(1) : Limits.markDelay)
        cell.kill(0)
        let damaged = cell.servers[0].disk.damage(data)
        cell.start(0)
        cell.run(.seconds(1))
        #expect(damaged == 1 && cell.alarms.contains { $0.contains("damaged") })
    }

    @Test("Backups restore an unmarked write that the primary finds damaged after a power cut")
    func unmarkedDamage() {
        var cell = TestCell()
        let data = Array("acknowledged just before the power cut".utf8)
        _ = cell.write(cell.primary, 1, [cell.extent(data)])
        cell.run(.milliseconds(100))
        for index in 0..<3 { cell.kill(index) }
        let damaged = cell.servers[cell.primary].disk.damage(data)
        for index in 0..<3 { cell.start(index) }
        cell.run(.seconds(5))
        let reply = cell.read(cell.primary)
        #expect(damaged == 1 && reply?.content(size: data.count) == data)
    }
}
