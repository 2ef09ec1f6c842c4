// Copysets stay bounded through placement, repair and growth, and planning work follows the moves.

import Base
import Placement
import Testing

/// Hosts of 12 disks, whose sets are placed, repaired and moved by the real policy.
struct CopysetCell: SetCatalog {
    private(set) var view = ClusterView(servers: [], disks: [], sets: [])
    private var servers: [ClusterView.Server] = []
    private(set) var disks: [ClusterView.Disk] = []
    private(set) var sets: [[DiskID]: [MovableSet]] = [:]
    private var byDisk: [DiskID: [[DiskID]]] = [:]
    private var lastSet: UInt64 = 0
    var random = SeededRandom(seed: 1)

    init(hosts: Int) { add(hosts: hosts) }

    mutating func add(hosts: Int, capacity: (Int) -> UInt64 = { _ in 16_000_000_000_000 }) {
        for number in disks.count..<disks.count + hosts * 12 {
            let server = ServerID(rawValue: UInt64(number / 12)).disk(number % 12)
            servers.append(.init(id: server, host: "h\(number / 12)", rack: "", isUp: true))
            disks.append(
                .init(
                    id: DiskID(rawValue: UInt64(number)), server: server,
                    capacity: capacity(number), used: 0))
        }
        refresh()
    }

    mutating func refresh() { view = ClusterView(servers: servers, disks: disks, sets: []) }
    func copysets(of disk: DiskID) -> [[DiskID]] { byDisk[disk] ?? [] }
    func movableSets(in copyset: [DiskID]) -> [MovableSet] { sets[copyset] ?? [] }
    var widest: Int { byDisk.values.map(\.count).max() ?? 0 }

    mutating func fill(sets count: Int, bytes: UInt64) {
        for index in 0..<count {
            if index % disks.count == 0 { refresh() }
            var random = random
            let choice = PlacementPolicy.chooseMembers(
                goal: 3, including: disks[index % disks.count].id, in: view, random: &random,
                copysets: copysets)
            self.random = random
            guard let members = choice?.members else { continue }
            lastSet += 1
            insert(
                MovableSet(
                    set: SetID(rawValue: lastSet), epoch: .none, members: members, bytes: bytes))
        }
        refresh()
    }

    private mutating func insert(_ set: MovableSet) {
        for disk in set.members {
            if sets[set.members] == nil { byDisk[disk, default: []].append(set.members) }
            disks[Int(disk.rawValue)].used += set.bytes
        }
        sets[set.members, default: []].append(set)
    }

    mutating func change(_ set: MovableSet, to members: [DiskID]) {
        sets[set.members]?.removeAll { $0.set == set.set }
        if sets[set.members]?.isEmpty == true { sets[set.members] = nil }
        for disk in set.members {
            if sets[set.members] == nil { byDisk[disk]?.removeAll { $0 == set.members } }
            disks[Int(disk.rawValue)].used -= set.bytes
        }
        var changed = set
        changed.members = members.sorted()
        insert(changed)
    }

    mutating func carryOut(_ move: ReplicaMove) {
        let all = copysets(of: move.from).lazy.flatMap(movableSets)
        guard let set = all.first(where: { $0.set == move.set }) else {
            Issue.record("set \(move.set) is not on its source")
            return
        }
        change(set, to: set.members.map { $0 == move.from ? move.to : $0 })
    }

    /// Fails disks and repairs their sets. A disk runs two backfills at a time, which share its
    /// 200 MB/s. Returns the modelled seconds.
    mutating func lose(_ lost: [DiskID], step: UInt64) -> UInt64 {
        var waiting: [MovableSet] = []
        for disk in lost {
            disks[Int(disk.rawValue)].hasFailed = true
            for var set in copysets(of: disk).flatMap(movableSets) {
                change(set, to: set.members.filter { $0 != disk })
                set.members.removeAll { $0 == disk }
                waiting.append(set)
            }
        }
        waiting.sort { $0.set < $1.set }
        var running: [(set: MovableSet, disks: [DiskID], left: UInt64)] = []
        var load: [DiskID: UInt64] = [:]
        var recent = RecentCopysets()
        var (seconds, random) = (0 as UInt64, random)
        while !waiting.isEmpty || !running.isEmpty, seconds < 100_000 {
            refresh()
            let now = Instant.zero + .seconds(Int64(seconds))
            waiting.removeAll { set in
                // One member was the primary of a third of the sets, the other inherits a third.
                let source = set.members[set.set.rawValue % 3 == 0 ? 0 : 1]
                guard load[source, default: 0] < 2,
                    let target = PlacementPolicy.chooseLearner(
                        beside: set.members, goal: 3, in: view, random: &random,
                        isAllowed: { _ in true }, isFree: { load[$0, default: 0] < 2 },
                        copysets: { recent.adding(to: copysets(of: $0), of: $0) })?.disk,
                    load[target, default: 0] < 2
                else { return false }
                recent.note(set.members + [target], now: now)
                for disk in [source, target] { load[disk, default: 0] += 1 }
                running.append((set, [source, target], set.bytes))
                return true
            }
            seconds += step
            for index in running.indices {
                let share = running[index].disks.map { load[$0, default: 1] }.max() ?? 1
                running[index].left -= min(running[index].left, 200_000_000 * step / share)
            }
            for done in running where done.left == 0 {
                change(done.set, to: done.set.members + [done.disks[1]])
                for disk in done.disks { load[disk, default: 0] -= 1 }
            }
            running.removeAll { $0.left == 0 }
        }
        refresh()
        return seconds
    }
}

@Suite struct CopysetTests {
    /// 120 disks with 12 TB each, in sets of 40 GB.
    private static let filled = {
        var cell = CopysetCell(hosts: 10)
        cell.fill(sets: 12_000, bytes: 40_000_000_000)
        return cell
    }()

    @Test("New sets reuse copysets, keep hosts apart and fill disks evenly")
    func placement() {
        let cell = Self.filled
        #expect(cell.sets.count <= cell.disks.count * (Copysets.usual + 6) / 3)
        #expect(cell.disks.allSatisfy { cell.copysets(of: $0.id).count >= Copysets.usual })
        #expect(cell.sets.keys.allSatisfy { Set($0.map { $0.rawValue / 12 }).count == 3 })
        let percents = cell.disks.map(\.usedPercent)
        #expect((percents.max() ?? 0) - (percents.min() ?? 0) <= 10)
    }

    @Test("A lost disk is repaired within a modelled hour, and adds few copysets")
    func repair() {
        var cell = Self.filled
        let before = cell.sets.count
        let seconds = cell.lose([DiskID(rawValue: 7)], step: 50)
        #expect(seconds <= 3_600)
        #expect(cell.sets.keys.allSatisfy { Set($0.map { $0.rawValue / 12 }).count == 3 })
        #expect(cell.sets.count <= before + 2 * Copysets.usual)
        #expect(cell.widest <= Copysets.limit)
    }

    @Test("Without a usable partner, a set still gets a place; a draw asks about few disks")
    func liveness() throws {
        let cell = Self.filled
        var random = SeededRandom(seed: 2)
        let first = DiskID(rawValue: 0)
        let partners = Set(cell.copysets(of: first).joined()).subtracting([first])
        let choice = PlacementPolicy.chooseMembers(
            goal: 3, including: first, in: cell.view, random: &random,
            isAllowed: { !partners.contains($0) }, copysets: cell.copysets)
        #expect(choice?.members.count == 3 && partners.isDisjoint(with: choice?.members ?? []))
        let copyset = try #require(cell.copysets(of: first).first)
        var questions = 0
        let pick = PlacementPolicy.chooseLearner(
            beside: Array(copyset.prefix(2)), goal: 3, in: cell.view, random: &random,
            isAllowed: {
                questions += 1
                return $0 != copyset[2]
            }, copysets: cell.copysets)
        #expect(pick?.separation == .otherHost && pick?.disk != copyset[2])
        #expect(questions < cell.disks.count / 2)
    }

    @Test("Automatic plans fill a new host in bounded steps, and add few copysets")
    func growth() {
        var cell = Self.filled
        let before = cell.sets.count
        cell.add(hosts: 1)
        var (moves, work) = (0, 0)
        for _ in 0..<200 {
            var planner = AutomaticBalance.planner(for: cell.view, percent: 10)
            var isDone = false
            while !isDone {
                let start = planner.work
                isDone = planner.advance(by: 500, over: cell)
                #expect(planner.work - start < 2_500)
            }
            if planner.moves.isEmpty { break }
            for planned in planner.moves { cell.carryOut(planned.move) }
            cell.refresh()
            (moves, work) = (moves + planner.moves.count, work + planner.work)
        }
        #expect(AutomaticBalance.planner(for: cell.view, percent: 10).isEven)
        #expect(work < moves * 500)
        #expect(cell.sets.count <= before + 12 * Copysets.usual && cell.widest <= Copysets.limit)
    }

    @Test("Each disk has its own rate, and a plan's limit applies to all moves")
    func pace() {
        let disks = CopysetCell(hosts: 1).disks
        let (first, second) = ([disks[0].id], [disks[1].id])
        var plan = Rebalance(id: 1, bytesPerSecond: 0, moves: [])
        var pacer = MovePacer()
        pacer.begin(bytes: 8_000 << 20, limited: [disks[0]], in: plan, now: .zero)
        #expect(pacer.allows(second, in: 1, now: .zero))
        #expect(!pacer.allows(first, in: 1, now: .zero + .seconds(99)))
        #expect(pacer.allows(first, in: 1, now: .zero + .seconds(100)))
        plan.bytesPerSecond = 1 << 20
        pacer.begin(bytes: 5 << 20, limited: [], in: plan, now: .zero)
        #expect(!pacer.allows(second, in: 1, now: .zero + .seconds(4)))
        #expect(pacer.allows(second, in: 1, now: .zero + .seconds(5)))
    }
}

@Test("Groups of 4+2 keep hosts apart, and are lost as often as SIZING.md calculates")
func fatalTriples() throws {
    for (hosts, perHost, share) in [(6, 4, 0.63), (20, 12, 0.0065)] {
        let ids = (0..<UInt64(hosts * perHost)).map { (ServerID(rawValue: $0), Int($0) / perHost) }
        let view = ClusterView(
            servers: ids.map { ClusterView.Server(id: $0, host: "\($1)", rack: "", isUp: true) },
            disks: ids.map {
                ClusterView.Disk(
                    id: DiskID(rawValue: $0.0.rawValue), server: $0.0, capacity: 1 << 40, used: 0)
            }, sets: [])
        let map = HostMap(
            ids.map { ($0, PeerAddress(network: "\($1):1", socket: "", machine: "")) },
            countsServers: false)
        let search = ColumnSearch(
            GroupClass(try #require(ErasureCode("4+2"))), in: view, hosts: map)
        var (random, triples) = (SeededRandom(seed: 1), Set<[DiskID]>())
        for number in 0..<ids.count * 16 / 6 {
            let first = view.disks[number % ids.count].id
            let found = search.group(including: first, random: &random) { _ in true }
            let disks = try #require(found).sorted()
            #expect(search.crowding(of: disks) == .none)
            for mask in 0..<64 where mask.nonzeroBitCount == 3 {
                triples.insert(disks.indices.filter { mask >> $0 & 1 == 1 }.map { disks[$0] })
            }
        }
        let all = hosts * (hosts - 1) * (hosts - 2) / 6 * perHost * perHost * perHost
        #expect(abs(Double(triples.count) / Double(all) / share - 1) < 0.1)
    }
}
