// Directory delegations in a volume that reaches its metadata limit (V30).

import Base
import FileTree
import Testing
import Wire

@Test("A journal that reaches the metadata limit ends its delegation until there is room")
func delegationsAtMetadataLimit() throws {
    let cell = try VolumeGroup()
    let directory = try cell.create("d", in: cell.directory, kind: .directory).attributes.inode
    try #require(cell.change(.volume(.limitMetadata(cell.volume, 1_000))) == .done)
    let wish = Change.delegate([directory], names: 10)
    try #require(cell.change(wish) == .delegated([directory]))
    func recalls(afterAdding bytes: Int) throws -> [InodeID] {
        let value = [UInt8](repeating: 1, count: bytes)
        let change = Change.setExtendedAttribute(directory, name: [1], value: value, flags: [])
        try #require(cell.change(.journal([JournalEntry(time: .zero, change: change)])) == .done)
        let reply = cell.group.query(.session(.wanted(Backlog(), leader: 0)), cell.session)
        guard case .wanted(let recalled, _, _)? = reply else { throw FileError.io }
        return recalled
    }
    #expect(try recalls(afterAdding: 1) == [])
    #expect(try recalls(afterAdding: 900) == [directory])
    try #require(cell.change(.unlock([.names(of: directory)]))?.isSuccess == true)
    cell.group.run(milliseconds: 200)
    #expect(cell.change(wish) == .held(.none, .names(of: .root)))
    try #require(cell.change(.volume(.limitMetadata(cell.volume, nil))) == .done)
    #expect(cell.change(wish) == .delegated([directory]))
}
