// The indexes of the cluster map agree with its records, also after a snapshot.

import Base
import FileTree
import MasterState
import Testing

private func expectConsistent(_ state: MasterState, disks: [DiskID]) {
    let sets = state.cluster.setRecords
    #expect(state.cluster.setCount == sets.count)
    #expect(state.cluster.openSetIDs == sets.filter { !$0.isFull }.map(\.key))
    #expect(state.cluster.widestSet == sets.map(\.configuration.members.count).max())
    let third = SetID(rawValue: 3)
    #expect(state.cluster.setRecords(from: third, limit: 2) == Array(sets.dropFirst(2).prefix(2)))
    for disk in disks {
        let own = sets.filter { $0.configuration.members.contains(disk) }
        let copysets = state.cluster.copysets(of: disk)
        #expect(state.cluster.sets(on: disk) == own)
        #expect(state.cluster.setCount(on: disk) == own.count)
        #expect(Set(copysets) == Set(own.map(\.configuration.members)))
        #expect(Set(copysets).count == copysets.count)
        #expect(
            state.pendingDrops(ledBy: disk, limit: 99) { _ in true }
                == state.pendingDrops(limit: 99) { $0.configuration.primary == disk })
        #expect(
            state.pendingCuts(ledBy: disk, limit: 99) { _ in true }
                == state.pendingCuts(limit: 99) { $0.configuration.primary == disk })
    }
}

extension Cell {
    /// Adds or removes a member of a set, and draws its primary again.
    fileprivate mutating func toggle(_ disk: DiskID, in set: SetID, _ random: inout SeededRandom) {
        guard var next = metadata.cluster.set(set)?.configuration else { return }
        let stay = next.members.filter { $0 != disk }
        guard !stay.isEmpty else { return }
        next.epoch = next.epoch.next
        next.members = stay == next.members ? (stay + [disk]).sorted() : stay
        next.primary = stay[random.below(stay.count)]
        let incarnations = next.members.map { _ in Incarnation(rawValue: 1) }
        expect(.set(next), .changeEpoch(next, incarnations: incarnations))
    }
}

@Suite struct ClusterIndexTests {
    @Test("Indexes follow epochs, closing, reopening, deletions and truncations")
    func indexes() throws {
        var cell = Cell()
        var random = SeededRandom(seed: 1)
        for index in 4...5 as ClosedRange<UInt64> {
            cell.expect(.done, cell.registration(index, incarnation: 1))
        }
        let disks = (1...5).map { DiskID(rawValue: $0) }
        var seen = (drops: 0, cuts: 0)
        for step in 0..<300 {
            let set = SetID(rawValue: UInt64(1 + random.below(cell.metadata.cluster.setCount)))
            let disk = disks[random.below(disks.count)]
            switch random.below(8) {
            case 0: _ = cell.run(.createSet(members: [disk], primary: disk))
            case 1:
                let isFull = random.chance(1, of: 2)
                _ = cell.run(isFull ? .setFull(set) : .reopenSet(set))
                #expect(cell.metadata.cluster.set(set)?.isFull == isFull)
            case 2:
                cell.create("\(step)", set: set)
                _ = cell.unlink("\(step)")
                cell.expect(.done, .tick)
            case 3:
                let file = cell.create("\(step)", set: set)
                cell.extend(file, to: 100)
                cell.succeeds(.truncate(file, size: 10))
            case 4:
                let drops = cell.metadata.pendingDrops(ledBy: disk, limit: 1) { _ in true }
                let cuts = cell.metadata.pendingCuts(ledBy: disk, limit: 1) { _ in true }
                cell.expect(.done, .confirmDrops(drops.map(\.order)))
                cell.expect(.done, .confirmCuts(cuts))
                seen = (seen.drops + drops.count, seen.cuts + cuts.count)
            default: cell.toggle(disk, in: set, &random)
            }
            if step % 10 == 0 { expectConsistent(cell.metadata, disks: disks) }
        }
        #expect(seen.drops > 5 && seen.cuts > 5)
        let restored = try decode(encode(cell.metadata))
        expectConsistent(restored, disks: disks)
        #expect(restored.tree.chunks.pendingCounts == cell.metadata.tree.chunks.pendingCounts)
        cell.expect(.conflict, .reopenSet(SetID(rawValue: 999)))
    }

    @Test("Emptying the trash clears earlier departures only, in snapshots too")
    func trash() throws {
        var cell = Cell()
        var random = SeededRandom(seed: 2)
        let disk = DiskID(rawValue: 3)
        cell.toggle(disk, in: cell.sets[0], &random)
        cell.expect(.done, .operate(.emptyTrash))
        cell.toggle(disk, in: cell.sets[1], &random)
        let restored = try decode(encode(cell.metadata))
        #expect(restored.digest() == cell.metadata.digest())
        for state in [cell.metadata, restored] {
            #expect(state.cluster.setRecords.map { $0.memberLeft > .zero } == [false, true, false])
        }
    }

    @Test("At the limit of disks, only known servers register")
    func diskLimit() {
        var cell = Cell()
        let limit = UInt64(ClusterMap.diskLimit)
        for index in 4...limit { cell.expect(.done, cell.registration(index, incarnation: 1)) }
        #expect(!cell.metadata.cluster.hasRoom(for: ServerID(rawValue: limit + 1)))
        cell.expect(.conflict, cell.registration(limit + 1, incarnation: 1))
        cell.expect(.done, cell.registration(limit, incarnation: 2))
        #expect(cell.metadata.cluster.disks(of: ServerID(rawValue: limit)).count == 1)
    }
}
