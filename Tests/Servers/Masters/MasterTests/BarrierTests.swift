// What the leader waits for around a snapshot, and what it tells about volumes.

import Base
import Master
import Node
import Testing
import Wire

@Suite struct BarrierTests {
    @Test("The lease of an ended session blocks snapshots until the servers' receipts (V1)")
    func endedSession() throws {
        let cell = try VolumeGroup(hasReceipts: true)
        _ = try cell.create("f", in: cell.directory)
        let holder = try cell.lease()
        cell.setReceipts(false)
        #expect(cell.group.change(holder, 2, .closeSession) == .done)
        #expect(cell.snapshot("a") != .done)
        cell.setReceipts(true)
        #expect(cell.snapshot("b") == .done)
    }

    @Test("A refused snapshot names the client that has not flushed", arguments: [0, 1])
    func lateClient(late: Int) throws {
        let cell = try VolumeGroup()
        let group = cell.group
        let holders = [try cell.lease(), try #require(group.openSession(3))]
        _ = group.change(holders[1], 1, .volume(.acquire(cell.volume, number: 1, need: .zero)))
        let number = RequestNumber(rawValue: 100)
        let snapshot = MetadataRequest(
            session: cell.session, number: number, firstIncomplete: number,
            change: .volume(.snapshot(cell.volume, name: "a", .manual, identity: 1)))
        try #require(group.ask(snapshot, of: 0) == .outcome(.retry))
        #expect(
            group.query(.read(.volume(.flushed(cell.volume))), holders[1 - late]) == .outcome(.done)
        )
        group.run(milliseconds: 9_000)
        let refusal = Refusal(.leaseHeld, holders[late].rawValue)
        #expect(group.ask(snapshot) == .outcome(.refused(refusal)))
    }

    @Test("With client keys, a snapshot is unreadable until older permits are refused (V10)")
    func permits() throws {
        let cell = try VolumeGroup(hasReceipts: true)
        let file = try cell.create("f", in: cell.directory).attributes.inode
        func isReadable(_ snapshot: VolumeSnapshot) -> Bool {
            let query = MetadataQuery.read(
                .layout(file.inSnapshot(snapshot.id), first: 0, count: 1))
            let reply = cell.group.ask(MetadataRequest(session: cell.session, query: query), of: 0)
            return reply != .outcome(.retry)
        }
        #expect(
            cell.change(.operate(.allow(ClientKey(id: 5, name: "guest", squashesRoot: false))))
                == .done)
        #expect(cell.snapshot("old") == .done)
        cell.group.run(milliseconds: 500)
        let written = try cell.create("g", in: cell.directory).attributes.inode
        cell.group.keyID = 5
        let guest = try #require(cell.group.openSession(2))
        _ = cell.group.query(
            .session(.permits([ChunkID(inode: written, index: 0, version: 0)])), guest)
        cell.group.keyID = 0
        cell.setReceipts(false)
        #expect(cell.snapshot("new") == .done)
        cell.group.run(milliseconds: 500)
        let all = cell.snapshots
        #expect(all.map(isReadable) == [true, false])
        let item = CloneItem(file.inSnapshot(all[1].id), .create, .root, name: [1])
        let number = RequestNumber(rawValue: 100)
        let clone = MetadataRequest(
            session: cell.session, number: number, firstIncomplete: number,
            change: .volume(.clone([item])))
        #expect(cell.group.ask(clone, of: 0) == .outcome(.retry))
        cell.setReceipts(true)
        cell.group.run(milliseconds: 500)
        #expect(all.map(isReadable) == [true, true])
    }

    @Test("A permit that is issued while a snapshot is being committed predates it (V10)")
    func racingPermit() throws {
        let cell = try VolumeGroup()
        let (group, file) = (cell.group, try cell.create("f", in: cell.directory).attributes.inode)
        let key = ClientKey(id: 5, name: "guest", squashesRoot: false)
        #expect(cell.change(.operate(.allow(key))) == .done)
        group.keyID = key.id
        let guest = try #require(group.openSession(2))
        let number = RequestNumber(rawValue: 100)
        let snapshot = MetadataRequest(
            session: cell.session, number: number, firstIncomplete: number,
            change: .volume(.snapshot(cell.volume, name: "a", .manual, identity: 1)))
        group.hang(0, true)
        // The first request only begins the barrier.
        for _ in 0..<2 {
            let connection = ConnectionID(rawValue: 99)
            group.deliver(snapshot.frame(request: 0), from: .client(connection), to: 0)
            group.run(milliseconds: 5)
        }
        let chunk = ChunkID(inode: file, index: 0, version: 0)
        guard case .permits(let permits)? = group.query(.session(.permits([chunk])), guest) else {
            throw FileError.io
        }
        group.hang(0, false)
        group.keyID = 0
        group.run(milliseconds: 100)
        let (permit, taken) = (try #require(permits.first), try #require(cell.snapshots.first))
        #expect(permit.rights.contains(.write) && permit.until <= taken.time + Limits.permitTime)
    }

    @Test("A scheduled snapshot that fails three times is logged")
    func missed() throws {
        let cell = try VolumeGroup()
        let holder = try cell.lease()
        var settings = VolumeSettings()
        settings.hourly = 1
        #expect(cell.change(.volume(.configure(cell.volume, settings))) == .done)
        cell.group.checksIndexes = false
        cell.group.reportPause = .milliseconds(500)
        for round in 2..<9 as Range<UInt64> {
            cell.group.run(milliseconds: 10_000)
            _ = cell.change(.renewSession)
            _ = cell.group.change(holder, round, .renewSession)
        }
        guard case .events(let events)? = cell.group.query(.admin(.events(after: 0))) else {
            throw FileError.io
        }
        #expect(events.count { $0.kind == .snapshotMissed } == 1 && cell.snapshots.isEmpty)
    }

    @Test("The space of a volume shows both of its quotas")
    func space() throws {
        let cell = try VolumeGroup()
        var settings = VolumeSettings()
        settings.quota = VolumeUsage(bytes: 1 << 20, files: 10)
        #expect(cell.change(.volume(.configure(cell.volume, settings))) == .done)
        _ = try cell.create("f", in: cell.directory)
        guard
            case .volume(.space(let space))? = cell.group.query(
                .read(.volume(.space(cell.directory))))
        else { throw FileError.io }
        #expect(space.total == settings.quota)
        #expect(space.free == VolumeUsage(bytes: 1 << 20, files: 8))
    }
}
