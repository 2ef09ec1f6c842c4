// `martlet changes`.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit

extension ChangeCountReport.Grouping: ExpressibleByArgument {}

struct ChangesCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "changes", abstract: "List who changed what at or below a path, oldest first.",
        discussion: """
            Volumes keep a history of what was created, written, moved or removed, and of changed \
            permissions. You see the changes in the directories that you may list. Without a key, \
            give a path on a mount.
            """)

    @Argument(help: "A path in the cell or on a mount. It need not exist any more.")
    var path: String
    @Option(help: "Begin this long ago, such as 45m, 2d or 0. Default: the whole history.")
    var since: String?
    @Option(help: "Count the changes of each author instead.")
    var by: ChangeCountReport.Grouping?
    @Flag(help: "Keep printing new changes until the command is interrupted.")
    var follow = false
    @Option(help: "Store the position in this file. If it exists, begin there and ignore --since.")
    var cursor: String?
    @Flag(help: "Print JSON; with --follow, one object per line.")
    var json = false
    @OptionGroup var cell: CellOptions

    func validate() throws {
        if follow, by != nil { throw ValidationError("--by cannot be combined with --follow") }
        if cursor == "" { throw ValidationError("--cursor needs the name of a file") }
    }

    mutating func run() throws {
        let path = try PathArgument(path)
        let seconds = try since.map { try Amounts.seconds($0, of: "--since") } ?? .max
        var file = try cursor.map(CursorFile.init)
        let beginning: ChangeFeed.Beginning = file?.stored.map { .cursor($0) } ?? .seconds(seconds)
        let follower = follow ? ChangeFollower(asJSON: json) : nil
        do {
            try cell.withSources("changes", of: [path]) { _, path, source in
                var feed = try ChangeFeed(at: path, from: beginning, source)
                // This finds a file that cannot be written before anything is printed.
                try file?.store(feed.cursor)
                feed.gaps.forEach(Warnings.report)
                if let follower { return try follower.run(&feed, &file) }
                if let by {
                    print(try ChangeCountReport(&feed, by: by), asJSON: json)
                } else {
                    print(try ChangeReport(&feed), asJSON: json)
                }
                try file?.store(feed.cursor)
            }
        } catch var error as MartletError where error.code == .cursorLost {
            error.message +=
                ". Changes are missing: scan the tree, "
                + (cursor.map { "remove \($0), " } ?? "") + "and begin again"
            throw error
        }
    }
}
