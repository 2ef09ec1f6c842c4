// `martlet deleted list|restore|purge`.

import ArgumentParser
import Base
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
    @Argument(help: "A path in the cell, without symbolic links. It need not exist any more.")
    var path: String
    @Option(help: "Select only what was deleted within this time, such as 45m, 2h or 3d.")
    var since: String?
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    fileprivate func select<Value>(
        _ label: String, forFiles: Bool, _ body: (DeletedFiles, ToolProgress) throws -> Value
    ) throws -> Value {
        let path = try RemotePath(path)
        let seconds = try since.map { try Amounts.seconds($0, of: "--since") }
        return try cell.runTool(label, forFiles: forFiles) { service, progress in
            try body(try DeletedFiles(service, at: path, seconds: seconds), progress)
        }
    }
}

struct DeletedList: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "List the deleted files at or below a path, oldest first.")

    @OptionGroup var arguments: DeletedArguments

    mutating func run() throws {
        let files = try arguments.select("deleted list", forFiles: true) { try $0.list($1) }
        print(DeletedReport(files), asJSON: arguments.json)
    }
}

struct DeletedRestore: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "restore", abstract: "Restore the deleted files at or below a path.",
        discussion: """
            Missing directories are restored with their files. If a path was deleted several \
            times, its last version is restored. Nothing is overwritten: a path that exists is \
            skipped.
            """)

    @OptionGroup var arguments: DeletedArguments
    @Option(help: "Restore to this path in the same volume instead.")
    var to: String?

    mutating func run() throws {
        let target = try to.map(RemotePath.init(_:))
        let result = try arguments.select("deleted restore", forFiles: true) {
            try $0.restore(to: target, $1)
        }
        let skipped = result.skipped.map(\.name)
        if arguments.json {
            let failures = result.failures.map {
                JSON(["id": $0.path.name, "message": $0.error.message])
            }
            print(json: ["restored": result.restored, "skipped": skipped, "failures": failures])
        } else if result.restored > 0 {
            print(
                "restored \(result.restored) objects"
                    + (skipped.isEmpty ? "" : "; in use: \(abridged(skipped.map(\.shown)))"))
        }
        if let first = result.failures.first?.error {
            throw MartletError(
                result.restored > 0 ? .partlyDone : first.status,
                "\(result.failures.count) of the objects could not be restored; first error: "
                    + first.message)
        }
        guard result.restored > 0 || skipped.isEmpty else {
            throw MartletError(
                .failed,
                "nothing was restored, because these paths are in use: \(abridged(skipped)). "
                    + "Restore to another path with --to")
        }
    }
}

struct DeletedPurge: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "purge", abstract: "Remove the deleted files at or below a path for good.",
        discussion: "Their space is freed unless a snapshot or a clone still refers to it.")

    @OptionGroup var arguments: DeletedArguments

    mutating func run() throws {
        let count = try arguments.select("deleted purge", forFiles: false) { try $0.purge($1) }
        arguments.json ? print(json: ["purged": count]) : print("purged \(count) objects")
    }
}
