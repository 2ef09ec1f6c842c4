// `martlet stat`.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit

struct StatCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "stat", abstract: "Show the attributes of files and directories.")

    @Argument(help: "Absolute paths in the cell.")
    var paths: [String]
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let paths = try paths.map(RemotePath.init(_:))
        let cell = try cell.open("stat")
        defer { cell.disconnect() }
        var entries: [JSON] = []
        for path in paths {
            let file = try cell.stat(path.argument, followSymlink: path.meansDirectory)
            let (found, target) = (file.attributes, try cell.linkTarget(of: file)?.name)
            entries.append(found.json(name: path.text, target: target))
            if !json { print(Self.text(path.text, found, target)) }
        }
        if json { print(json: ["entries": entries]) }
    }

    private static func text(_ path: String, _ found: Attributes, _ target: String?) -> String {
        """
        \(path.shown)\(target.map { " -> \($0.shown)" } ?? "")
          \(found.kind), inode \(found.inode), links \(found.links), size \(found.size)
          mode \(Amounts.mode(found)) 0\(String(found.mode, radix: 8)), user \(found.user), \
        group \(found.group)
          accessed \(Amounts.time(found.accessed))
          modified \(Amounts.time(found.modified))
          changed  \(Amounts.time(found.changed))
        """
    }
}
