// Redundancy: the comparison of a number of members with a goal.

import Base
import Testing

@Suite struct RedundancyTests {
    @Test("A number of members is short of the goal, matches it, or exceeds it")
    func counts() {
        let (goal, counts) = (Redundancy(members: 3), 0...5)
        #expect(counts.filter(goal.isShort) == [0, 1, 2])
        #expect(counts.filter(goal.matches) == [3])
        #expect(counts.filter(goal.hasSurplus) == [4, 5])
        #expect(counts.map(goal.missing) == [3, 2, 1, 0, 0, 0])
        #expect(counts.map(goal.limited) == [0, 1, 2, 3, 3, 3])
        #expect(goal.toleratedLosses == 2)
        #expect("goal \(goal)" == "goal 3")
    }

    @Test("Writes need two members, except at goal 1 (C5)")
    func writes() {
        let goals: [Redundancy] = [1, 2, 3, 9]
        let fewest = goals.map { (0...9).first(where: $0.acceptsWrites) }
        #expect(fewest == [1, 2, 2, 2])
    }

    @Test("A set follows the cell's goal unless it has its own (V12)")
    func fixedGoal() {
        var set = single(minMembers: 1)
        #expect(set.goal(or: 3) == 3)
        set.goal = 1
        #expect(set.goal(or: 3) == 1)
    }

    @Test("A set is available with its stored minimum, and never without a member")
    func availability() {
        let sets = [0, 1, 2].map(single)
        let fewest = sets.map { (0...9).first(where: $0.isAvailable) }
        #expect(fewest == [1, 1, 2])
        #expect(sets.map(\.acceptsWrites) == [true, true, false])
    }

    private func single(minMembers: UInt8) -> SetConfiguration {
        let disk = DiskID(rawValue: 1)
        return SetConfiguration(
            set: SetID(rawValue: 1), epoch: Epoch(rawValue: 1), primary: disk, members: [disk],
            minMembers: minMembers)
    }
}
