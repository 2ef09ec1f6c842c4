// `martlet mv`.

import ArgumentParser
import MartletKit

struct Move: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "mv", abstract: "Rename or move files and directories.")

    @Argument(help: "Absolute paths in the cell; the last one is the target.")
    var paths: [String]
    @Flag(name: .short, help: "Fail instead of replacing an existing target.")
    var noReplace = false
    @OptionGroup var cell: CellOptions

    func validate() throws {
        if paths.count < 2 { throw ValidationError("mv needs a source and a target") }
    }

    mutating func run() throws {
        let paths = try paths.map(RemotePath.init(_:))
        let (sources, target) = (paths.dropLast(), paths[paths.count - 1])
        let cell = try cell.open("mv")
        defer { cell.disconnect() }
        try cell.move(Array(sources), to: target, replace: !noReplace)
    }
}
