// `martlet du`.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit

extension TotalsReport.Order: ExpressibleByArgument {}

struct DiskUsage: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "du", abstract: "Show the total size of the files below each path.",
        discussion: """
            The masters keep the totals of every directory, so the number of files does not \
            matter. A size is the sum of the files' lengths, and a file with several hard links \
            counts once. Without a key, give paths on a mount.
            """)

    @Argument(help: "Paths in the cell or on a mount. Default: /, or . without a key.")
    var paths: [String] = []
    @Option(help: "Also show the subdirectories down to this level.")
    var depth = 0
    @Option(help: "The order of subdirectories. `files` and `changed` add that column.")
    var sort = TotalsReport.Order.name
    @Flag(name: .short, help: "Print sizes in KiB, MiB and so on.")
    var human = false
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    func validate() throws {
        guard (0..<Int.max).contains(depth) else {
            throw ValidationError("--depth must be 0 or more")
        }
    }

    mutating func run() throws {
        let usual = paths.isEmpty && cell.lacksKey && MountedPath(".") != nil ? "." : "/"
        let paths = try (paths.isEmpty ? [usual] : paths).map(PathArgument.init)
        let empty = TotalsReport(sortedBy: sort, isHuman: human || StandardOutput.isTerminal)
        var all = empty
        try cell.withSources("du", of: paths) { argument, path, source in
            let name = argument.text.pathBytes
            let survey = try accounting(name.name) { () throws(FileError) in
                try TreeSurvey(of: path, depth: depth, source)
            }
            var one = empty
            one.add(survey, as: name)
            all.append(one)
            // A later path that fails must not take this result with it.
            if !json { print(one, asJSON: false) }
        }
        if json { print(all, asJSON: true) }
        for path in all.unreadable {
            write(error: "martlet: cannot read directory \(path.name): Permission denied")
        }
        if !all.unreadable.isEmpty { martlet.exit(ExitStatus.denied.rawValue) }
    }
}
