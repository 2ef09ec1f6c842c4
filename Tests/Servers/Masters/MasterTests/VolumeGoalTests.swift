// Replica sets of a volume's goal: creation, choice, repair, and their return to the cell (V12).

import Base
import Master
import Testing
import Wire

@Suite struct VolumeGoalTests {
    @Test("A file gets a set of its volume's goal, and others keep the cell's", arguments: [1, 4])
    func placement(goal: UInt8) throws {
        let cell = try VolumeGroup(goal: goal)
        let inside = cell.configuration(of: try cell.create("a", in: cell.directory).set)
        let outside = cell.configuration(of: try cell.create("b", in: .root).set)
        #expect(inside?.goal == goal && inside?.members.count == Int(goal))
        #expect(inside?.minMembers == min(goal, 2))
        #expect(outside?.goal == 0 && outside?.members.count == 3)
        let status = cell.group.status()
        #expect(status?.goal == 3 && status?.sets.underReplicated == 0)
    }

    @Test("New files avoid the sets that an outage has left with two replicas on one server")
    func afterOutage() throws {
        let cell = try VolumeGroup(goal: 3)
        let (group, others) = (cell.group, cell.group.servers.indices.dropFirst())
        for index in others { group.servers[index].isUp = false }
        group.run(milliseconds: 3_000)
        group.servers.append(FakeServer(id: group.servers[0].id.disk(1)))
        let twins = Set([group.servers[0].disk, group.servers[others.endIndex].disk])
        func sharing() -> [SetConfiguration] { cell.sets.filter { twins.isSubset(of: $0.members) } }
        try #require(group.run { _ in sharing().contains { $0.goal == 3 } })
        for index in others { group.servers[index].isUp = true }
        try #require(group.run { _ in cell.sets.allSatisfy { $0.members.count == 3 } })
        // The leader's moves of the misplaced replicas must not finish.
        for index in group.servers.indices { group.servers[index].finishesFills = false }
        group.run(milliseconds: 1_000)
        let used = try (0..<40).map { try #require(cell.create("\($0)", in: cell.directory).set) }
        #expect(!sharing().isEmpty && !sharing().contains { used.contains($0.set) })
    }

    @Test("A set is repaired to its own goal, and ignores a change of the cell's")
    func repair() throws {
        let cell = try VolumeGroup(goal: 4)
        let set = try cell.create("a", in: cell.directory).set
        try #require(cell.change(.operate(.setGoal(2))) == .done)
        let lost = try #require(cell.configuration(of: set)?.members.first)
        let index = try #require(cell.group.servers.firstIndex { $0.disk == lost })
        cell.group.servers[index].isUp = false
        let isRepaired = cell.group.run { _ in
            cell.sets.allSatisfy {
                $0.members.count == $0.goal(or: 2).members && !$0.members.contains(lost)
            }
        }
        #expect(isRepaired && cell.configuration(of: set)?.members.count == 4)
    }

    @Test("Empty sets of a goal that no volume has any more follow the cell again")
    func unused() throws {
        let cell = try VolumeGroup(goal: 7)
        let set = try cell.create("a", in: cell.directory).set
        #expect(cell.configuration(of: set)?.members.count == 5)
        try cell.set(goal: nil)
        let isSettled = cell.group.run { _ in
            cell.sets.allSatisfy { $0.set == set || $0.goal == 0 && $0.members.count == 3 }
        }
        #expect(isSettled && cell.configuration(of: set)?.goal == 7)
    }
}
