// The rules of log format 4 for files that several clients use.

import Base
import FileTree
import MasterState
import Testing

@Suite struct SharedFileTests {
    private func cell(format: UInt16) -> Cell {
        var cell = Cell.withJournals()
        cell.expect(.done, .raise(format: format))
        return cell
    }

    @Test(
        "A key reaches an open file without a name in its tree until it releases it",
        arguments: [3, 4] as [UInt16])
    func lastName(format: UInt16) throws {
        var cell = cell(format: format)
        let (keeper, home, file) = (
            cell.session, cell.create("home", .directory), cell.create("backup")
        )
        cell.succeeds(.link(file, parent: home, name: [UInt8](name: "f")))
        cell.enter(ClientKey(id: 5, name: "guest", root: home))
        #expect(cell.unlink("f", in: home, holders: [cell.session]) == .done)
        #expect(cell.change(.truncate(file, size: 5)).isSuccess == (format == 4))
        let isForeign = cell.metadata.tree.isForeignOrphan(file, for: keeper)
        #expect(!isForeign)
        #expect(try decode(encode(cell.metadata)).digest() == cell.metadata.digest())
        cell.succeeds(.releaseOrphans([file]))
        cell.fails(.stale, .truncate(file, size: 0))
        #expect(cell.attributes(file)?.links == 1)
    }

    @Test("A write replaces an mtime that was set a little ahead", arguments: [3, 4] as [UInt16])
    func timeAhead(format: UInt16) {
        var cell = cell(format: format)
        let (file, ahead) = (cell.create("f"), cell.now + .seconds(20))
        var changes = AttributeChanges()
        changes.modified = .at(ahead)
        cell.succeeds(.setAttributes(file, changes))
        let written = cell.now
        cell.succeeds(.extend([FileEnd(inode: file, end: 1, truncation: 0, modified: written)]))
        #expect(cell.attributes(file)?.modified == (format == 4 ? written : ahead))
    }
}
