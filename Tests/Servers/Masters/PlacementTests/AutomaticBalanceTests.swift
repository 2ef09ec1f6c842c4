// Automatic balancing of small cells.

import Base
import Placement
import Testing

private func disk(_ number: Int) -> DiskID { DiskID(rawValue: UInt64(number)) }

@Suite struct AutomaticBalanceTests {
    private func balance(_ view: ClusterView, mebibytes: UInt64) -> AutomaticBalance {
        let set = MovableSet(
            set: SetID(rawValue: 1), epoch: .none, members: [disk(0)], bytes: mebibytes << 20)
        return AutomaticBalance(
            view: view, sets: SetListing([set]), percent: 10, minimum: Limits.balanceBytes)
    }
    private func plan(mebibytes: UInt64) -> AutomaticBalance {
        let move = ReplicaMove(
            set: SetID(rawValue: 1), epoch: .none, from: disk(0), to: disk(1),
            bytes: mebibytes << 20)
        return .plan([move])
    }

    @Test("The smallest automatic plan follows the capacity of the disks")
    func smallestPlan() {
        let uneven = smallCell(used: [70, 0])
        #expect(balance(uneven, mebibytes: 20) == plan(mebibytes: 20))
        #expect(balance(uneven, mebibytes: 1) == .tooSmall(bytes: 1 << 20, minimum: 3 << 20))
        #expect(balance(uneven, mebibytes: 70) == .noUsefulMove)
        #expect(balance(smallCell(used: [70, 60]), mebibytes: 5) == .even)
        #expect(
            balance(smallCell(used: [70, 0, 70], broken: [(0, 1)]), mebibytes: 20) == .noUsefulMove)
    }

    @Test("Replicas move from a full disk to a disk that is within the threshold")
    func fullDisk() {
        // Of 300 MiB: 100 % and 91 %; 94 % and 85 %; 100 % and 96 %.
        #expect(balance(smallCell(used: [300, 273]), mebibytes: 6) == plan(mebibytes: 6))
        #expect(balance(smallCell(used: [282, 255]), mebibytes: 6) == .even)
        #expect(balance(smallCell(used: [300, 288]), mebibytes: 6) == .even)
    }
}
