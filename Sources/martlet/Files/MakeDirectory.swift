// `martlet mkdir`.

import ArgumentParser
import Base
import MartletKit

struct MakeDirectory: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "mkdir", abstract: "Create directories.")

    @Argument(help: "Absolute paths in the cell.")
    var paths: [String]
    @Flag(name: .short, help: "Create missing parents, and accept existing directories.")
    var parents = false
    @Option(
        help: .init(
            "Give the named directories to this user and group. With -p, also existing ones.",
            valueName: "user:group"))
    var owner: String?
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let paths = try paths.map(RemotePath.init(_:))
        let mode = UInt16(0o777 & ~LocalFile.creationMask)
        let owner = try owner.map { try ClientKey.Owner($0, of: "--owner") }
        let cell = try cell.open("mkdir")
        defer { cell.disconnect() }
        for path in paths {
            try cell.makeDirectory(path.argument, mode: mode, withParents: parents)
            if let owner {
                try cell.setOwner(of: path.argument, user: owner.user, group: owner.group)
            }
        }
    }
}
