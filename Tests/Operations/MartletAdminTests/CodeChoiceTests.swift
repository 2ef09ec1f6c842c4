// What `volume set` says about a code in a cell with racks.

import Base
import MartletAdmin
import MartletKit
import Testing
import Wire

/// The choice of the code 4+2.
private func choice(_ hosts: [[Medium]], racks: [UInt32], on medium: Medium? = nil) throws
    -> CodeChoice
{
    let deletions = DeletionProgress(
        applied: .none, unpinned: .none, hasUnordered: false, lastOrder: 0, oldestOrder: nil)
    var cell = StorageReport(
        isEnabled: true, hosts: hosts, countsServers: false, cellGoal: 3, deletions: deletions,
        volumes: [])
    cell.supplement.racks = racks
    let code = try #require(ErasureCode("4+2"))
    let options = StorageOptions(code: code, coldMedia: .some(medium))
    let choice = try cell.check(options, replacing: StorageOptions(), in: .none, goal: 3)
    return try #require(choice)
}

struct CodeChoiceTests {
    private let sixHosts = [[Medium]](repeating: [.hdd, .hdd], count: 6)

    @Test("A code that does not survive a rack has a warning, unless the goal does not either")
    func tooFewRacks() throws {
        let racked = try choice(sixHosts, racks: [1, 1, 1, 2, 2, 2])
        #expect(racked.survival.hasSuffix("survives the loss of 2 hosts"))
        #expect(
            racked.warning(against: 3)
                == racked.survival + ", but the goal 3 survives the loss of a rack")
        #expect(racked.warning(against: 1) == nil)
        for racks in [[], [1, 1, 1, 1, 1, 1]] as [[UInt32]] {
            #expect(try choice(sixHosts, racks: racks).warning(against: 3) == nil)
        }
    }

    @Test("A code that survives a rack only by sharing a host promises one host less")
    func unevenRacks() throws {
        let racked = try choice(sixHosts, racks: [1, 1, 1, 2, 2, 3])
        #expect(racked.survival.hasSuffix("the loss of 1 host, or of 2 disks, or of a rack"))
        #expect(racked.warning(against: 2) == nil)
        #expect(
            racked.warning(against: 3)
                == racked.survival + ", but the goal 3 survives the loss of 2 hosts")
    }

    @Test("Only the disks of the code's medium count, each in the rack of its own host")
    func media() throws {
        let hosts: [[Medium]] = [[.ssd, .ssd]] + Array(repeating: [.hdd], count: 6)
        let spread = try choice(hosts, racks: [1, 1, 1, 2, 2, 3, 3], on: .hdd)
        #expect(spread.survival.hasSuffix("2 hosts, or of a rack"))
        #expect(spread.warning(against: 3) == nil)
        let racks: [UInt32] = [1, 2, 2, 2, 3, 3, 3]
        #expect(try choice(hosts, racks: racks).warning(against: 2) == nil)
        let warning = try choice(hosts, racks: racks, on: .hdd).warning(against: 2)
        #expect(warning?.hasSuffix("but the goal 2 survives the loss of a rack") == true)
    }
}
