// Masters that are not where the log says: they say so, and the log learns it without a new
// configuration (M17).

import Base
import Consensus
import Testing

@Suite struct AddressTests {
    private func place(_ name: String) -> PeerAddress {
        PeerAddress(network: name, socket: "", machine: "")
    }

    @Test("The log gets the new addresses of masters, once, from themselves", arguments: 1...20)
    func moved(seed: UInt64) throws {
        var network = PaxosNetwork(
            count: 3, seed: seed, faults: Faults(loss: 50, duplicates: 20, delay: 20))
        for index in [0, 2] { network.members[index].node?.address = place("new-\(index + 1)") }
        try network.run(.seconds(8))
        let addresses = network.members.map { member in
            member.node?.membership.members.map(\.address.network)
        }
        #expect(addresses == Array(repeating: ["new-1", "m2", "new-3"], count: 3))
        #expect(network.members.allSatisfy { $0.node?.membership.number == 1 })
        // The next leader knows as much.
        let leader = try #require(network.servingNodes.first)
        network.crash(leader)
        try network.run(.seconds(8))
        #expect(network.members.allSatisfy { $0.node?.located == $0.node?.membership })
        network.heal()
        try network.run(.seconds(3))
        try network.checkConverged()
    }
}
