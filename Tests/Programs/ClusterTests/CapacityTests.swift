// What common operations cost, and the way past one leader.

import Glibc
import Testing

@Suite(.serialized) struct CapacityTests {
    @Test("Common operations keep their budgets of allocations, locks and clock reads")
    func budgets() throws {
        let cell = try Cell()
        defer { cell.remove() }
        print(try cell.check("budgets.check").output)
    }

    @Test("The buffered writes of many files have a common bound")
    func manyWriters() throws {
        let cell = try Cell()
        defer { cell.remove() }
        _ = try cell.check("budgets.many_writers")
    }

    @Test("A second cell is mounted inside the first", .enabled(if: geteuid() == 0, "needs root"))
    func twoCells() throws { try checkOnTwoMounts("nesting.two_cells") }
}
