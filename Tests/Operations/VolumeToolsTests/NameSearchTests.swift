// The work of naming modified files, counted in the directory entries that the leader visits.

import Base
import Testing
import VolumeTools

/// Files with consecutive numbers, which are spread over the directories in turn.
private final class Leader {
    let files: [InodeID]
    let directories: [InodeID]
    private(set) var places: [InodeID: NamePlace] = [:]
    private var entries: [InodeID: [InodeID]] = [:]
    private(set) var visits = 0
    private(set) var listings = 0

    init(files count: UInt64, directories width: UInt64) {
        directories = (0..<width).map { InodeID(rawValue: 2 + $0) }
        files = (0..<count).map { InodeID(rawValue: 100 + $0) }
        for directory in directories { add(directory, to: .root) }
        for (index, file) in files.enumerated() { add(file, to: directories[index % Int(width)]) }
    }

    private func add(_ inode: InodeID, to parent: InodeID) {
        places[inode] = NamePlace(parent: parent, name: Array("\(inode)".utf8))
        entries[parent, default: []].append(inode)
    }

    func search(_ wanted: [InodeID], known: [InodeID: NamePlace] = [:], memory: Int) throws
        -> [InodeID: NamePlace]
    {
        let search = NameSearch(below: .root, page: 4, ToolProgress()) { [self] inodes in
            let found = inodes.compactMap { places[$0] }
            for parent in Set(found.map(\.parent)) { visits += entries[parent, default: []].count }
            return found
        } list: { [self] directory, body in
            listings += 1
            for inode in entries[directory, default: []] {
                visits += 1
                if let place = places[inode] { try body(inode, place) }
            }
        }
        let space = SpillSpace(memory: memory)
        let (inodes, names) = (SpillTable<Bool>(space), SpillTable<NamePlace>(space))
        for inode in wanted { try inodes.set(inode, true) }
        for (inode, place) in known { try names.set(inode, place) }
        var found: [InodeID: NamePlace] = [:]
        try search.places(of: inodes, known: names).scan { found[$0.id] = $0.value }
        return found
    }
}

@Test(
    "The work of naming many files is linear in the size of their directories",
    arguments: [1, 7] as [UInt64], [0, 16 << 20])
func namingManyFiles(directories: UInt64, memory: Int) throws {
    let leader = Leader(files: 2_000, directories: directories)
    let (linked, unchanged) = (leader.files[1_998], leader.files[1_999])
    let link = NamePlace(parent: .root, name: [1])
    var expected = leader.places
    expected[linked] = link
    expected[unchanged] = nil
    let found = try leader.search(leader.files.dropLast(), known: [linked: link], memory: memory)
    #expect(found == expected)
    #expect(leader.visits <= Int(NameSearch.scanLimit + 1) * leader.places.count)
    #expect(leader.listings == leader.directories.count)
}

@Test("A few files in a large directory need no listing")
func namingFewFiles() throws {
    let leader = Leader(files: 2_000, directories: 1)
    let wanted = Array(leader.files.suffix(9))
    let found = try leader.search(wanted, memory: 16 << 20)
    #expect(Set(found.keys) == Set(wanted + leader.directories))
    #expect(leader.listings == 0)
}
