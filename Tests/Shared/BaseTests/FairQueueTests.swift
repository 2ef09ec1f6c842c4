// The rotation of tenants and their shares of a limit (S16).

import Base
import Testing

@Suite struct FairQueueTests {
    @Test("The queue and the shares agree with a list of lanes", arguments: 1...10)
    func model(seed: Int) throws {
        var random = SeededRandom(seed: UInt64(seed))
        var (queue, shares) = (FairQueue<Int>(), TenantShares())
        var lanes: [[Int]] = []
        func tenant(_ element: Int) -> Tenant { Tenant(key: 0, client: UInt64(element % 10)) }
        for step in 0..<500 {
            let new = step * 10 + random.below(seed)
            if random.chance(3, of: 5) {
                queue.append(new, of: tenant(new))
                shares.add(1, to: tenant(new))
                let index = lanes.firstIndex { tenant($0[0]) == tenant(new) }
                if let index { lanes[index].append(new) } else { lanes.append([new]) }
            } else if random.chance(1, of: 8) {
                func matches(_ element: Int) -> Bool { element % 3 != step % 3 }
                let removed = queue.remove(where: matches)
                #expect(removed == Array(lanes.joined()).filter(matches))
                for element in removed { shares.add(-1, to: tenant(element)) }
                for index in lanes.indices { lanes[index].removeAll(where: matches) }
            } else if let element = queue.popFirst() {
                let lane = lanes.removeFirst()
                #expect(element == lane[0])
                lanes.append(Array(lane.dropFirst()))
                shares.add(-1, to: tenant(element))
            }
            lanes.removeAll { $0.isEmpty }
            let all = Array(lanes.joined())
            let held = all.count { tenant($0) == tenant(new) }
            try #require(queue.elements == all)
            #expect(queue.first == all.first && queue.count == all.count)
            #expect(queue.count(of: tenant(new)) == held && shares[tenant(new)] == held)
            #expect(shares.total == all.count && shares.holders == lanes.count)
        }
    }

    @Test("Floods leave room for a quiet tenant", arguments: [1, 2, 7])
    func shares(floods: Int) {
        var shares = TenantShares()
        for step in 0..<3_000 {
            let tenant = Tenant(key: UInt64(1 + step % floods), client: UInt64(step))
            if shares.hasRoom(for: tenant, limit: 1_500) { shares.add(1, to: tenant) }
        }
        #expect(1_500 - shares.total == 1_500 / (2 * floods + 1))
        #expect(shares.hasRoom(for: Tenant(key: 99), limit: 1_500))
    }
}
