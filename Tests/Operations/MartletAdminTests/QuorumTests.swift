// The diagnosis of a cell without a leader.

import Base
import MartletAdmin
import Testing
import Wire

@Suite struct QuorumTests {
    private static func members(knowingDisks: Bool) -> [MasterMember] {
        (1...3).map { (id: UInt16) in
            MasterMember(
                id: MasterID(rawValue: id),
                address: PeerAddress(network: "m\(id):7420", socket: "", machine: ""),
                disk: knowingDisks ? DiskID(rawValue: UInt64(id)) : .none)
        }
    }
    private let founded = Membership(founders: members(knowingDisks: false))
    private let running = Membership(founders: members(knowingDisks: true)).renewed()

    private func view(
        _ id: UInt16, _ standing: MasterStanding = .voter, in membership: Membership? = nil,
        isEmpty: Bool = false
    ) -> MastersView {
        var view = MastersView(
            id: MasterID(rawValue: id), membership: isEmpty ? founded : membership ?? running,
            leader: nil, end: Slot(rawValue: isEmpty ? 0 : 9))
        view.supplement = MasterVote(
            standing: standing, disk: DiskID(rawValue: UInt64(id) + (isEmpty ? 100 : 0)))
        return view
    }
    private func diagnose(_ views: MastersView...) -> QuorumDiagnosis {
        QuorumDiagnosis(views, asked: 3)
    }

    @Test("A majority with its disks is an election")
    func election() {
        for cell in [
            diagnose(view(1), view(2)), diagnose(view(1), view(2), view(3, isEmpty: true)),
        ] {
            #expect(cell.summary.hasSuffix("they are electing a leader"))
            #expect(cell.remedy.hasPrefix("wait") && !cell.remedy.contains("meta recover"))
        }
    }

    @Test(
        "A majority without its disks needs a recovery",
        arguments: [MasterStanding.damaged, .outdated, .newDisk])
    func lostDisks(standing: MasterStanding) {
        let empty = view(2, isEmpty: true)
        let cell = diagnose(view(1), empty, view(3, standing))
        #expect(cell.summary.contains("without a valid disk: master 2 and master 3"))
        #expect(cell.state(of: empty).contains("without its disk"))
        #expect(cell.remedy.hasPrefix("mount or reinstall") && cell.remedy.contains("meta recover"))
    }

    @Test("A silent master that can complete the majority is started first")
    func silentMaster() {
        let cell = diagnose(view(1), view(2, isEmpty: true))
        #expect(!cell.summary.contains("electing") && cell.remedy.hasPrefix("start the masters"))
    }

    @Test("Masters that were left out of a restore are named")
    func missedRestore() {
        let restored = running.loaded(by: Self.members(knowingDisks: false))
        let cell = diagnose(view(1, in: restored), view(2), view(3))
        #expect(cell.summary.hasSuffix("only some were restored from a dump"))
        #expect(cell.remedy.hasPrefix("stop master 2 and master 3") && cell.remedy.contains("load"))
    }
}
