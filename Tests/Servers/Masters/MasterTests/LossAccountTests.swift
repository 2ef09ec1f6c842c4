// The leader's inquiries and its account of lost data, against scripted chunk servers (L1, L6).

import Base
import FileTree
import Testing
import Wire

extension VolumeGroup {
    /// Creates files of 100 bytes in the volume, and returns them with their sets.
    fileprivate func write(_ names: [String]) throws -> (files: [InodeID], sets: Set<SetID>) {
        let created = try names.map { try create($0, in: directory) }
        let files = created.map(\.attributes.inode)
        for file in files {
            let end = FileEnd(inode: file, end: 100, truncation: 0, modified: .zero)
            try #require(change(.extend([end]))?.isSuccess == true)
        }
        return (files, Set(try created.map { try #require($0.set) }))
    }

    fileprivate func doubt(_ sets: Set<SetID>) throws {
        for set in sets.sorted() {
            try #require(change(.operate(.doubtSet(set, intactThrough: .none))) == .done)
        }
    }

    fileprivate func answerProbes(with presence: ChunkPresence?) {
        for index in group.servers.indices { group.servers[index].presence = presence }
    }

    /// Runs the leader, and then joins all pages of its account.
    fileprivate func account(afterSeconds seconds: Int) throws -> LossPage {
        group.run(milliseconds: seconds * 1_000)
        var all = LossPage(next: 0)
        while let cursor = all.next {
            guard
                case .cell(.losses(let page))? = group.query(.admin(.cell(.losses(after: cursor))))
            else { throw FileError.io }
            all.ranges += page.ranges
            (all.next, all.files) = (page.next, page.files)
            all.unchecked = max(all.unchecked, page.unchecked)
        }
        return all
    }
}

extension LossPage {
    fileprivate var paths: [String] { ranges.map { String(decoding: $0.path, as: UTF8.self) } }
}

struct LossAccountTests {
    @Test("Files stay unchecked while their servers are silent or cannot tell; then all are listed")
    func unanswered() throws {
        let cell = try VolumeGroup()
        let names = (0..<LossPage.limit + 10).map { "\($0)" }
        let sets = try cell.write(names).sets
        #expect(try cell.account(afterSeconds: 1) == LossPage())
        try cell.doubt(sets)
        for presence in [nil, ChunkPresence.unknown] {
            cell.answerProbes(with: presence)
            let account = try cell.account(afterSeconds: 2)
            #expect(account.ranges.isEmpty && account.files == 0 && account.unchecked > 0)
        }
        cell.answerProbes(with: .absent)
        let account = try cell.account(afterSeconds: 10)
        #expect(account.paths.sorted() == names.map { "/volume/\($0)" }.sorted())
        #expect(account.files == UInt64(names.count) && account.unchecked == 0)
        #expect(
            account.ranges.allSatisfy { $0.kind == .lost && $0.offset == 0 && $0.length == 100 })
    }

    @Test("The account follows a lost chunk into a new clone, and out of a removed snapshot")
    func clones() throws {
        let cell = try VolumeGroup(hasReceipts: true)
        let (files, sets) = try cell.write(["file"])
        try #require(cell.snapshot("s") == .done)
        let snapshot = try #require(cell.snapshots.first).id
        cell.answerProbes(with: .absent)
        try cell.doubt(sets)
        let paths = ["/volume/file", "/volume/.snapshots/s/file"]
        #expect(try cell.account(afterSeconds: 3).paths == paths)
        let copy = CloneItem(
            files[0].inSnapshot(snapshot), .create, .root, name: Array("copy".utf8))
        let outcome = cell.change(.volume(.clone([copy])))
        guard case .cloned? = outcome else { throw FileError.io }
        #expect(try cell.account(afterSeconds: 1).paths == paths + ["/copy"])
        try #require(cell.change(.volume(.removeSnapshot(snapshot))) == .done)
        let account = try cell.account(afterSeconds: 1)
        #expect(account.paths == ["/volume/file", "/copy"] && account.files == 2)
    }
}
