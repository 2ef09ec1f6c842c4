// Disks on one file system, as the leader counts them, and what else reports say of a server.

import Base
import Master
import Testing
import Wire

@Suite struct SharedSpaceTests {
    private let gib: UInt64 = 1 << 30

    @Test("A writer gets other sets as soon as one disk is nearly full")
    func steering() throws {
        let group = MasterGroup(masters: 1, servers: 2, goal: 1)
        group.run(milliseconds: 1_000)
        let session = try #require(group.openSession(1))
        func offeredDisks() -> Set<DiskID>? {
            let reply = group.query(.session(.report(ClientReport(wantedBytes: 1 << 20))), session)
            guard case .spaceReserved(let space) = reply else { return nil }
            return Set(space.sets.flatMap(\.configuration.members))
        }
        #expect(offeredDisks() == [])
        group.servers[0].used = 100 * gib - gib / 2
        group.run(milliseconds: 300)
        #expect(offeredDisks() == [group.servers[1].disk])
    }

    @Test("What is free on a file system that several disks share is counted once")
    func shared() throws {
        let group = MasterGroup(masters: 1, servers: 4)
        // Three on one file system of one machine; the fourth has the same number elsewhere.
        for index in 0..<3 { group.servers[index].machine = "one" }
        for index in 0..<4 {
            group.servers[index].space = DiskSpace(
                fileSystem: 7, free: 30 * gib, spare: index == 0 ? 2 * gib : 0)
        }
        group.run(milliseconds: 1_000)
        let capacities = try #require(group.status()).servers.flatMap(\.disks).map(\.capacity)
        // Each uses 1 GiB of the 100 GiB that it found when it started. What is free has to hold
        // the reserves too.
        func part(_ free: UInt64) -> UInt64 { free * gib / 100 * 95 }
        #expect(
            capacities == [3 * gib + part(10), gib + part(10), gib + part(10), gib + part(30)])
        guard case .statistics(let statistics) = group.query(.read(.statistics)) else {
            Issue.record("no statistics")
            return
        }
        #expect(statistics.capacity == capacities.reduce(0, +) / 3)

        // One that is gone leaves its part to the others; an unknown file system is a disk's own.
        group.servers[1].isUp = false
        group.servers[3].space = DiskSpace()
        group.run(milliseconds: 4_000)
        let after = try #require(group.status()).servers.flatMap(\.disks).map(\.capacity)
        #expect(after[3] == 100 * gib)
        #expect(after[2] == gib + part(15))

        // The quota of one dataset takes nothing from the others of its pool.
        group.servers[0].space = DiskSpace(fileSystem: 7, free: 0)
        group.run(milliseconds: 500)
        let limited = try #require(group.status()).servers.flatMap(\.disks).map(\.capacity)
        #expect(limited[0] == gib && limited[2] == gib + part(15))
    }

    @Test("Whoever has just begun to lead does not call the cell full")
    func newLeader() throws {
        let group = MasterGroup(masters: 3, servers: 4)
        group.run(milliseconds: 1_000)
        let before = group.query(.read(.statistics))
        group.crash(try #require(group.leader))
        #expect(group.query(.read(.statistics)) == before)
        guard case .statistics(let statistics) = before else {
            Issue.record("no statistics")
            return
        }
        #expect(statistics.free > 0)
    }

    @Test("Bad frames and refused callers of servers are in the status")
    func connections() throws {
        let group = MasterGroup(masters: 1, servers: 1)
        group.servers[0].connections = ConnectionCounts(badFrames: 3, refused: 4)
        group.run(milliseconds: 1_000)
        let status = try #require(group.status())
        #expect(status.servers[0].connections == ConnectionCounts(badFrames: 3, refused: 4))
        #expect(status.masters[0].connections == ConnectionCounts())
    }

    @Test("If every open set has a disk with little room, one without it is opened (C40)")
    func roomySet() throws {
        let group = MasterGroup(masters: 1, servers: 6)
        group.run(milliseconds: 1_000)
        let session = try #require(group.openSession(1))
        // Only one of twenty choices of disks has none of these three.
        for index in 0..<3 { group.servers[index].used = 100 * gib - gib / 8 }
        group.run(milliseconds: 3_000)
        let sets = try #require(group.status()).sets.total
        let file = try #require(group.create(session, 1, "file"))
        let reply = group.change(session, 2, .allocate(file.inode, first: 0, count: 16))
        guard case .layout(let layout) = reply else {
            Issue.record("\(reply as Any)")
            return
        }
        let disks = Set(layout.sets.flatMap(\.configuration.members))
        #expect(disks == Set(group.servers[3...].map(\.disk)))
        group.run(milliseconds: 1_000)
        #expect(try #require(group.status()).sets.total == sets)
    }

    @Test("A refused chunk leaves its disk before that reports, unless the cell is full (K60)")
    func reallocation() throws {
        let group = MasterGroup(masters: 1, servers: 2, goal: 1)
        group.run(milliseconds: 3_000)
        let session = try #require(group.openSession(1))
        let creation = Creation(parent: .root, name: [97], kind: .file, mode: 0o644)
        guard case .created(_, let old) = group.change(session, 1, .create(creation)),
            let place = old.chunks.first,
            case .opened(_, let new) = group.change(session, 2, .reallocate(place))
        else {
            Issue.record("no chunk has moved")
            return
        }
        let disks = (old.sets + new.sets).flatMap(\.configuration.members)
        #expect(Set(disks) == Set(group.servers.map(\.disk)))
        for index in group.servers.indices { group.servers[index].used = 100 * gib }
        group.run(milliseconds: 1_000)
        let moved = try #require(new.chunks.first)
        #expect(group.change(session, 3, .reallocate(moved)) == .failed(.noSpace))
    }

    @Test("A disk gets the medium that an operator has set, and again after each restart")
    func medium() throws {
        let group = MasterGroup(masters: 1, servers: 2, goal: 1)
        group.run(milliseconds: 1_000)
        let session = try #require(group.openSession(1))
        let choice = Operation.setMedium(group.servers[0].disk, .hdd, isDetected: false)
        #expect(group.change(session, 1, .operate(choice)) == .done)
        for _ in 0..<2 {
            group.run(milliseconds: 200)
            #expect(group.servers.map(\.medium) == [.hdd, .ssd])
            group.servers[0].medium = .ssd
        }
    }
}
