// How a chunk server looks for the leader.

import Base
import Testing

@Suite struct LeaderContactTests {
    @Test("A server that cannot reach the leader reports to every follower (C22)")
    func unreachableLeader() {
        var cell = TestCell(count: 1)
        cell.isLeaderUnreachable = true
        cell.run(.seconds(3))
        #expect(cell.contactedFollowers.count == 2)
    }
}
