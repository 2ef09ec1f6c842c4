// `martlet ls`.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit

struct List: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "ls", abstract: "List the contents of directories.")

    @Argument(help: "Absolute paths in the cell.")
    var paths: [String] = ["/"]
    @Flag(name: .short, help: "Also show mode, link count, owner, size and time.")
    var long = false
    @Option(help: "Maximum number of entries to show per directory.")
    var limit: Int = .max
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let paths = try paths.map(RemotePath.init(_:))
        let cell = try cell.open("ls")
        defer { cell.disconnect() }
        var listed: [JSON] = []
        for path in paths {
            let found = try cell.stat(path.argument, followSymlink: path.meansDirectory || !long)
            let lines =
                found.kind == .directory
                ? try cell.list(path.argument, limit: limit).map {
                    try describe($0.name.pathBytes, $0, cell)
                } : [try describe(path.given, found, cell)]
            if json {
                listed += lines.map(\.json)
            } else {
                if paths.count > 1 { print("\(path.text.shown):") }
                show(lines.map(\.row))
            }
        }
        if json { print(json: ["entries": listed]) }
    }

    private func show(_ rows: [[String]]) {
        guard !rows.isEmpty else { return }
        print(long ? table(rows) : rows.map { $0[0] }.joined(separator: "\n"))
    }

    private func describe(
        _ name: [UInt8], _ file: FileInfo, _ cell: Cell
    ) throws(MartletError) -> (row: [String], json: JSON) {
        let attributes = file.attributes
        let target = long || json ? try cell.linkTarget(of: file)?.name : nil
        let shown = name.name.shown + (long ? target.map { " -> \($0.shown)" } ?? "" : "")
        let row =
            long
            ? [
                Amounts.mode(attributes), "\(attributes.links)", "\(attributes.user)",
                "\(attributes.group)", "\(attributes.size)", Amounts.time(attributes.modified),
                shown,
            ] : [shown]
        return (row, attributes.json(name: name.name, target: target))
    }
}
