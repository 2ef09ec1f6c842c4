// The descriptions of lost files, and the advice that ends the finding.

import Base
import MartletAdmin
import Testing
import Wire

struct LostFilesTests {
    private let file = InodeID(rawValue: 5)

    private func range(
        of inode: InodeID, _ kind: LostRange.Kind, at offset: UInt64 = 0, isDeleted: Bool = false
    ) -> LostRange {
        var range = LostRange(of: inode, in: SetID(rawValue: 7), offset: offset, length: 10, kind)
        range.isDeleted = isDeleted
        return range
    }

    /// The commands that the remedy names.
    private func commands(for ranges: LostRange...) -> [String] {
        let remedy = LostFiles(ranges: ranges).remedy
        return ["accept", "put", "salvage", "snapshot remove", "deleted purge"].filter {
            remedy.contains("martlet \($0)")
        }
    }

    @Test("The remedy has the steps for the kinds of files that fail, and no others")
    func remedy() {
        let (live, old) = (range(of: file, .lost), file.inSnapshot(BarrierNumber(rawValue: 1)))
        let replacing = ["put", "salvage", "deleted purge"]
        #expect(commands(for: live) == replacing)
        #expect(commands(for: range(of: file, .doubtful)) == ["accept"] + replacing)
        #expect(commands(for: range(of: file, .lost, isDeleted: true)) == ["deleted purge"])
        #expect(commands(for: range(of: old, .lost)) == ["snapshot remove"])
        #expect(commands(for: range(of: old, .doubtful)) == ["accept", "snapshot remove"])
        #expect(
            commands(for: live, range(of: old, .lost))
                == ["put", "salvage", "snapshot remove", "deleted purge"])
        #expect(commands(for: range(of: file, .unavailable)).isEmpty)
    }

    @Test("Adjacent ranges of one kind are joined, and a file that only waits does not count")
    func spans() {
        let losses = LostFiles(ranges: [
            range(of: file, .lost), range(of: file, .lost, at: 10),
            range(of: file, .doubtful, at: 20), range(of: file, .lost, at: 40),
            range(of: InodeID(rawValue: 6), .unavailable),
        ])
        #expect(
            losses.files.map { $0.spans.map(\.bytes) } == [[0..<20, 20..<30, 40..<50], [0..<10]])
        #expect(losses.count == 1 && losses.failing.map(\.inode) == [file])
    }
}
