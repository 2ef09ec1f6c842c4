// A comparison of two snapshots skips the history of other volumes and of other snapshots.

import Base
import FileTree
import MasterState
import Testing

@Test("A comparison visits the history of nested volumes, but not that of unrelated ones")
func comparisonSkipsOtherVolumes() throws {
    var volume = VolumeCell()
    let (other, nested) = (VolumeID(rawValue: 2), VolumeID(rawValue: 3))
    let roots = [InodeID.root, volume.root].map { volume.cell.create("w", in: $0, .directory) }
    for root in roots {
        volume.cell.succeeds(.volume(.create(root)))
        volume.settle()
    }
    // Their rows would fill more than a page.
    let files = (0..<1_100).map { volume.cell.create("f\($0)", in: roots[0]) }
    let own = volume.cell.create("f", in: roots[1])
    volume.snapshot("a")
    for id in [other, nested] {
        volume.cell.succeeds(.volume(.snapshot(id, name: "a", .manual, identity: 8)))
    }
    for file in files + [own] { volume.cell.succeeds(.truncate(file, size: 1)) }
    volume.snapshot("b")
    let ids = volume.tree.snapshots.all(of: volume.id).map(\.id)
    func check() throws {
        let pair = SnapshotPair(old: ids[0], new: ids[1])
        let page = try SnapshotComparison(pair, of: volume.tree).inodes(from: nil)
        #expect(page.inodes == [own])
        #expect(page.next == nil)
    }
    try check()
    for id in [other, nested] {
        volume.cell.succeeds(.volume(.removeSnapshot(volume.tree.snapshots.all(of: id)[0].id)))
    }
    try check()
}

@Test("A snapshot's listing resumes at any cookie among the rows of other snapshots")
func listingAmongRows() throws {
    var volume = VolumeCell()
    var (numbers, expected) = (Array(0..<24), [[Int]]())
    for number in numbers { _ = volume.cell.create("\(number)", in: volume.root) }
    for divisor in [2, 3, 5] {
        volume.snapshot("s\(divisor)")
        expected.append(numbers)
        for number in numbers where number % divisor == 0 {
            _ = volume.cell.unlink("\(number)", in: volume.root, holders: [])
        }
        numbers.removeAll { $0 % divisor == 0 }
    }
    let snapshots = volume.tree.snapshots.all(of: volume.id)
    try #require(snapshots.count == expected.count)
    for (snapshot, numbers) in zip(snapshots, expected) {
        let pair = SnapshotPair(old: nil, new: snapshot.id)
        let comparison = try SnapshotComparison(pair, of: volume.tree)
        for first in 0...24 {
            // The first entry has cookie 3.
            let page = comparison.names(of: volume.root, after: UInt64(first + 2))
            let names = numbers.filter { $0 >= first }.map { Array("\($0)".utf8) }
            #expect(page.changes.map(\.place.name) == names)
        }
    }
}
