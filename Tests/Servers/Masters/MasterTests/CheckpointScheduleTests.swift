// The distance between checkpoints follows their size (M16).

import Base
import Master
import Node
import Testing
import Wire

@Suite struct CheckpointScheduleTests {
    /// The checkpoint of 100 million files.
    private static let large: UInt64 = 10_600_000_000

    /// The disk space of the log when a checkpoint becomes due. An entry takes whole pages.
    private func log(
        checkpoint: UInt64, entry: Int, adjust: (inout CheckpointSchedule.Usage) -> Void = { _ in }
    ) -> UInt64 {
        var schedule = CheckpointSchedule(
            entries: Limits.checkpointEntries, bytes: Limits.checkpointBytes)
        var usage = CheckpointSchedule.Usage(checkpoint: checkpoint, log: 0)
        adjust(&usage)
        while !schedule.isDue(usage) {
            schedule.countEntry(bytes: entry)
            usage.log += UInt64(entry / 4_096 + 1) * 4_096
        }
        return usage.log
    }

    @Test("A checkpoint has at most twice the bytes of its log", arguments: [60, 60_000])
    func ratio(entry: Int) {
        for size in [1 << 30, Self.large] {
            #expect((size / 2...size).contains(log(checkpoint: size, entry: entry)))
        }
    }

    @Test("The log stays within its bounds of memory and disk space")
    func bounds() {
        let entry = (1 << 20) - 1
        #expect(log(checkpoint: 1_000, entry: 60) == Limits.checkpointEntries * 4_096)
        #expect(log(checkpoint: 40 << 30, entry: entry) <= CheckpointSchedule.memoryBound)
        #expect(log(checkpoint: Self.large, entry: entry) { $0.room = 1 << 30 } == 1 << 30)
        #expect(log(checkpoint: Self.large, entry: entry) { $0.memoryPercent = 50 } == 256 << 20)
    }

    @Test("Masters write less for checkpoints than twice their log, until a follower lacks space")
    func masters() throws {
        let group = MasterGroup(masters: 3, segmentSize: 64 << 10, checkpointEntries: 4)
        let session = try #require(group.openSession(1))
        group.run(milliseconds: 1_000)
        var number: UInt64 = 0
        /// Adds links, and returns what the first master writes meanwhile.
        func link(count: Int, length: Int) -> (checkpoints: Int, log: Int) {
            let before = group.written(by: 0)
            for _ in 0..<count {
                number += 1
                let creation = Creation(
                    parent: .root, name: Array("\(number)".utf8), kind: .symlink, mode: 0o777,
                    target: [UInt8](repeating: 97, count: length))
                #expect(group.change(session, number, .create(creation)) != nil)
                group.run(milliseconds: 20)
            }
            let after = group.written(by: 0)
            return (after.checkpoints - before.checkpoints, after.log - before.log)
        }
        _ = link(count: 100, length: 4_000)
        let usual = link(count: 200, length: 1)
        #expect(usual.checkpoints > 400_000 && usual.checkpoints <= 2 * usual.log, "\(usual)")

        // The follower's file system has no free space, so its log must reuse its segments.
        let follower = (try #require(group.leader) + 1) % 3
        let full = NodeSurroundings(space: DiskSpace(), connections: .init())
        group.deliver(.surroundings(full), to: follower)
        let short = link(count: 200, length: 1)
        #expect(short.checkpoints > usual.checkpoints * 4 / 3, "\(short) after \(usual)")
        #expect(group.alarms.isEmpty && group.halts.isEmpty)
    }
}
