// Rules of log format 3 that protect files from lost writes and from a second lock holder.

import Base
import FileTree
import MasterState
import Testing

@Suite struct LostWriteTests {
    @Test("Trimming the tail keeps size and times, and needs format 3 (K21)")
    func trimTail() throws {
        var cell = Cell()
        let file = cell.create("file")
        _ = cell.allocate(file, 0, cell.sets)
        cell.extend(file, to: 100)
        let trim = Change.truncate(file, size: Change.currentSize)
        cell.fails(.tooLarge, trim)
        cell.expect(.done, .raise(format: 3))
        let before = cell.attributes(file)
        cell.succeeds(trim)
        #expect(cell.attributes(file) == before)
        let layout = try cell.metadata.tree.layout(file, first: 0, count: 3)
        #expect(layout.chunks.count == 1 && layout.cuts == [Cut(truncation: 1, size: 100)])
    }

    @Test("Only its sole holder can lock or change a file without a name")
    func foreignOrphan() {
        var cell = Cell()
        cell.expect(.done, .raise(format: 3))
        let file = cell.create("file")
        let lock = Change.lock(FileLock(inode: file, flavour: .flock, owner: 1, isExclusive: false))
        cell.succeeds(.unlink(parent: .root, name: .init(name: "file"), holders: [cell.session]))
        cell.succeeds(lock)
        cell.session = cell.open(nonce: 2)
        cell.fails(.stale, lock)
        cell.fails(.stale, .truncate(file, size: 1))
    }
}
