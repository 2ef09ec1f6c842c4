// `martlet clone`, `martlet snapshot diff` and `martlet snapshot restore`.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit
import Platform
import VolumeTools
import Wire

struct CloneCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "clone", abstract: "Make a writable copy that shares data with its source.",
        discussion: """
            The source is a file or a directory in a snapshot or in a volume. The target appears \
            only when it is complete, and counts in full against the quota of its volume. A client \
            key can clone only from snapshots. The caller must be able to read the whole source.
            """)

    @Argument(help: "The path to clone, such as /vol/image or /vol/.snapshots/NAME/image.")
    var source: String
    @Argument(help: "The new path. It must not exist.")
    var target: String
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let (source, target) = (try PathArgument(source), try PathArgument(target))
        let start = BootClock.now()
        let summary = try cell.runTool("clone", needs: .files) {
            try TreeClone.clone(source.resolve($0), to: target.resolve($0, .creating), $0, $1)
        }
        let seconds = (BootClock.now() - start).seconds
        if json {
            return print(json: [
                "files": summary.files, "directories": summary.directories, "bytes": summary.bytes,
                "seconds": seconds,
            ])
        }
        print(
            "cloned \(summary.files) files, \(summary.directories) directories; "
                + "\(Amounts.human(summary.bytes)) in \(Amounts.decimal(seconds, places: 1)) s")
    }
}

struct SnapshotDiff: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "diff", abstract: "List the changes between two snapshots.",
        discussion: """
            Each line starts with + (added), - (removed), R (renamed) or M (new content or \
            attributes).
            """)

    @Argument(help: "The volume.")
    var path: String
    @Argument(help: "The snapshot to compare from.")
    var old: String
    @Argument(help: "The snapshot to compare to. Default: the present state.")
    var new: String?
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let path = try PathArgument(path)
        let (report, progress) = try cell.runTool("snapshot diff", needs: .backup) {
            service, progress in
            let volume = try path.volume(service).status
            let changes = try PathChange.all(
                in: volume, from: try service.snapshot(old, of: volume).id,
                to: try new.map { try service.snapshot($0, of: volume).id }, service, progress)
            return (DifferenceReport(changes), progress)
        }
        func output(_ lines: String) throws {
            try progress.check()
            print(lines)
        }
        try json ? report.writeJSON(to: output) : report.writeText(\.shown, to: output)
    }
}

struct SnapshotRestore: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "restore",
        abstract: "Return a volume, a directory or a file to its state in a snapshot.",
        discussion: """
            The snapshot can be one of any volume that contains the path. Nothing outside the path \
            changes. A new snapshot keeps the present state, and later snapshots stay. The restore \
            copies no data. It is not atomic, so stop the writers first. If it fails, repeat it.
            """)

    @Argument(help: "The volume, directory or file. It need not exist any more.")
    var path: String
    @Argument(help: "The name of the snapshot.")
    var name: String
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let (argument, name) = (try PathArgument(path), name)
        let (path, part, safety) = try cell.runTool("snapshot restore") { service, progress in
            let path = try argument.resolve(service, .destroying)
            let part = try describing(path.text) { try TreePart(path, in: name, service) }
            let snapshots = part.isWholeVolume ? try service.snapshots(of: part.volume) : []
            let earlier = TreeRestore.earlierStates(in: snapshots, target: part.snapshot)
            if !earlier.isEmpty {
                Warnings.report(
                    "if this repeats an interrupted restore, the state that it saves is partly "
                        + "restored. Earlier restores saved "
                        + earlier.map(\.shown).joined(separator: ", "))
            }
            return (path, part, try TreeRestore.restore(part, service, progress))
        }
        let volume = part.isWholeVolume ? path.text : part.volume.path.name
        if json {
            return print(json: [
                "volume": volume, "path": path.text, "snapshot": name, "previous": safety.name,
            ])
        }
        let (what, owner) =
            part.isWholeVolume ? ("", "") : ("\(path.text.shown) from ", " of \(volume.shown)")
        print(
            "restored \(what)\(name.shown); snapshot \(safety.name)\(owner) has the previous state")
    }
}
