// Placement with broken links and surplus replicas.

import Base
import Placement
import Testing

private func disk(_ number: Int) -> DiskID { DiskID(rawValue: UInt64(number)) }
private func server(_ number: Int) -> ServerID { ServerID(rawValue: UInt64(number)) }

@Suite struct LinkTests {
    @Test("New sets avoid a broken pair, or put the primary between them", arguments: [3, 4])
    func members(servers: Int) throws {
        let view = smallCell(used: Array(repeating: 0, count: servers), broken: [(0, 1)])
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
        let view = smallCell(used: [0, 0], sets: Array(repeating: [0, 1], count: 30) + [[1, 0]])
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
        let view = smallCell(used: [0, 0, 0], broken: [(1, 0)])
        let others = PlaceExplanation(members: [disk(0)], goal: 2, in: view).others
        #expect(others.map(\.absence) == [.disconnected(from: disk(0)), .candidate])
    }

    @Test("Raising and lowering the goal keep replicas on different hosts")
    func separation() {
        let view = smallCell(used: [0, 0, 200], hosts: ["a", "a", "b"])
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
        let view = smallCell(used: [70, 70, 70, 0], sets: [[0, 1, 2], [3, 0, 1]])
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
            let (view, goal) = (
                smallCell(used: used, sets: sets), Redundancy(members: sets[0].count)
            )
            return (0..<1_000).count { _ in
                PlacementPolicy.chooseSet(for: goal, in: view, random: &random)?.set.rawValue == 0
            }
        }
        #expect(chosen(used: [250, 100, 180, 120], sets: [[0], [1], [2], [3]]) == 0)
        #expect(chosen(used: [250, 250, 250, 250], sets: [[0], [1], [2], [3]]) > 200)
        #expect(chosen(used: [250, 100], sets: [[0, 1]]) == 1_000)
    }

    @Test("A new chunk avoids a small disk, even an empty one, while other sets have room (C40)")
    func room() {
        func count(_ small: UInt64, ahead: Int = 0, excluded: DiskID? = nil) -> Int {
            let disks: [ClusterView.Disk] = [small << 20, 1 << 40].enumerated().map { index, size in
                ClusterView.Disk(
                    id: DiskID(rawValue: UInt64(index)), server: ServerID(rawValue: UInt64(index)),
                    capacity: size, used: 0)
            }
            let cell = smallCell(used: [0, 0], sets: Array(repeating: [0], count: 63) + [[1]])
            let view = ClusterView(servers: cell.servers, disks: disks, sets: cell.sets)
            var random = SeededRandom(seed: 1)
            return (0..<200).count { _ in
                let choice = PlacementPolicy.chooseSet(
                    for: 1, in: view, ahead: ahead, excluded: excluded, random: &random)
                return choice?.set.rawValue != 63
            }
        }
        #expect(count(200) == 0)
        #expect(count(500) > 100)
        #expect(count(500, ahead: 8) == 0)
        #expect(count(500, excluded: DiskID(rawValue: 0)) == 0)
    }
}
