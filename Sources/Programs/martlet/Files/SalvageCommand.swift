// `martlet salvage`: the readable part of a file to a local file.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit

struct SalvageCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "salvage", abstract: "Download what is readable of a file that lost data.",
        discussion: """
            Each range that fails with EIO becomes a hole in the copy, and is printed. Exits with \
            3 if there is such a range. To include doubtful ranges, run `martlet accept` first.
            """)

    @Argument(help: "The absolute path of a file in the cell.")
    var path: String
    @Argument(help: "The local file to create.")
    var file: String
    @Flag(name: .shortAndLong, help: "Replace the local file if it exists.")
    var force = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let source = try RemotePath(path)
        guard file != "-", !LocalFile.isDirectory(file) else {
            throw MartletError(.usage, "'\(file.pathBytes.name)': name the local file to create")
        }
        // The existing file may be an intact copy.
        guard force || !LocalFile.exists(file) else {
            throw MartletError(
                .refusedAsUnsafe, "\(file.pathBytes.name) already exists; add --force to replace it"
            )
        }
        let target = try DownloadTarget(file.pathBytes, sources: 1, allowsStream: false)
        var options = TransferOptions(force: force, jobs: 1)
        options.salvages = true
        let display = TransferDisplay(isQuiet: false, isJSON: false)
        try display.run(on: try cell.open("salvage")) { cell in
            try cell.download([source], to: target, options, display.progress)
        }
        try display.finish("salvaged")
        let gaps = display.progress.state.gaps
        guard !gaps.isEmpty else { return }
        for gap in gaps { print("unreadable: bytes \(gap.lowerBound)-\(gap.upperBound - 1)") }
        let missing = Amounts.human(gaps.reduce(0) { $0 + UInt64($1.count) })
        throw MartletError(
            .partlyDone,
            "\(file.pathBytes.name) has zeros in place of \(missing) of \(source.text)"
                + "; martlet accept makes the ranges readable that martlet fsck lists as doubtful"
        )
    }
}
