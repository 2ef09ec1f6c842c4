// `martlet deleted list|restore|purge`.

import ArgumentParser
import Base
import Client
import MartletAdmin
import MartletKit
import VolumeTools

struct DeletedCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "deleted", abstract: "List, restore or purge the deleted files of volumes.",
        subcommands: [DeletedList.self, DeletedRestore.self, DeletedPurge.self])
}

/// The arguments that select deleted files.
struct DeletedArguments: ParsableArguments {
    @Argument(help: "A path in the cell or on a mount. It need not exist any more.")
    var path: String
    @Option(help: "Select only what was deleted within this time, such as 45m, 2h or 3d.")
    var since: String?
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    fileprivate struct Selection {
        let files: DeletedFiles
        let target: RemotePath?
        /// The components that precede a path in the output.
        let prefix: PathNames
    }

    /// A user without a key works through the mount, unless the command `destroys`.
    fileprivate func select<Value>(
        _ label: String, to target: String? = nil, destroys: Bool = false,
        _ body: (Selection, ToolProgress) throws -> Value
    ) throws -> Value {
        let (argument, target) = (try PathArgument(path), try target.map(PathArgument.init))
        let seconds = try since.map { try Amounts.seconds($0, of: "--since") }
        if !destroys, let mount = try cell.mount(for: argument) {
            let selection = try Selection(
                files: DeletedFiles(mount, at: mount.resolve(argument), seconds: seconds),
                target: target.map(mount.resolve), prefix: mount.prefix)
            return try withProgress { try body(selection, $0) }
        }
        return try cell.runTool(label, needs: destroys ? .volumes : .files) { service, progress in
            let path = try argument.resolve(service, destroys ? .destroying : .existing)
            // The masters follow no link in the path of a deleted file, so a link selects nothing.
            if destroys, service.fileSystem.ownKey?.reachesFiles != false {
                _ = try service.trail(path, mayEndInLink: true)
            }
            let selection = try Selection(
                files: DeletedFiles(service, at: path, seconds: seconds),
                target: target?.resolve(service, .creating), prefix: [])
            return try body(selection, progress)
        }
    }
}

struct DeletedList: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "List the deleted files at or below a path, oldest first.",
        discussion: """
            Files that were removed together have the same number under REMOVAL. Users other \
            than root see the files that they own or have removed. Without a key, give a path on \
            a mount.
            """)

    @OptionGroup var arguments: DeletedArguments

    mutating func run() throws {
        let report = try arguments.select("deleted list") { [arguments] selection, progress in
            let items = try selection.files.list(progress)
            if items.isEmpty, try selection.files.isUnknown(progress) {
                Warnings.report(
                    "\(arguments.path.shown) does not exist, and no deleted file has that path; "
                        + "check the path")
            }
            return DeletedReport(items, below: selection.prefix)
        }
        print(report, asJSON: arguments.json)
    }
}

struct DeletedRestore: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "restore", abstract: "Restore the deleted files at or below a path.",
        discussion: """
            Use --last to undo an `rm -r`. Without it, the last deleted version of every path is \
            restored. Journals and lock files that programs removed themselves are skipped, unless \
            you give their exact path. Nothing is overwritten: a path that exists is skipped. A \
            refused restore changes nothing; repeat an interrupted one. Without a key, give a path \
            on a mount.
            """)

    @OptionGroup var arguments: DeletedArguments
    @Option(help: "Restore to this path instead.")
    var to: String?
    @Flag(help: "Restore only the last removal at or below the path.")
    var last = false
    @Flag(help: "Include journals and lock files. An old journal can corrupt its database.")
    var all = false
    @Flag(help: "Show what would be restored and skipped, and change nothing.")
    var dryRun = false

    mutating func run() throws {
        var options = DeletedFiles.Options()
        (options.isLast, options.includesTemporary, options.isDryRun) = (last, all, dryRun)
        let result = try arguments.select("deleted restore", to: to) { selection, progress in
            options.target = selection.target
            return try selection.files.restore(options, progress)
        }
        let report = UndeleteReport(result, isDryRun: dryRun)
        print(report, asJSON: arguments.json)
        if let first = result.failures.first?.error {
            throw MartletError(
                result.restored.isEmpty ? first.status : .partlyDone,
                "\(result.failures.count) of the objects could not be restored; first error: "
                    + first.message)
        }
        let (used, denied) = (report.skipped(.exists), report.skipped(.denied))
        guard result.restored.isEmpty else {
            if denied.isEmpty { return }
            throw MartletError(
                .partlyDone,
                "permission is denied for \(abridged(denied)). "
                    + "Root can restore them with the cell's key")
        }
        guard used.isEmpty else {
            throw MartletError(
                .failed,
                "nothing was restored, because these paths are in use: \(abridged(used)). "
                    + "Restore to another path with --to")
        }
        guard denied.isEmpty else {
            throw MartletError(
                .denied,
                "nothing was restored, because permission is denied for \(abridged(denied)). "
                    + "Root can restore them with the cell's key")
        }
    }
}

struct DeletedPurge: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "purge", abstract: "Remove the deleted files at or below a path for good.",
        discussion: "Their space is freed unless a snapshot or a clone still refers to it.")

    @OptionGroup var arguments: DeletedArguments

    mutating func run() throws {
        let count = try arguments.select("deleted purge", destroys: true) { try $0.files.purge($1) }
        arguments.json ? print(json: ["purged": count]) : print("purged \(count) objects")
    }
}
