// Reads every replica of every block of files, and compares the replicas.

import Base
import Client
package import MartletKit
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
    }

    private let admin: Admin
    private let overview: CellOverview
    private var files: UInt64 = 0
    private var blocks: UInt64 = 0
    private var copies: UInt64 = 0
    /// The problems of each file that has any.
    private var problems: [[Problem]] = []
    private var lost: [InodeID: RestoreLoss] = [:]
    /// Files with several links are read once.
    private var seen: Set<InodeID> = []

    package var isClean: Bool { problems.isEmpty }

    package init(_ paths: [RemotePath], _ admin: Admin) throws(MartletError) {
        self.admin = admin
        overview = try admin.overview(with: [])
        let restore = try RestoreDamage(admin, all: true)
        for loss in restore.lost { lost[loss.inode] = loss }
        if let progress = restore.progress { Warnings.report(progress) }
        for path in paths {
            let found = try admin.resolve(path, followLast: path.meansDirectory)
            try verify(found, path.text)
        }
    }

    private mutating func verify(
        _ root: Attributes, _ rootPath: String
    ) throws(MartletError) {
        var directories: [(InodeID, String)] = []
        var files: [(Attributes, String)] = []
        func add(_ attributes: Attributes, _ path: String) {
            if attributes.kind == .directory { directories.append((attributes.inode, path)) }
            if attributes.kind == .file { files.append((attributes, path)) }
        }
        add(root, rootPath)
        while true {
            while let (file, path) = files.popLast() {
                guard file.links <= 1 || seen.insert(file.inode).inserted else { continue }
                try verify(file: file, path)
            }
            guard let (next, path) = directories.popLast() else { return }
            let prefix = path.hasSuffix("/") ? path : path + "/"
            try attempt(path) { () throws(FileError) in
                try admin.fileSystem.forEachEntry(of: next) { entry in
                    guard let attributes = entry.attributes else { return }
                    add(attributes, prefix + entry.name.name)
                }
            }
        }
    }

    private mutating func verify(
        file: Attributes, _ path: String
    ) throws(MartletError) {
        files += 1
        if let loss = lost[file.inode] {
            // Its missing chunks may read as holes, on which all replicas agree.
            let problem = Problem(
                path: path, offset: loss.offset, set: loss.set, disk: "", what: loss.problem)
            return problems.append([problem])
        }
        var found: [Problem] = []
        try attempt(path) { () throws(FileError) in
            let open = try admin.fileSystem.open(file.inode, options: OpenOptions(read: true)).0
            defer { admin.fileSystem.release(open) }
            try admin.fileSystem.admin.verify(open) { block in
                blocks += 1
                copies += UInt64(block.copies.count)
                if !block.areAlike { found += Self.problems(block, path, overview) }
            }
        }
        if !found.isEmpty { problems.append(found) }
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
            case .damaged: what = "damaged"
            case .unavailable: what = "cannot be read"
            case .sound(let sum):
                guard differ else { return nil }
                what = "differs from other replicas (content \(sum.value))"
            }
            return Problem(
                path: path, offset: block.offset, set: block.set,
                disk: overview.name(of: copy.disk), what: what)
        }
    }

    package func text(_ show: NameStyle) -> String {
        let summary =
            "\(files) files, \(blocks) blocks, \(copies) replicas read: "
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
        return "\(show(first.path)): \(blocks) \(blocks == 1 ? "block" : "blocks") from byte "
            + "\(first.offset): "
            + examples.prefix(4).map { "set \($0.set) on \($0.disk): \($0.what)" }.joined(
                separator: "; ")
            + (examples.count > 4 ? "; \(examples.count - 4) more disks" : "")
    }

    package var json: JSON {
        let list = problems.joined().map { problem in
            JSON([
                "id": problem.path, "offset": problem.offset, "set": problem.set.rawValue,
                "chunkserver": problem.disk, "problem": problem.what,
            ])
        }
        return JSON([
            "schema": 1, "files": files, "blocks": blocks, "copies": copies, "problems": list,
        ])
    }
}
