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
            "The owner of each named directory that is created. Another owner than the caller "
                + "needs root or the cell key.",
            valueName: "user:group"))
    var owner: String?
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let paths = try paths.map(RemotePath.init(_:))
        let mode = UInt16(0o777 & ~LocalFile.creationMask)
        let owner = try owner.map { try ClientKey.Owner($0, of: "--owner") }
        var cell = try cell.open("mkdir")
        defer { cell.disconnect() }
        if owner != nil, cell.hasCellKey {
            cell = cell.acting(as: .administrator)
        } else if let owner, !cell.caller.credentials.mayGive(to: owner) {
            throw MartletError(
                .denied,
                "--owner \(owner.argument): only root or the cell key can give a directory to "
                    + "another user, or to a group of which the caller is no member")
        }
        for path in paths {
            let isNew = try owner != nil && cell.find(path.argument) == nil
            try cell.makeDirectory(path.argument, mode: mode, withParents: parents)
            if isNew, let owner {
                try cell.setOwner(of: path.argument, user: owner.user, group: owner.group)
            }
        }
    }
}
