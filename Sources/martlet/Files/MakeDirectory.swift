// `martlet mkdir`.

import ArgumentParser
import MartletKit

struct MakeDirectory: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "mkdir", abstract: "Create directories.")

    @Argument(help: "Absolute paths in the cell.")
    var paths: [String]
    @Flag(name: .short, help: "Create missing parents, and accept existing directories.")
    var parents = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let paths = try paths.map(RemotePath.init(_:))
        let mode = UInt16(0o777 & ~LocalFile.creationMask)
        let cell = try cell.open("mkdir")
        defer { cell.disconnect() }
        for path in paths {
            try cell.makeDirectory(path.argument, mode: mode, withParents: parents)
        }
    }
}
