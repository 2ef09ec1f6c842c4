// `martlet info PATH`.

import ArgumentParser
import MartletAdmin
import MartletKit

struct Info: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "info", abstract: "Show where the replicas of files are stored.",
        discussion: "`martlet explain PATH` gives the reasons for the placement.")

    @Argument(help: "Absolute paths in the cell.")
    var paths: [String]
    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        let paths = try paths.map { try RemotePath($0) }
        let admin = try cell.admin("info")
        defer { admin.close() }
        let overview = try admin.overview(with: [])
        var files: [FileLocations] = []
        for path in paths {
            let file = try FileLocations(path, admin, overview)
            if !json { print((files.isEmpty ? "" : "\n") + file.text(\.shown)) }
            files.append(file)
        }
        if json { print(InfoReport(files), asJSON: true) }
    }
}
