// Repair timers across elections, and disks that flap, are slow or are lost (C19, C26).

import Base
import Master
import Supervisor
import Testing
import Wire

extension MasterGroup {
    fileprivate static func running(
        masters: Int = 1, servers: Int = 4, goal: Int = 3,
        repairDelay: Interval = Limits.repairDelay
    ) -> MasterGroup {
        let group = MasterGroup(
            masters: masters, servers: servers, goal: goal, repairDelay: repairDelay
        ) {
            $0.grayPause = .seconds(10)
        }
        group.reportPause = .milliseconds(200)
        group.run(milliseconds: 4_000)
        return group
    }
    private var leadingCore: MasterCore? { leader.flatMap { cores[$0] } }
    fileprivate var allSets: [SetStatus] {
        leadingCore?.report?.cluster.setMap(after: .none).sets ?? []
    }
    fileprivate var impaired: [ImpairedDisk] { leadingCore?.report?.grayFaults.disks ?? [] }
    fileprivate func isRepaired(without disk: DiskID) -> Bool {
        let lists = allSets.map(\.configuration.members)
        return !lists.isEmpty && lists.allSatisfy { $0.count == goal && !$0.contains(disk) }
    }
    fileprivate func transferLeadership() {
        #expect(query(.admin(.order(.transfer(nil)))) == .outcome(.done))
    }
    fileprivate func flap(_ index: Int, times: Int, restarts: Bool = false) {
        for _ in 0..<times {
            servers[index].isUp = false
            run(milliseconds: 4_000)
            servers[index].isUp = true
            if restarts { servers[index].incarnation += 1 }
            run(milliseconds: 3_000)
        }
    }
}

@Suite struct FaultTimerTests {
    @Test("Elections neither restart nor shorten the repair delay", arguments: [2, 3])
    func repairDelay(goal: Int) {
        let group = MasterGroup.running(masters: 3, goal: goal, repairDelay: .seconds(12))
        group.servers[0].isUp = false
        for _ in 0..<2 {
            group.run(milliseconds: 6_000)
            #expect(group.servers.allSatisfy { $0.fills.isEmpty })
            group.transferLeadership()
        }
        group.run(milliseconds: 8_000)
        #expect(group.isRepaired(without: group.servers[0].disk))
    }

    @Test("A server that restarts with an empty folder is refilled at once", arguments: [2, 3])
    func emptyFolder(goal: Int) {
        let group = MasterGroup.running(servers: 3, goal: goal)
        let old = group.servers[0]
        group.servers[0] = FakeServer(id: ServerID(rawValue: 9))
        group.servers[0].place = old.id
        group.run(milliseconds: 8_000)
        #expect(group.isRepaired(without: old.disk))
    }

    @Test("Sets do not wait for disks if the cell has too few servers")
    func tooFewServers() {
        let waits = MasterGroup.running(servers: 2).allSets.map { $0.task?.waits }
        #expect(!waits.isEmpty && waits.allSatisfy { $0 == .noPlace([]) })
    }

    @Test("Repeated outages do not multiply the sets", arguments: [3, 4], [false, true])
    func setCount(servers: Int, restarts: Bool) {
        let group = MasterGroup.running(servers: servers)
        let before = group.allSets.count
        group.flap(0, times: 4, restarts: restarts)
        #expect(group.allSets.count <= 2 * before)
        #expect(group.impaired.map(\.cause) == (restarts ? [] : [.flapping]))
    }

    @Test("The pause of a flapping server survives an election, ends, and then doubles")
    func pause() {
        let group = MasterGroup.running(masters: 3)
        group.flap(0, times: 2)
        #expect(group.impaired.isEmpty)
        group.flap(0, times: 1)
        group.transferLeadership()
        group.run(milliseconds: 4_000)
        #expect(group.impaired.map(\.outages) == [3])
        #expect(group.isRepaired(without: group.servers[0].disk))
        group.run(milliseconds: 4_000)
        #expect(group.impaired.isEmpty && !group.isRepaired(without: group.servers[0].disk))
        group.flap(0, times: 1)
        #expect(group.impaired.map { $0.pauseSeconds > 10 } == [true])
    }

    @Test("A flapping server is used again when the cell needs it")
    func needed() {
        let group = MasterGroup.running(servers: 3)
        group.flap(0, times: 3)
        group.servers[1].isUp = false
        group.run(milliseconds: 4_000)
        #expect(group.impaired.map(\.pauseSeconds) == [0])
        group.run(milliseconds: 2_000)
        #expect(group.allSets.allSatisfy { $0.isServing && $0.configuration.members.count == 2 })
    }

    @Test("A disk is slow if its flushes stay slow, but not after one long flush")
    func slowFlushes() {
        let group = MasterGroup.running()
        for second in 0..<8 as Range<UInt32> {
            group.servers[0].flushTime = 790_000 + second % 2 * 10_000
            group.servers[1].flushTime = 3_000_000 - second * 150_000
            group.run(milliseconds: 1_000)
        }
        #expect(group.impaired.map(\.disk) == [group.servers[0].disk])
        group.servers[0].flushTime = 5_000
        group.run(milliseconds: 1_000)
        #expect(group.impaired.isEmpty)
    }

    @Test("If every open set has a slow disk, the leader opens one set without it")
    func setWithoutSlowDisk() {
        let group = MasterGroup(masters: 1, servers: 4)
        // One of the last two disks is always full, so the first disk joins every set.
        for full in [3, 2] {
            group.servers[full].used = 100 << 30
            group.run(milliseconds: 4_000)
            group.servers[full].used = 1 << 30
        }
        group.run(milliseconds: 2_000)
        let (slow, before) = (group.servers[0].disk, group.allSets.count)
        #expect(group.allSets.allSatisfy { $0.configuration.members.contains(slow) })
        group.servers[0].flushTime = 150_000
        group.run(milliseconds: 4_000)
        #expect(group.allSets.count == before + 1)
        #expect(group.allSets.count { !$0.configuration.members.contains(slow) } == 1)
    }

    @Test("A slow disk that every set needs causes no new sets")
    func neededSlowDisk() {
        let group = MasterGroup.running(servers: 3)
        let before = group.allSets.count
        group.servers[0].flushTime = 150_000
        group.run(milliseconds: 4_000)
        #expect(group.allSets.count == before)
    }
}
