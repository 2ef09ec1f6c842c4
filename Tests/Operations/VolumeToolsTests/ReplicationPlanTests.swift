// What a replication sends and expires.

import Base
import Testing
import VolumeTools

/// One received snapshot for each character. Digits are daily, and letters are manual.
private func snapshots(_ names: String, generation: UInt64 = 0) -> [VolumeSnapshot] {
    zip(names, names.utf8).enumerated().map { index, name in
        var snapshot = VolumeSnapshot(
            id: BarrierNumber(rawValue: UInt32(index + 1)), volume: .none, name: "\(name.0)",
            kind: name.0.isNumber ? .daily : .manual, identity: generation << 8 | UInt64(name.1))
        snapshot.supplement.time = .zero
        return snapshot
    }
}

@Test("A replication starts at the last common snapshot")
func replicationStart() {
    func plan(_ source: String, _ mirror: String, generation: UInt64 = 0) -> [String] {
        let copies = snapshots(mirror, generation: generation)
        let plan = ReplicationPlan(source: snapshots(source), mirror: copies, base: copies.last)
        return [plan.common?.name ?? ""]
            + [plan.missing, plan.conflicting].map { $0.map(\.name).joined() }
    }
    #expect(plan("abc", "") == ["", "abc", ""])
    #expect(plan("abcd", "b") == ["b", "cd", ""])
    #expect(plan("ab", "ab") == ["b", "", ""])
    #expect(plan("acd", "ab") == ["a", "cd", ""])
    #expect(plan("abc", "b", generation: 1) == ["", "c", ""])
    #expect(plan("ab", "ab", generation: 1) == ["", "", "b"])
}

@Test("Removals at the source do not take a mirror below the schedule")
func replicationExpiry() {
    func expired(_ source: String, daily: UInt16, own: UInt16 = 0, prunes: Bool = false) -> String {
        var (near, far, mirror) = (VolumeSchedule(), VolumeSchedule(), snapshots("ah1234z"))
        (near.kept.daily, far.kept.daily, mirror[1].holds) = (daily, own, ["keep"])
        return ReplicationPlan.expired(
            in: mirror, far, source: snapshots(source), near, prunes: prunes
        ).map(\.name).joined()
    }
    #expect(expired("34z", daily: 2) == "12")
    #expect(expired("134z", daily: 2) == "2")
    #expect(expired("z", daily: 3) == "1")
    #expect(expired("34z", daily: 0) == "12")
    #expect(expired("z", daily: 0) == "")
    #expect(expired("z", daily: 0, prunes: true) == "a1234")
    #expect(expired("34z", daily: 2, own: 9) == "")
}
