// Node numbers of directories that move.

import Base
import Mount
import Testing

@Suite struct DirectoryNodesTests {
    private let directory = InodeID(slot: 9, generation: 3)
    private let old = DirectoryNodes.Place(1, [1])
    private let new = DirectoryNodes.Place(5, [1])

    @Test("A moved directory has an alias until the kernel forgets it")
    func alias() {
        var nodes = DirectoryNodes()
        nodes.add(directory.rawValue, at: old)
        #expect(nodes.number(of: directory, at: .init(1, [2])) == directory.rawValue)
        #expect(nodes.number(of: directory, at: new) == nil)
        let alias = nodes.number(ofMoved: directory)
        #expect(alias != directory.rawValue && DirectoryNodes.inode(of: alias) == directory)
        for _ in 0..<2 { nodes.add(alias, at: new) }
        _ = nodes.forget(alias, count: 1)
        #expect(nodes.hasAlias(directory) && nodes.number(of: directory, at: new) == alias)
        _ = nodes.forget(alias, count: 1)
        #expect(!nodes.hasAlias(directory))
    }

    @Test("A rename through the mount keeps the node number", arguments: [false, true])
    func ownRename(isExchange: Bool) {
        var nodes = DirectoryNodes()
        let other = InodeID(slot: 10, generation: 0)
        nodes.add(directory.rawValue, at: old)
        nodes.add(other.rawValue, at: new)
        nodes.rename(old, to: new, isExchange: isExchange)
        #expect(nodes.number(of: directory, at: new) == directory.rawValue)
        #expect(nodes.number(of: other, at: old) == (isExchange ? other.rawValue : nil))
    }
}
