// How the medium of a set ranks against hosts and racks, and what plans make of media.

import Base
import Placement
import Testing

private struct Place {
    var host: String
    var medium: Medium
    var percent: UInt64 = 0
    var rack = ""
    var isUp = true
}

/// One server and one disk of 100 GiB for each place, numbered from 0.
private func view(_ places: [Place]) -> ClusterView {
    var view = ClusterView(
        servers: places.enumerated().map {
            ClusterView.Server(
                id: ServerID(rawValue: UInt64($0)), host: $1.host, rack: $1.rack, isUp: $1.isUp)
        },
        disks: places.enumerated().map {
            ClusterView.Disk(
                id: DiskID(rawValue: UInt64($0)), server: ServerID(rawValue: UInt64($0)),
                capacity: 100 << 30, used: $1.percent << 30, medium: $1.medium)
        }, sets: [])
    view.separatesMedia = true
    return view
}

private func disks(_ numbers: UInt64...) -> [DiskID] { numbers.map(DiskID.init) }

@Suite struct MediaTests {
    private let mixed = ["a", "b", "c"].flatMap {
        [Place(host: $0, medium: .ssd), Place(host: $0, medium: .hdd)]
    }

    private func learners(beside members: [DiskID], in places: [Place]) -> Set<DiskID?> {
        var (view, random) = (view(places), SeededRandom(seed: 1))
        view.medium = .ssd
        return Set(
            (0..<20).map { _ in
                PlacementPolicy.chooseLearner(
                    beside: members, goal: 3, in: view, random: &random, isAllowed: { _ in true })?
                    .disk
            })
    }

    @Test("A repair prefers another host to its medium, and its medium to another rack (E18)")
    func repairs() {
        #expect(learners(beside: disks(0, 2), in: mixed) == Set(disks(4)))
        var places = mixed
        places[4].host = "a"
        #expect(learners(beside: disks(0, 2), in: places) == Set(disks(5)))
        places = mixed.map { Place(host: $0.host, medium: $0.medium, rack: "near") }
        places.append(Place(host: "d", medium: .hdd, rack: "far"))
        #expect(learners(beside: disks(0, 2), in: places) == Set(disks(4)))
        let domains = FailureDomains(view(places))
        #expect(domains.spread(of: disks(0, 2, 4)) == .forced)
        #expect(domains.spread(of: disks(1, 3, 5)) == .avoidable)
    }

    @Test("New chunks stay on their medium, borrow for a missing host, and fail if it is full")
    func newChunks() {
        func placing(_ change: (inout [Place]) -> Void) -> (members: [DiskID]?, isFull: Bool) {
            var (places, random) = (mixed, SeededRandom(seed: 1))
            change(&places)
            var view = view(places)
            view.prefer(.ssd, for: 3)
            let choice = PlacementPolicy.chooseMembers(goal: 3, in: view, random: &random)
            return (choice?.members, view.takesFull)
        }
        #expect(placing { _ in } == (disks(0, 2, 4), false))
        #expect(placing { $0[4].isUp = false } == (disks(0, 2, 5), false))
        #expect(placing { ($0[2].isUp, $0[4].isUp) = (false, false) } == (disks(0, 3, 5), false))
        #expect(placing { ($0[0].percent, $0[2].percent) = (100, 100) }.isFull)
    }

    @Test("A plan evens out each medium by itself")
    func plans() {
        let percents: [(Medium, UInt64)] = [(.ssd, 80), (.ssd, 60), (.hdd, 30), (.hdd, 10)]
        let places = percents.enumerated().map {
            Place(host: "h\($0)", medium: $1.0, percent: $1.1)
        }
        let sets = (0..<80).map { number in
            MovableSet(
                set: SetID(rawValue: UInt64(number + 1)), epoch: Epoch(rawValue: 1),
                members: disks(UInt64(number % 4)), bytes: 1 << 30)
        }
        var planner = RebalancePlanner(view: view(places), threshold: 10_000)
        let moves = planner.run(over: SetListing(sets))
        #expect(Set(moves.map { [$0.move.from, $0.move.to] }) == [disks(0, 1), disks(2, 3)])
        #expect(moves.count == 20 && planner.isEven && moves.last?.score == 0)
    }
}
