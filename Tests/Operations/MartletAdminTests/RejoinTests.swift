// When a chunk server that has started reports that it is ready.

import Base
import MartletAdmin
import MartletKit
import Testing
import Wire

/// `epoch`: the server had the sample's set in this epoch at its start.
private func obstacle(of server: UInt64, in cell: SampleCell, recovered epoch: UInt64? = 0) throws
    -> String?
{
    let sets = epoch.map { [cell.set.id: Epoch(rawValue: $0)] } ?? [:]
    return try RejoinCheck(recovered: [cell.server(server).id: sets])
        .obstacle(in: cell.overview, UnaskedLeader())
}

private func repairing(to disk: UInt64? = nil, waits: WaitReason? = nil) -> SampleCell {
    let target = disk.map { DiskID(rawValue: 100 + $0) }
    return SampleCell(
        members: [1, 2],
        task: TaskStatus(kind: .repair, from: nil, to: target, percent: 40, waits: waits))
}

@Suite struct RejoinTests {
    @Test("A server is ready when it is a member of a complete set in a new epoch")
    func restart() throws {
        #expect(try obstacle(of: 3, in: SampleCell()) == nil)
        // The leader still shows the epoch from before the restart.
        #expect(
            try obstacle(of: 3, in: SampleCell(), recovered: 1)
                == "1 of this server's replica sets; set 7 does not serve with this server yet")
        #expect(
            try obstacle(of: 3, in: SampleCell(down: [3])) == "the leader to register this server")
    }

    @Test("A server that was evicted waits until its sets are complete, with or without it")
    func evicted() throws {
        for cell in [repairing(to: 3), repairing(to: 4)] {
            #expect(
                try obstacle(of: 3, in: cell)?
                    .hasSuffix("set 7 has 2 of 3 replicas, and the next is 40 % copied") == true)
        }
        #expect(try obstacle(of: 3, in: repairing(waits: .noPlace([]))) != nil)
        #expect(try obstacle(of: 3, in: SampleCell(members: [1, 2, 4])) == nil)
    }

    @Test("A member waits for a missing replica only while the cell can replace it")
    func otherServerIsDown() throws {
        #expect(
            try obstacle(of: 1, in: repairing(waits: .absent(seconds: 9)))?
                .hasSuffix("(9 s of the repair delay left)") == true)
        #expect(try obstacle(of: 1, in: repairing(to: 4)) != nil)
        #expect(try obstacle(of: 1, in: repairing(waits: .noPlace([]))) == nil)
    }

    @Test("After an outage, a server waits only for the sets that have evicted it")
    func outage() throws {
        let cell = repairing(waits: .absent(seconds: 9))
        var set = cell.set
        set.copies = SampleCell().set.copies
        let waiting = try (1...4).filter { (server: UInt64) in
            try RejoinCheck(recovered: [cell.server(server).id: [:]])
                .obstacleAfterOutage(in: cell.overview(.all([set])), UnaskedLeader()) != nil
        }
        #expect(waiting == [3])
    }

    @Test("An empty server waits only for sets that it receives, or that its predecessor had")
    func emptyServer() throws {
        var cell = repairing(waits: .absent(seconds: 9))
        #expect(try obstacle(of: 4, in: cell, recovered: nil) == nil)
        #expect(try obstacle(of: 4, in: repairing(to: 4), recovered: nil) != nil)
        (cell.down, cell.places) = ([3], [4: 3])
        #expect(try obstacle(of: 4, in: cell, recovered: nil) != nil)

        let first = RejoinCheck(recovered: [cell.server(1).id: [:]])
        #expect(try first.obstacle(in: SampleCell().overview(.all([])), UnaskedLeader()) == nil)
    }
}
