// Replica sets of a volume's goal: creation, choice, repair, and their return to the cell (V12).

import Base
import Master
import Testing
import Wire

/// A cell of goal 3 on five servers, with one volume.
private final class GoalCell {
    let group = MasterGroup(masters: 1, servers: 5, repairDelay: .seconds(1))
    let session: SessionID
    private(set) var directory = InodeID.root
    private var volume = VolumeID.none
    private var number: UInt64 = 0

    init(goal: UInt8) throws {
        session = try #require(group.openSession(1))
        group.run(milliseconds: 1_000)
        directory = try create("volume", in: .root, kind: .directory).attributes.inode
        try #require(change(.volume(.create(directory))) == .done)
        group.run(milliseconds: 3_000)
        guard
            case .volume(.volumes(let all, _, _, _))? = group.query(.volume(.volumes(after: .none)))
        else { throw FileError.io }
        volume = try #require(all.first).volume.id
        try set(goal: goal)
    }

    func change(_ change: Change) -> Outcome? {
        number += 1
        return group.change(session, number, change)
    }
    func set(goal: UInt8?) throws {
        var settings = VolumeSettings()
        settings.goal = goal
        try #require(change(.volume(.configure(volume, settings))) == .done)
        group.run(milliseconds: 4_000)
    }
    func create(_ name: String, in parent: InodeID, kind: FileKind = .file) throws
        -> (attributes: Attributes, set: SetID?)
    {
        let creation = Creation(parent: parent, name: Array(name.utf8), kind: kind, mode: 0o755)
        guard case .created(let attributes, let layout)? = change(.create(creation)) else {
            throw FileError.io
        }
        return (attributes, layout.chunks.first?.set)
    }
    var sets: [SetConfiguration] {
        guard case .map(let map)? = group.query(.map(after: .none)) else { return [] }
        return map.sets.map(\.configuration)
    }
    func configuration(of set: SetID?) -> SetConfiguration? { sets.first { $0.set == set } }
}

@Suite struct VolumeGoalTests {
    @Test("A file gets a set of its volume's goal, and others keep the cell's", arguments: [1, 4])
    func placement(goal: UInt8) throws {
        let cell = try GoalCell(goal: goal)
        let inside = cell.configuration(of: try cell.create("a", in: cell.directory).set)
        let outside = cell.configuration(of: try cell.create("b", in: .root).set)
        #expect(inside?.goal == goal && inside?.members.count == Int(goal))
        #expect(inside?.minMembers == min(goal, 2))
        #expect(outside?.goal == 0 && outside?.members.count == 3)
        let status = cell.group.status()
        #expect(status?.goal == 3 && status?.sets.underReplicated == 0)
    }

    @Test("A set is repaired to its own goal, and ignores a change of the cell's")
    func repair() throws {
        let cell = try GoalCell(goal: 4)
        let set = try cell.create("a", in: cell.directory).set
        try #require(cell.change(.operate(.setGoal(2))) == .done)
        let lost = try #require(cell.configuration(of: set)?.members.first)
        let index = try #require(cell.group.servers.firstIndex { $0.disk == lost })
        cell.group.servers[index].isUp = false
        let isRepaired = cell.group.run { _ in
            cell.sets.allSatisfy {
                $0.members.count == $0.goal(or: 2) && !$0.members.contains(lost)
            }
        }
        #expect(isRepaired && cell.configuration(of: set)?.members.count == 4)
    }

    @Test("Empty sets of a goal that no volume has any more follow the cell again")
    func unused() throws {
        let cell = try GoalCell(goal: 7)
        let set = try cell.create("a", in: cell.directory).set
        #expect(cell.configuration(of: set)?.members.count == 5)
        try cell.set(goal: nil)
        let isSettled = cell.group.run { _ in
            cell.sets.allSatisfy { $0.set == set || $0.goal == 0 && $0.members.count == 3 }
        }
        #expect(isSettled && cell.configuration(of: set)?.goal == 7)
    }
}
