// `martlet get`: files of the cell to the local file system.

import ArgumentParser
import Base
import MartletKit

struct Get: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "get", abstract: "Download files from the cell.",
        discussion: """
            A single source directory becomes LOCAL, or is merged with it. If LOCAL ends in a \
            slash or there are several sources, they are copied into LOCAL. \(TransferFlags.rules) \
            `-` is standard output. If LOCAL is a pipe or a device, it is written to.
            """)

    @Argument(help: "Absolute paths in the cell, followed by the local target.")
    var paths: [String]
    @OptionGroup var transfer: TransferFlags
    @OptionGroup var cell: CellOptions

    func validate() throws {
        if paths.count < 2 {
            throw ValidationError("get needs one or more REMOTE sources and a LOCAL target")
        }
    }

    mutating func run() throws {
        let sources = try paths.dropLast().map(RemotePath.init(_:))
        let local = paths[paths.count - 1]
        let target = try DownloadTarget(local.pathBytes, sources: sources.count, allowsStream: true)
        let display = TransferDisplay(transfer)
        try display.run(on: try cell.open("get", forTrees: transfer.recursive)) { cell in
            let mounted = transfer.recursive ? try cell.path(ofMounted: local) : nil
            for source in sources { try cell.requireNoNesting(of: source, in: mounted) }
            try cell.download(sources, to: target, transfer.options, display.progress)
        }
        // Standard output must carry nothing but the file.
        try display.finish("got", toStandardError: target.isStream)
    }
}
