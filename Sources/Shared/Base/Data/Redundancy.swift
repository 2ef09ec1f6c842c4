// How many replicas data must have. Only this file compares a number of members with a goal.

/// The goal of a cell, a volume or a replica set. Each member is on a different server.
package struct Redundancy: Hashable, Comparable, Sendable, ExpressibleByIntegerLiteral {
    /// The number of members of a healthy set.
    package let members: Int

    package init(members: Int) { self.members = members }
    /// Converts a goal from the log or from a message.
    package init(stored members: UInt8) { self.members = Int(members) }
    package init(integerLiteral members: Int) { self.members = members }
    package static func < (left: Self, right: Self) -> Bool { left.members < right.members }

    /// The fewest members with which a set accepts writes (C5).
    package var minMembers: UInt8 { UInt8(min(members, 2)) }
    /// The number of members that a healthy set can lose without losing data.
    package var toleratedLosses: Int { members - 1 }

    package func isShort(_ count: Int) -> Bool { count < members }
    package func hasSurplus(_ count: Int) -> Bool { count > members }
    package func matches(_ count: Int) -> Bool { count == members }
    package func missing(_ count: Int) -> Int { max(0, members - count) }
    package func acceptsWrites(with count: Int) -> Bool { count >= minMembers }
    /// The goal that can be reached with `count` servers or members.
    package func limited(to count: Int) -> Redundancy { Redundancy(members: min(members, count)) }

    /// Applies the stored goal of a volume or a set, in which 0 stands for the cell's goal (V12).
    package func overridden(by fixed: UInt8) -> Redundancy {
        fixed == 0 ? self : Redundancy(stored: fixed)
    }
}

extension Redundancy: CustomStringConvertible {
    package var description: String { String(members) }
}

extension SetConfiguration {
    /// The goal of this set in a cell with the given goal.
    package func goal(or cell: Redundancy) -> Redundancy { cell.overridden(by: goal) }

    package var acceptsWrites: Bool { acceptsWrites(with: members.count) }
    package func acceptsWrites(with count: Int) -> Bool { count >= minMembers }

    /// The fewest running members with which the set serves reads and writes.
    package var requiredMembers: Int { max(1, Int(minMembers)) }
    package func isAvailable(with count: Int) -> Bool { count >= requiredMembers }
}
