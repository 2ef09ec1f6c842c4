// Which deleted names a restore selects.

import Base
import Testing
import VolumeTools

private struct Deletions {
    var entries: [DeletedEntry] = []
    var now = Timestamp.zero + .seconds(100)

    /// Without `removal`, the names were removed by an older release.
    mutating func remove(
        _ names: String..., removal: UInt32?, isTemporary: Bool = false, size: UInt64 = 1,
        modified: Int64 = 0
    ) {
        for name in names {
            now = now + .milliseconds(1)
            let number = UInt64(entries.count + 2)
            let attributes = Attributes(
                inode: InodeID(rawValue: number), kind: .file, mode: 0o644, links: 0, user: 0,
                group: 0,
                device: 0, size: size, accessed: .zero, modified: Timestamp(nanoseconds: modified),
                changed: .zero, born: .zero, flags: [])
            let file = DeletedFile(
                key: DeletedKey(volume: .none, number: number), time: now,
                path: Array("/\(name)".utf8), attributes: attributes)
            var entry = DeletedEntry(file, parent: .root)
            entry.origin.remover = removal.map {
                Remover(user: 0, process: 1, removal: $0, program: [])
            }
            entry.origin.isTemporary = isTemporary
            entries.append(entry)
        }
    }

    func chosen(_ name: String? = nil, isLast: Bool = false, all: Bool = false) -> [String]? {
        RemovalHistory(entries).select(
            at: name.map { [Array($0.utf8)] } ?? [], isLast: isLast, includesTemporary: all)?
            .chosen.keys.map { String(decoding: $0[0], as: UTF8.self) }.sorted()
    }
}

@Suite struct RemovalHistoryTests {
    @Test("A repeated --last stays with its removal")
    func repetition() {
        var deleted = Deletions()
        deleted.remove("old", removal: 1)
        deleted.remove("a", "b", removal: 2)
        deleted.remove("index.lock", removal: 3, isTemporary: true)
        #expect(deleted.chosen(isLast: true) == ["a", "b"])
        deleted.entries[2].state = .restored
        #expect(deleted.chosen(isLast: true) == ["a"])
        deleted.entries[1].state = .restored
        #expect(deleted.chosen(isLast: true) == [])
        #expect(deleted.chosen() == ["old"])
        #expect(deleted.chosen(all: true) == ["index.lock", "old"])
        #expect(deleted.chosen("index.lock") == ["index.lock"])
    }

    @Test("The last removal stays the last when the date is set back")
    func correctedDate() {
        var deleted = Deletions()
        deleted.remove("first", removal: 1)
        deleted.now = .zero
        deleted.remove("second", removal: 2)
        #expect(deleted.chosen(isLast: true) == ["second"])
    }

    @Test("A journal returns only with the database that needed it")
    func journals() {
        var deleted = Deletions()
        deleted.remove("stale-journal", "travel-journal", removal: 1)
        deleted.remove("job.lock", removal: 2, size: 0)
        deleted.remove("hot-journal", "hot", "stale", "deps.lock", removal: 3)
        #expect(deleted.chosen() == ["deps.lock", "hot", "hot-journal", "stale", "travel-journal"])
    }

    @Test("Removals of older releases are told apart by time and name")
    func olderRelease() {
        var deleted = Deletions()
        deleted.remove("old", removal: nil)
        deleted.now = deleted.now + Remover.pause
        deleted.remove("hot-wal", removal: nil, modified: 1)
        deleted.remove(
            "db-journal", "db-wal", "index.lock", "Cargo.lock", "db", "hot", removal: nil)
        #expect(deleted.chosen(isLast: true) == ["Cargo.lock", "db", "hot", "hot-wal"])
    }
}
