// Which barriers a pending truncation delays (V2).

import Base
import FileTree
import MasterState
import Testing

@Suite struct PendingTruncationTests {
    @Test("A pending truncation follows its file into a nested volume and through a checkpoint")
    func conversion() throws {
        var volume = VolumeCell()
        let set = volume.cell.sets[1]
        let empty = volume.cell.create("empty", in: volume.root, .directory)
        let directory = volume.cell.create("d", in: volume.root, .directory)
        let file = volume.cell.create("f", in: directory, set: set)
        volume.cell.extend(file, to: 100)
        volume.cell.succeeds(.truncate(file, size: 50))
        for root in [empty, directory] {
            volume.cell.succeeds(.volume(.create(root)))
            volume.settle()
        }
        let ids = [volume.root, empty, directory].map { volume.tree.volume(of: $0) }
        let pending = Refusal(.truncationPending, set.rawValue)
        for tree in [volume.tree, try decode(encode(volume.cell.metadata)).tree] {
            #expect(ids.map { tree.obstacle(toBarrierOf: $0) } == [pending, nil, pending])
        }
        let cuts = volume.cell.metadata.pendingCuts(limit: 9) { _ in true }
        volume.cell.expect(.done, .confirmCuts(cuts))
        #expect(ids.compactMap { volume.tree.obstacle(toBarrierOf: $0) }.isEmpty)
    }
}
