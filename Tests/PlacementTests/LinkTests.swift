// Placement with broken links, surplus replicas, and balancing of small cells.

import Base
import Placement
import Testing

private func disk(_ number: Int) -> DiskID { DiskID(rawValue: UInt64(number)) }
private func server(_ number: Int) -> ServerID { ServerID(rawValue: UInt64(number)) }

/// One server with a 300 MiB disk per element of `used` (in MiB). A set's first member is primary.
private func cell(
    used: [UInt64], hosts: [String]? = nil, sets: [[Int]] = [], broken: [(Int, Int)] = []
) -> ClusterView {
    var view = ClusterView(
        servers: used.indices.map {
            ClusterView.Server(id: server($0), host: hosts?[$0] ?? "h\($0)", rack: "", isUp: true)
        },
        disks: used.indices.map {
            ClusterView.Disk(
                id: disk($0), server: server($0), capacity: 300 << 20, used: used[$0] << 20)
        },
        sets: sets.indices.map {
            ClusterView.OpenSet(
                set: SetID(rawValue: UInt64($0)), members: sets[$0].map(disk),
                primary: disk(sets[$0][0]), stored: 0, recentBytes: 0)
        })
    view.links = LinkMap(broken: broken.map { (server($0.0), server($0.1)) })
    return view
}

@Suite struct LinkTests {
    @Test("New sets avoid a broken pair, or put the primary between them", arguments: [3, 4])
    func members(servers: Int) throws {
        let view = cell(used: Array(repeating: 0, count: servers), broken: [(0, 1)])
        var random = SeededRandom(seed: 1)
        for _ in 0..<100 {
            let drawn = PlacementPolicy.chooseMembers(goal: 3, in: view, random: &random)
            let choice = try #require(drawn)
            #expect(choice.members.count == 3)
            #expect(view.connects(choice.primary, to: choice.members))
            #expect(choice.members.starts(with: [disk(0), disk(1)]) == (servers == 3))
        }
    }

    @Test("New chunks avoid unreachable primaries while another set exists")
    func primaries() {
        let view = cell(used: [0, 0], sets: Array(repeating: [0, 1], count: 30) + [[1, 0]])
        var random = SeededRandom(seed: 1)
        for _ in 0..<50 {
            let choice = PlacementPolicy.chooseSet(
                for: 2, in: view, avoiding: [server(0)], random: &random)
            #expect(choice?.set.rawValue == 30)
        }
        let last = PlacementPolicy.chooseSet(
            for: 2, in: view, avoiding: [server(0), server(1)], random: &random)
        #expect(last != nil)
    }

    @Test("The explanation names the member that a disk cannot reach")
    func explanation() {
        let view = cell(used: [0, 0, 0], broken: [(1, 0)])
        let others = PlaceExplanation(members: [disk(0)], goal: 2, in: view).others
        #expect(others.map(\.absence) == [.disconnected(from: disk(0)), .candidate])
    }

    @Test("Raising and lowering the goal keep replicas on different hosts")
    func separation() {
        let view = cell(used: [0, 0, 200], hosts: ["a", "a", "b"])
        var random = SeededRandom(seed: 1)
        let surplus = PlacementPolicy.chooseSurplus(
            of: [0, 1, 2].map(disk), primary: disk(0), in: view, random: &random)
        #expect(surplus == disk(1))
        let learner = PlacementPolicy.chooseLearner(
            beside: [disk(0)], goal: 2, in: view, random: &random, isAllowed: { _ in true },
            isFree: { $0 != disk(2) })
        #expect(learner?.disk == disk(2))
    }

    @Test("An empty fourth server gets a replica of three new chunks in four")
    func share() {
        let view = cell(used: [70, 70, 70, 0], sets: [[0, 1, 2], [3, 0, 1]])
        var random = SeededRandom(seed: 1)
        let count = (0..<1_000).count { _ in
            PlacementPolicy.chooseSet(for: 3, in: view, random: &random)?.set.rawValue == 1
        }
        #expect(count > 700)
    }

    @Test("A nearly full disk gets new chunks only if the others are as full, or are not enough")
    func fillingEarly() {
        func chosen(used: [UInt64], sets: [[Int]]) -> Int {
            var random = SeededRandom(seed: 1)
            let (view, goal) = (cell(used: used, sets: sets), Redundancy(members: sets[0].count))
            return (0..<1_000).count { _ in
                PlacementPolicy.chooseSet(for: goal, in: view, random: &random)?.set.rawValue == 0
            }
        }
        #expect(chosen(used: [250, 100, 180, 120], sets: [[0], [1], [2], [3]]) == 0)
        #expect(chosen(used: [250, 250, 250, 250], sets: [[0], [1], [2], [3]]) > 200)
        #expect(chosen(used: [250, 100], sets: [[0, 1]]) == 1_000)
    }
}

@Suite struct AutomaticBalanceTests {
    private func balance(_ view: ClusterView, mebibytes: UInt64) -> AutomaticBalance {
        let set = MovableSet(
            set: SetID(rawValue: 1), epoch: .none, members: [disk(0)], bytes: mebibytes << 20)
        return AutomaticBalance(
            view: view, sets: SetListing([set]), percent: 10, minimum: Limits.balanceBytes)
    }
    private func plan(mebibytes: UInt64) -> AutomaticBalance {
        let move = ReplicaMove(
            set: SetID(rawValue: 1), epoch: .none, from: disk(0), to: disk(1),
            bytes: mebibytes << 20)
        return .plan([move])
    }

    @Test("The smallest automatic plan follows the capacity of the disks")
    func smallCell() {
        let uneven = cell(used: [70, 0])
        #expect(balance(uneven, mebibytes: 20) == plan(mebibytes: 20))
        #expect(balance(uneven, mebibytes: 1) == .tooSmall(bytes: 1 << 20, minimum: 3 << 20))
        #expect(balance(uneven, mebibytes: 70) == .noUsefulMove)
        #expect(balance(cell(used: [70, 60]), mebibytes: 5) == .even)
        #expect(balance(cell(used: [70, 0, 70], broken: [(0, 1)]), mebibytes: 20) == .noUsefulMove)
    }

    @Test("Replicas move from a full disk to a disk that is within the threshold")
    func fullDisk() {
        // Of 300 MiB: 100 % and 91 %; 94 % and 85 %; 100 % and 96 %.
        #expect(balance(cell(used: [300, 273]), mebibytes: 6) == plan(mebibytes: 6))
        #expect(balance(cell(used: [282, 255]), mebibytes: 6) == .even)
        #expect(balance(cell(used: [300, 288]), mebibytes: 6) == .even)
    }
}
