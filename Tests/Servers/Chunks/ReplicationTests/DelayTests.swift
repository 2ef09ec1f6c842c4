// A member that delays writes is told from one that does not (C21).

import Base
import Replication
import Testing

@Suite struct DelayTests {
    /// Writes all the time; the acknowledgements of `slow` are lost, or its disk never syncs.
    private func run(
        _ world: inout ReplicaWorld, _ time: Interval, losesFrom slow: Int?
    ) {
        let end = world.now + time
        var rounds = 0
        while world.now < end {
            if let slow {
                world.links[slow * world.members.count + world.primary] = []
            }
            // The world's checks are linear in the log, so the log is kept short.
            if rounds % 5 == 0 {
                world.nextWrite += 1
                world.open.append(world.nextWrite)
            }
            rounds += 1
            world.round()
        }
    }

    @Test("The primary names the member that it waits for, after some windows, and not the others")
    func slowBackup() throws {
        var world = try ReplicaWorld.serving()
        // With these roles, answers to beacons also wait for the next round, where they are lost.
        let (slow, primary) = (0, 2)
        world.give(members: [0, 1, 2], primary: primary)
        run(&world, .seconds(3), losesFrom: nil)
        #expect(world.members[primary].replica?.slow.isEmpty == true)
        run(&world, Limits.slowWindow * 5, losesFrom: slow)
        let named = try #require(world.members[primary].replica?.slow)
        #expect(named.map(\.disk) == [world.disk(slow)])
        #expect(named.allSatisfy { Int($0.windows) >= Limits.slowWindows })
        run(&world, Limits.slowWindow * 3, losesFrom: nil)
        #expect(world.members[primary].replica?.slow.isEmpty == true)
    }

    @Test("A burst that a member takes long to store counts, though its first record went fast")
    func slowBurst() throws {
        var world = try ReplicaWorld.serving()
        let (slow, primary) = (0, 2)
        // What it answers within a round is delivered in the next one.
        world.give(members: [0, 1, 2], primary: primary)
        for _ in 0..<40 { world.round() }
        try #require(world.members[primary].replica?.isServing == true)
        let link = slow * world.members.count + primary
        world.open += Array(1...40)
        for round in 0..<750 {
            // Five records a second.
            let stored = RecordNumber(rawValue: UInt64(2 + round / 20))
            world.links[link] = world.links[link].map { message in
                guard case .acknowledge(let durable, let committed, let fill) = message.body
                else { return message }
                var message = message
                message.body = .acknowledge(
                    durable: min(durable, stored), committed: committed, fill: fill)
                return message
            }
            world.round()
        }
        let named = try #require(world.members[primary].replica?.slow)
        #expect(named.map(\.disk) == [world.disk(slow)])
        #expect(named.allSatisfy { Int($0.windows) >= Limits.slowWindows })
    }
}
