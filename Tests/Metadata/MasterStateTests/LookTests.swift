// What clients that know a file ask of it: attributes and layout of one moment.

import Base
import FileTree
import MasterState
import Testing

@Test("A look tells a file's attributes, and its layout if it was truncated since")
func look() throws {
    var cell = Cell()
    let file = cell.create("file", set: cell.sets[0])
    cell.extend(file, to: 500)
    func mark(_ truncation: UInt32) -> FileEnd {
        FileEnd(inode: file, end: 0, truncation: truncation, modified: .zero)
    }
    let before = try #require(cell.attributes(file))
    #expect(cell.metadata.tree.look(mark(0)) == .done(before))
    cell.succeeds(.truncate(file, size: 20))
    let after = try #require(cell.attributes(file))
    let layout = try cell.metadata.tree.layout(file, first: 0, count: 0)
    #expect(after.size == 20 && layout.cuts.count == 1)
    #expect(cell.metadata.tree.look(mark(0)) == .outdated(after, layout))
    #expect(cell.metadata.tree.look(mark(1)) == .done(after))
    #expect(cell.unlink("file") == .done)
    #expect(cell.metadata.tree.look(mark(1)) == .failed(.stale))
}
