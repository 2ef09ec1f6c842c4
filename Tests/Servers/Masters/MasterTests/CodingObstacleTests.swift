// The cause that the leader names when a volume's data cannot be coded.

import Base
import Master
import Testing
import Wire

@Suite struct CodingObstacleTests {
    @Test("A new leader does not call disks full before their servers have reported")
    func afterElection() throws {
        let cell = try VolumeGroup(hasReceipts: true)
        let group = cell.group
        let options = StorageOptions(code: ErasureCode(data: 2, parity: 1), coldAfterSeconds: 10)
        try #require(cell.change(.volume(.setStorage(cell.volume, options))) == .done)
        let file = try cell.create("f", in: cell.directory).attributes.inode
        let end = FileEnd(inode: file, end: 2 << 20, truncation: 0, modified: .zero)
        guard case .extended? = cell.change(.extend([end])) else { throw FileError.io }
        // The file becomes cold with the second barrier.
        group.checksIndexes = false
        group.run(milliseconds: 25_000)

        group.crash(0)
        for index in group.servers.indices { group.servers[index].isUp = false }
        group.start(0)
        var obstacles = Set<StorageObstacle>()
        for _ in 0..<100 {
            group.run(milliseconds: 50)
            if case .volume(.storage(let report))? = group.query(
                .read(.volume(.storage([cell.volume]))))
            {
                obstacles.formUnion(report.volumes.compactMap(\.obstacle))
            }
        }
        #expect(obstacles == [.tooFewDisks])
    }
}
