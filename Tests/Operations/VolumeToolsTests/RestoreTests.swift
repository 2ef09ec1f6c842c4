// The snapshots that a repeated restore points to.

import Base
import Testing
import VolumeTools

@Test("A restore names the states that earlier restores have saved since its target")
func earlierRestoreStates() {
    let names = ["before-restore-1", "target", "before-restore-2", "other", "before-restore-3"]
    let all = names.enumerated().map { index, name in
        VolumeSnapshot(
            id: BarrierNumber(rawValue: UInt32(index + 1)), volume: .none, name: name,
            kind: .manual, identity: 1)
    }
    #expect(TreeRestore.earlierStates(in: all, target: all[1]) == [names[2], names[4]])
    #expect(TreeRestore.earlierStates(in: all, target: all[4]).isEmpty)
}
