// `martlet rm`.

import ArgumentParser
import MartletKit

struct Remove: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "rm", abstract: "Remove files, or directories with -r.")

    @Argument(help: "Absolute paths in the cell.")
    var paths: [String]
    @Flag(name: .short, help: "Remove directories recursively.")
    var recursive = false
    @Flag(name: .short, help: "Ignore paths that do not exist.")
    var force = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let paths = try paths.map(RemotePath.init(_:))
        for path in paths { try path.requireOwnName() }
        let cell = try cell.open("rm", forTrees: recursive)
        defer { cell.disconnect() }
        for path in paths {
            let found: FileInfo
            do throws(MartletError) {
                // A final slash would make `stat` follow a symbolic link.
                found = try cell.stat(RemotePath(names: path.names).argument, followSymlink: false)
            } catch {
                if force, error.code == .notFound { continue }
                throw error
            }
            // The library has its own error for the root.
            if found.kind == .directory, !recursive, !path.names.isEmpty {
                throw MartletError(.failed, "\(path.text): is a directory; use -r to remove it")
            }
            try cell.remove(path.argument, recursive: recursive)
        }
    }
}
