// The replicated rules of the metadata archive: what it keeps, and which deletions wait for it.

import Base
import FileTree
import MasterState
import Testing

extension Cell {
    /// A cell whose archive has one checkpoint.
    fileprivate static func archived() -> Cell {
        var cell = Cell()
        cell.expect(.done, .raise(format: 4))
        cell.expect(.done, .archive(.start))
        cell.storeCheckpoint()
        return cell
    }

    fileprivate mutating func storeCheckpoint() {
        let progress = ArchiveProgress(end: slot, time: now)
        expect(.done, .archive(.allocate(ArchivePlace(checkpoint: slot, first: 0), in: sets[2])))
        expect(.done, .archive(.storedCheckpoint(progress)))
    }

    fileprivate mutating func storeLog(through end: Slot) {
        let last = metadata.archive.through
        expect(.done, .archive(.allocate(ArchivePlace(first: last.next.rawValue), in: sets[2])))
        expect(.done, .archive(.storedLog(after: last, ArchiveProgress(end: end, time: now))))
    }

    /// The chunks that the next tick orders to be deleted.
    fileprivate mutating func deletions() -> [ChunkID] {
        expect(.done, .tick)
        let orders = metadata.pendingDrops(limit: 100) { _ in true }
        expect(.done, .confirmDrops(orders.map(\.order)))
        return orders.flatMap(\.chunks)
    }

    fileprivate mutating func changeVolume(_ change: VolumeChange) {
        let outcome = self.change(.volume(change))
        #expect(outcome == .done)
        while metadata.tree.hasSteps { expect(.done, .maintainVolumes(isShortOfSpace: false)) }
    }
}

@Suite struct ArchiveTests {
    @Test("The chunks of a large checkpoint survive a restart, and leave room for the log")
    func manyChunks() throws {
        let cell = Cell.archived()
        var state = cell.metadata
        func apply(_ action: Command.Action) -> Outcome {
            state.apply(Command(time: cell.now, action: action), slot: cell.slot)
        }
        for chunk in 0..<16_400 as Range<UInt64> {
            let place = ArchivePlace(checkpoint: cell.slot, first: chunk * 64)
            _ = apply(.archive(.allocate(place, in: cell.sets[2])))
        }
        let log = Command.Action.archive(.allocate(ArchivePlace(first: 1), in: cell.sets[2]))
        #expect(apply(log) == .conflict)
        #expect(apply(.raise(format: 5)) == .done)
        #expect(apply(log) == .done)
        let loaded = try decode(encode(state))
        #expect(loaded.archive.chunks.count == 16_402 && loaded.digest() == state.digest())
    }

    @Test("A bypassed layer is deleted once the bypass is archived (A4)", arguments: [false, true])
    func pins(snapshotGoesFirst: Bool) throws {
        var cell = Cell.archived()
        let (root, volume) = (cell.create("v", .directory), VolumeID(rawValue: 1))
        cell.changeVolume(.create(root))
        let file = cell.create("f", in: root, set: cell.sets[0])
        cell.extend(file, to: 100)
        cell.changeVolume(.snapshot(volume, name: "a", .manual, identity: 1))
        let snapshot = try #require(cell.metadata.tree.snapshots.all(of: volume).first).id
        _ = cell.allocate(file, 0, [cell.sets[0]])
        let layers = try cell.metadata.tree.chain(of: file, index: 0).layers.map(\.chunk)
        if snapshotGoesFirst { cell.changeVolume(.removeSnapshot(snapshot)) }
        let (before, number) = (cell.slot, SetNumber(set: cell.sets[0], number: .none))
        cell.changeVolume(
            .bypass(LayerBypass(target: layers[0], skipped: [layers[1]], next: nil, number: number))
        )
        if !snapshotGoesFirst { cell.changeVolume(.removeSnapshot(snapshot)) }
        cell.replace(with: try decode(encode(cell.metadata)))
        cell.storeLog(through: before)
        #expect(cell.deletions() == [])
        cell.storeLog(through: before.next)
        #expect(cell.deletions() == [layers[1]])
        cell.expectEqualTwins()
    }

    @Test("While the archive lags, merges pause and removed files are deleted (A3)")
    func lag() {
        var cell = Cell.archived()
        cell.succeeds(.renewSession)
        #expect(cell.deletions() == [])
        #expect(cell.metadata.archive.lag(at: cell.now + .seconds(60)) == .zero)
        let file = cell.create("f", set: cell.sets[0])
        _ = cell.unlink("f")
        #expect(cell.deletions().map(\.inode) == [file])
        #expect(!cell.metadata.archive.pausesMerges(at: cell.now + .seconds(10)))
        #expect(cell.metadata.archive.pausesMerges(at: cell.now + .seconds(60)))
        cell.storeLog(through: cell.slot)
        #expect(!cell.metadata.archive.pausesMerges(at: cell.now + .seconds(60)))
    }

    @Test("The archive keeps two checkpoints with their entries, and accepts no gap")
    func retention() {
        var cell = Cell.archived()
        cell.storeLog(through: cell.slot)
        let first = cell.metadata.archive.chunks.map(\.id)
        cell.storeCheckpoint()
        cell.storeLog(through: cell.slot)
        #expect(cell.deletions() == [])
        cell.storeCheckpoint()
        #expect(cell.deletions() == first && cell.metadata.archive.chunks.count == 3)
        #expect(cell.metadata.cluster.setRecords.allSatisfy { $0.chunks == 0 })
        let progress = ArchiveProgress(end: cell.slot, time: cell.now)
        cell.expect(
            .conflict, .archive(.storedLog(after: cell.metadata.archive.through.next, progress)))
    }

    @Test("A restore keeps the old archive, which can be discarded once a new one exists (A5, A6)")
    func restore() throws {
        let cell = Cell.archived()
        var (state, slot) = (cell.metadata, cell.slot)
        func run(_ action: Command.Action) -> Outcome {
            slot = slot.next
            return state.apply(Command(time: cell.now, action: action), slot: slot)
        }
        func own() -> [LayoutChunk] {
            state.archive.chunks.map { LayoutChunk(chunk: $0.id, set: $0.set) }
        }
        let leftovers = Leftovers(sets: [SetID(rawValue: 9)], chunks: own())
        #expect(state.startOver() == nil && state.archive.restoredFrom.slot == cell.slot)
        #expect(run(.operate(.discard(leftovers))) == .refused(Refusal(.restoreUnfinished, 0)))
        #expect(run(.archive(.start)) == .done && state.archive.id?.restores == 1)
        let progress = ArchiveProgress(end: slot, time: cell.now)
        _ = run(.archive(.allocate(ArchivePlace(checkpoint: slot, first: 0), in: cell.sets[0])))
        #expect(run(.archive(.storedCheckpoint(progress))) == .done)
        let data = LayoutChunk(
            chunk: ChunkID(inode: .root, index: 0, version: Limits.loadedTruncations),
            set: cell.sets[0])
        for live in [
            Leftovers(sets: cell.sets), Leftovers(chunks: own()), Leftovers(chunks: [data]),
        ] {
            #expect(run(.operate(.discard(live))) == .refused(Refusal(.changedSet, 1)))
        }
        #expect(state.tree.chunks.pendingCounts.drops == 0)
        #expect(run(.operate(.discard(leftovers))) == .done)
        let copy = try decode(encode(state))
        #expect(copy.digest() == state.digest() && copy.restore.isDiscarded(leftovers.sets[0]))
        #expect(copy.tree.chunks.pendingCounts.drops == 1)
    }
}
