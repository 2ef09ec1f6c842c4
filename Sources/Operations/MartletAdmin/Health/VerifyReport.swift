// Reads every replica of every block of files, and compares the replicas.

package import Base
import Client
import ClientAdmin
import ClientData
import ClientSessions
package import MartletKit
package import VolumeTools
import Wire

package struct VerifyReport: Report {
    /// A replica of a block that is damaged, unreadable or different.
    private struct Problem {
        var path: String
        var offset: UInt64
        var set: SetID
        /// Empty if the problem concerns all replicas.
        var disk: String
        var what: String
        /// `set` is a group.
        var isCoded = false
        var length = UInt64(Limits.block)
    }

    private typealias File = (attributes: Attributes, path: String)

    /// The counts and problems of a group of files.
    private struct Tally {
        var files: UInt64 = 0
        var blocks: UInt64 = 0
        var copies: UInt64 = 0
        /// The problems of each file that has any.
        var problems: [[Problem]] = []
        /// The files that the account of lost data already has. They are not read.
        var lost: [(inode: InodeID, path: String)] = []
    }

    /// The files and the bytes that one thread reads together.
    private static let batch = (files: 64, bytes: 4 << 20)
    private static let threads = 8

    private var total = Tally()
    private var problems: [[Problem]] { total.problems }

    package var isClean: Bool { problems.isEmpty }

    package init(_ paths: [RemotePath], _ admin: Admin, _ progress: ToolProgress) throws {
        let overview = try admin.overview(with: [])
        let known = try LostFiles(admin, all: true)
        let lost = Dictionary(known.failing.map { ($0.inode, $0) }) { $1 }
        progress.begin("verifying")
        try Self.forEachGroup(in: paths, admin) { files in
            let batches = files.batches(
                for: Self.threads, count: Self.batch.files, limit: Self.batch.bytes
            ) { Int($0.attributes.size) }
            let tallies = try concurrently(batches, threads: Self.threads) {
                try Self.verify($0, admin, overview, lost, progress)
            }
            for tally in tallies {
                total.files += tally.files
                total.blocks += tally.blocks
                total.copies += tally.copies
                total.problems += tally.problems
                total.lost += tally.lost
            }
        }
        // The reads may have met damage that the account did not have.
        let losses = total.problems.isEmpty ? known : try LostFiles(admin, all: true)
        if let progress = losses.progress { Warnings.report(progress) }
        let visited = Dictionary(total.lost.map { ($0.inode, $0.path) }) { $1 }
        let affected = losses.failing.filter {
            visited[$0.inode] != nil || paths.contains(where: $0.isWithin)
        }
        let names = Set(affected.map(\.name))
        total.problems.removeAll { names.contains($0[0].path) }
        total.problems += affected.map { file in
            let what = file.problem
            return file.spans.map {
                Problem(
                    path: visited[file.inode] ?? file.name, offset: $0.bytes.lowerBound,
                    set: $0.set,
                    disk: "", what: what, length: UInt64($0.bytes.count))
            }
        }
    }

    /// Passes the files below the paths to `body`, in groups of bounded size.
    private static func forEachGroup(
        in paths: [RemotePath], _ admin: Admin, _ body: ([File]) throws -> Void
    ) throws {
        var files: [File] = []
        // The paths of the directories that have unread entries.
        var directories: [InodeID: String] = [:]
        // Files with several links are read once.
        var seen: Set<InodeID> = []
        func add(_ attributes: Attributes, _ path: String) throws {
            if attributes.kind == .directory {
                directories[attributes.inode] = path.hasSuffix("/") ? path : path + "/"
            }
            guard attributes.kind == .file,
                attributes.links <= 1 || seen.insert(attributes.inode).inserted
            else { return }
            files.append((attributes, path))
            if files.count == batch.files * threads * 8 { try body(exchange(&files, with: [])) }
        }
        for path in paths {
            let top = try admin.resolve(path, followLast: path.meansDirectory)
            try add(top, path.text)
            guard top.kind == .directory else { continue }
            let walk = try TreeWalk(below: top.inode, VolumeService(admin.fileSystem))
            var finished: [InodeID] = []
            while let entries = try describing(path.text, { try walk.next { finished.append($0) } })
            {
                for entry in entries {
                    let prefix = directories[entry.place.parent] ?? "…/"
                    try add(entry.attributes, prefix + entry.place.name.name)
                }
                for directory in exchange(&finished, with: []) { directories[directory] = nil }
            }
        }
        try body(files)
    }

    private static func verify(
        _ files: [File], _ admin: Admin, _ overview: CellOverview,
        _ lost: [InodeID: UnreadableFile],
        _ progress: ToolProgress
    ) throws(MartletError) -> Tally {
        var tally = Tally(files: UInt64(files.count))
        tally.lost = files.filter { lost[$0.attributes.inode] != nil }
            .map { ($0.attributes.inode, $0.path) }
        let wanted = files.filter { lost[$0.attributes.inode] == nil }
        let cancellation = Cancellation { progress.state.isInterrupted }
        let results = admin.fileSystem.openTogether(wanted.map(\.attributes.inode))
        defer { for case .success(let file) in results { admin.fileSystem.release(file) } }
        var opened: [(file: OpenFile, path: String)] = []
        for (file, result) in zip(wanted, results) {
            switch result {
            case .success(let handle): opened.append((handle, file.path))
            // The file may have been removed since it was listed.
            case .failure(.stale): tally.files -= 1
            case .failure(let error): throw MartletError(file: error, file.path)
            }
        }
        try progress.check()
        var found = opened.map { _ in [Problem]() }
        try attempt(abridged(opened.map(\.path))) { () throws(FileError) in
            try admin.fileSystem.admin.verify(opened.map(\.file), cancellation) { index, block in
                tally.blocks += 1
                tally.copies += UInt64(block.copies.count)
                progress.add(bytes: block.length)
                if !block.areAlike { found[index] += problems(block, opened[index].path, overview) }
            }
        }
        tally.problems = found.filter { !$0.isEmpty }
        progress.add(objects: opened.count)
        return tally
    }

    /// The problems of the replicas of one block.
    private static func problems(
        _ block: BlockCopies, _ path: String, _ overview: CellOverview
    ) -> [Problem] {
        let sound = block.copies.filter { if case .sound = $0.content { true } else { false } }
        let differ = Set(sound.map(\.content)).count > 1
        return block.copies.compactMap { copy in
            let what: String
            switch copy.content {
            case .damaged where block.isCoded:
                what = "a shard is damaged" + (block.isLost ? ", and cannot be decoded" : "")
            case .damaged: what = "damaged"
            case .unavailable: what = "cannot be read"
            case .sound(let sum):
                guard differ else { return nil }
                what = "differs from other replicas (content \(sum.value))"
            }
            return Problem(
                path: path, offset: block.offset, set: block.set,
                disk: overview.name(of: copy.disk), what: what, isCoded: block.isCoded)
        }
    }

    package func text(_ show: NameStyle) -> String {
        let summary =
            "\(total.files) files, \(total.blocks) blocks, \(total.copies) replicas read: "
            + (isClean ? "all intact and identical" : "problems in \(problems.count) files")
        return (problems.map { Self.line($0, show) } + [summary]).joined(separator: "\n")
    }

    /// Summarizes the problems of one file: the first one of each disk.
    private static func line(_ problems: [Problem], _ show: NameStyle) -> String {
        let first = problems[0]
        guard !first.disk.isEmpty else { return "\(show(first.path)): \(first.what)" }
        var disks: Set<String> = []
        let examples = problems.filter { disks.insert($0.disk).inserted }
        let blocks = Set(problems.map(\.offset)).count
        return "\(show(first.path)): \(counted(blocks, "block")) from byte "
            + "\(first.offset): "
            + examples.prefix(4).map {
                "\($0.isCoded ? "group" : "set") \($0.set) on \($0.disk): \($0.what)"
            }.joined(
                separator: "; ")
            + (examples.count > 4 ? "; \(examples.count - 4) more disks" : "")
    }

    package var json: JSON {
        let list = problems.joined().map { problem in
            JSON([
                "id": problem.path, "offset": problem.offset, "set": problem.set.rawValue,
                "length": problem.length, "chunkserver": problem.disk, "problem": problem.what,
            ])
        }
        return JSON([
            "schema": 1, "files": total.files, "blocks": total.blocks, "copies": total.copies,
            "problems": list,
        ])
    }
}
