// `martlet verify`: reads every copy of every block of files, and compares them.

import ArgumentParser
import Base
import Client
import MartletKit
import Wire

struct Verify: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "verify",
        abstract: "Read every copy of every block of a file or tree, and compare them.",
        discussion: "Ends with 0 if all copies are sound and the same, with 4 if not.")

    @Argument(help: "Absolute paths in the cell.")
    var paths: [String]
    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    /// A copy that is not as it should be.
    private struct Problem {
        var path: String
        var offset: UInt64
        var set: SetID
        /// Empty if the problem concerns all replicas.
        var disk: String
        var what: String
    }
    private struct Sum {
        var files: UInt64 = 0
        var blocks: UInt64 = 0
        var copies: UInt64 = 0
        /// The problems of each file that has any.
        var problems: [[Problem]] = []
        var lost: [InodeID: RestoreLoss] = [:]
        /// Files with several links are read once.
        var seen: Set<InodeID> = []
    }

    mutating func run() throws {
        let paths = try paths.map { (text) throws(MartletError) in try RemotePath(text) }
        let fileSystem = try cell.connect("verify")
        defer { fileSystem.close() }
        let picture = try CellPicture(fileSystem)
        var sum = Sum()
        let restore = try DamagedByRestore(fileSystem, all: true)
        for loss in restore.lost { sum.lost[loss.inode] = loss }
        if let progress = restore.progress { write(error: "martlet: \(progress)") }
        for path in paths {
            let found = try path.resolve(in: fileSystem, followLast: path.meansDirectory)
            try Self.verify(found, path.text, fileSystem, picture, &sum)
        }
        if json {
            print(Self.json(sum).encoded(indented: true))
        } else {
            for problems in sum.problems { print(Self.line(problems)) }
            print(
                "\(sum.files) files, \(sum.blocks) blocks, \(sum.copies) copies read: "
                    + (sum.problems.isEmpty
                        ? "all sound and alike" : "problems in \(sum.problems.count) files"))
        }
        if !sum.problems.isEmpty {
            throw MartletError(
                .differences,
                "copies are damaged, differ or can't be read: martlet scrub status shows what is "
                    + "being repaired, martlet fsck what is missing")
        }
    }

    private static func verify(
        _ root: Attributes, _ rootPath: String, _ fileSystem: FileSystem, _ picture: CellPicture,
        _ sum: inout Sum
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
                guard file.links <= 1 || sum.seen.insert(file.inode).inserted else { continue }
                try verify(file: file, path, fileSystem, picture, &sum)
            }
            guard let (next, path) = directories.popLast() else { return }
            let prefix = path.hasSuffix("/") ? path : path + "/"
            try attempt(path) { () throws(FileError) in
                try fileSystem.forEachEntry(of: next) { entry in
                    guard let attributes = entry.attributes else { return }
                    add(attributes, prefix + entry.name.name)
                }
            }
        }
    }

    private static func verify(
        file: Attributes, _ path: String, _ fileSystem: FileSystem, _ picture: CellPicture,
        _ sum: inout Sum
    ) throws(MartletError) {
        sum.files += 1
        if let loss = sum.lost[file.inode] {
            // Its missing chunks may read as holes, on which all replicas agree.
            let problem = Problem(
                path: path, offset: loss.offset, set: loss.set, disk: "", what: loss.problem)
            return sum.problems.append([problem])
        }
        var found: [Problem] = []
        try attempt(path) { () throws(FileError) in
            let open = try fileSystem.open(file.inode, options: OpenOptions(read: true)).0
            defer { fileSystem.release(open) }
            try fileSystem.verify(open) { block in
                sum.blocks += 1
                sum.copies += UInt64(block.copies.count)
                if !block.areAlike { found += problems(block, path, picture) }
            }
        }
        if !found.isEmpty { sum.problems.append(found) }
    }

    /// Summarizes the problems of one file: the first one of each disk.
    private static func line(_ problems: [Problem]) -> String {
        let first = problems[0]
        guard !first.disk.isEmpty else { return "\(first.path.shown): \(first.what)" }
        var disks: Set<String> = []
        let examples = problems.filter { disks.insert($0.disk).inserted }
        let blocks = Set(problems.map(\.offset)).count
        return "\(first.path.shown): \(blocks) \(blocks == 1 ? "block" : "blocks") from byte "
            + "\(first.offset): "
            + examples.prefix(4).map { "set \($0.set) on \($0.disk): \($0.what)" }.joined(
                separator: "; ")
            + (examples.count > 4 ? "; \(examples.count - 4) more disks" : "")
    }

    /// What is wrong with the copies of a block; where nothing but their content differs, that.
    private static func problems(
        _ block: BlockCopies, _ path: String, _ picture: CellPicture
    ) -> [Problem] {
        let sound = block.copies.filter { if case .sound = $0.content { true } else { false } }
        let differ = Set(sound.map(\.content)).count > 1
        return block.copies.compactMap { copy in
            let what: String
            switch copy.content {
            case .damaged: what = "damaged"
            case .unavailable: what = "can't be read"
            case .sound(let sum):
                guard differ else { return nil }
                what = "differs from other copies (content \(sum.value))"
            }
            return Problem(
                path: path, offset: block.offset, set: block.set,
                disk: picture.name(of: copy.disk), what: what)
        }
    }

    private static func json(_ sum: Sum) -> JSON {
        let problems = sum.problems.joined().map { problem in
            JSON.object([
                ("id", .string(problem.path)), ("offset", .unsigned(problem.offset)),
                ("set", .unsigned(problem.set.rawValue)), ("chunkserver", .string(problem.disk)),
                ("problem", .string(problem.what)),
            ])
        }
        return .object([
            ("schema", .integer(1)), ("files", .unsigned(sum.files)),
            ("blocks", .unsigned(sum.blocks)), ("copies", .unsigned(sum.copies)),
            ("problems", .array(problems)),
        ])
    }
}
