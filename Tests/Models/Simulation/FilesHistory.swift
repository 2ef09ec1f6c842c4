// What the programs of a run know together of their files, and what readers may find in them. All
// content is cells of 512 bytes that repeat one number.
//
//  pages    any program writes cells with stamps, each read finds one that PageCheck allows
//  log      one thread appends cells 1, 2, 3 …, and sometimes cuts some off: every reader finds a
//           beginning of that, at least as long as what was synced or read before, never a hole
//  journal  all processes append records of a stamp each (O_APPEND): every reader finds each stamp
//           once at most, those that were synced or read before where they were, and no hole
//  version  one thread replaces the file by a name that it moves over it: every reader finds one
//           version, as a whole, and none older than what was synced or read before

import Base

/// What all programs of a run share.
final class FilesHistory: @unchecked Sendable {
    enum Kind { case pages, log, journal, version }
    struct File {
        let kind: Kind
        let directory: InodeID
        let name: [UInt8]
        /// The process that makes it.
        let owner: Int
        /// What is safe of it: cells of a log, the number of a version.
        var safe: UInt64 = 0
        /// The records of a journal that stay where they are, and those that are synced.
        var records: [UInt64] = []
        var synced: Set<UInt64> = []
        /// How often the cutting of a log began or ended.
        var cuts = 0
        /// Some of what was written to it is lost, as its program was told, or will be.
        var isTorn = false
    }
    var files: [File] = []
    var check = PageCheck()
    /// The process of each stamp, from 1 on.
    private var writers: [Int] = []
    private(set) var reads = 0

    /// A stamp that nobody has used.
    func stamp(of process: Int) -> UInt64 {
        writers.append(process)
        return UInt64(writers.count)
    }
    /// A log is about to be made shorter.
    func cut(_ file: Int, at length: UInt64) {
        files[file].cuts += 1
        files[file].safe = min(files[file].safe, length)
    }
    /// A process may lose what it has not synced.
    func tear(filesOf process: Int) {
        for file in files.indices
        where files[file].owner == process || files[file].kind == .journal {
            files[file].isTorn = true
        }
    }
    /// The length of a version.
    static func cells(ofVersion version: UInt64) -> Int {
        version % 7 == 0 ? 200 : 1 + Int(version % 20)
    }
    static func place(_ file: Int, _ cell: Int) -> CellPlace {
        let inode = InodeID(rawValue: UInt64(file))
        return CellPlace(
            chunk: ChunkID(inode: inode, index: 0, version: 0), block: 0, cell: cell)
    }

    /// Says what is wrong with what a read found that began when the file was so.
    func judge(
        _ file: Int, _ found: [UInt64], since before: File, invoked: Int, by process: Int
    ) -> String? {
        reads += 1
        let isCut = files[file].cuts > before.cuts || before.cuts % 2 == 1
        // What a process reads of its own may be nowhere else.
        let isOwn = files[file].owner == process
        let isTorn = files[file].isTorn || before.isTorn
        switch files[file].kind {
        case .pages:
            let rest = Array(repeating: 0 as UInt64, count: FilesProgram.pageCells - found.count)
            for (cell, stamp) in (found + rest).enumerated() {
                // Before the writer's sync or close it is in some caches, and not in others.
                let wrong = check.read(
                    stamp, Self.place(file, cell), invoked: invoked, settles: false)
                if let wrong { return wrong }
            }
            return nil
        case .log:
            let hole = found.enumerated().first { $0.element != UInt64($0.offset + 1) }
            if let hole, !isTorn || hole.offset < before.safe {
                return "\(hole.element) at \(hole.offset) of \(found.count)"
            }
            if isCut { return nil }
            if found.count < before.safe {
                return "\(found.count) of \(before.safe) safe cells"
            }
            if !isOwn, hole == nil {
                files[file].safe = max(files[file].safe, UInt64(found.count))
            }
            return nil
        case .journal:
            if found.contains(0), !isTorn { return "a hole in \(found)" }
            let found = found.filter { $0 != 0 }
            if Set(found).count < found.count { return "a record twice: \(found)" }
            let missing = before.synced.subtracting(found).sorted()
            guard missing.isEmpty else { return "\(missing) are missing in \(found)" }
            guard found.starts(with: before.records) else {
                return "\(found), though \(before.records) were there"
            }
            let others = found.lastIndex { writers[Int($0) - 1] != process } ?? -1
            if others >= files[file].records.count {
                files[file].records = Array(found[...others])
            }
            return nil
        case .version:
            guard let version = found.first else { return "nothing" }
            if found.contains(where: { $0 != version }) { return "a mixture: \(Set(found))" }
            guard found.count == Self.cells(ofVersion: version) else {
                return "\(found.count) cells of version \(version)"
            }
            if version < before.safe {
                return "version \(version), though \(before.safe) is safe"
            }
            if !isOwn { files[file].safe = max(files[file].safe, version) }
            return nil
        }
    }
}
