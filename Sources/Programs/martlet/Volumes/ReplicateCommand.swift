// `martlet volume replicate`.

import ArgumentParser
import Base
import ClientSessions
import MartletAdmin
import MartletKit
import VolumeTools

struct VolumeReplicate: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "replicate", abstract: "Send a volume's new snapshots to its mirror.",
        discussion: """
            The first run needs an empty volume, which becomes the mirror. Each run sends the \
            snapshots that are newer than the mirror's last one, and resumes an interrupted run. \
            The source holds that last snapshot until the mirror has confirmed the next. Scheduled \
            snapshots expire by the mirror's schedule, or else by the source's. The command takes \
            no snapshots; see `martlet snapshot schedule`. Files that the mirror has lost are sent \
            again. Exits with 3 if the mirror still has a known loss.
            """)

    @Argument(help: "The volume.")
    var path: String
    @Option(help: ArgumentHelp("The mirror. CELL is as for --cell.", valueName: "CELL:PATH"))
    var to: String
    @Option(help: "The key file of the mirror's cell, if CELL is a list of hosts.")
    var toKey: String?
    @Flag(help: "Replace a state of the mirror that the source lacks. A snapshot keeps it.")
    var force = false
    @Flag(
        help:
            "Also remove the mirror's copies of unscheduled snapshots that the source has removed.")
    var prune = false
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    /// Hosts and ports contain colons, but no colon that a slash follows.
    private func destination() throws(MartletError) -> (cell: String, RemotePath) {
        guard let split = to.firstRange(of: ":/"), split.lowerBound > to.startIndex else {
            throw MartletError(.usage, "--to '\(to)': expected CELL:PATH, such as backup:/home")
        }
        return (String(to[..<split.lowerBound]), try RemotePath("/" + to[split.upperBound...]))
    }

    private func address(of name: String) throws(MartletError) -> CellAddress {
        if let toKey { return try CellChoice(name, from: "--to", key: toKey).address }
        // MARTLET_KEY is the key of the source.
        if name.hasPrefix("/") || name.hasPrefix(".") || CellFolder(name).isCell {
            return try CellAddress(.folder(name))
        }
        guard try CellFile.named(name) != nil else {
            throw MartletError(
                .usage,
                "--to: '\(name)' is neither a cell folder nor the name of a configuration file "
                    + "(martlet config). A list of hosts needs --to-key FILE")
        }
        return try CellAddress(.configuration(name))
    }

    mutating func run() throws {
        let (argument, (farName, mirror)) = (try PathArgument(path), try destination())
        let address = try address(of: farName)
        let (path, summary, tag, bytes) = try withProgress { progress in
            let near = try cell.admin("volume replicate", needs: .backup)
            defer { near.close() }
            let service = VolumeService(near.fileSystem)
            let path = try argument.resolve(service)
            let far: Admin
            do throws(MartletError) {
                far = try cell.admin("volume replicate", at: address)
            } catch {
                throw MartletError(error.status, "--to: \(error)")
            }
            defer { far.close() }
            let nearName = try cell.choice()?.cell.value ?? "\(near.target.cell)"
            let target = VolumeService(far.fileSystem)
            var replicator = try VolumeReplicator(
                from: .init(path, in: near.target.cell, called: nearName, service),
                to: .init(
                    mirror, in: far.target.cell, called: farName, followsLinks: !force && !prune,
                    target), progress)
            let losses = try MirrorLosses(at: mirror, far, patience: cell.interval)
            let summary = try replicator.run(
                isForced: force, prunes: prune, lostFiles: losses.known)
            try losses.requireNone(
                after: summary.newest,
                repair: "if martlet fsck lists the files at the source too, replace them there "
                    + "and take a snapshot; then repeat this command")
            return (path, summary, replicator.tag, progress.state.bytes)
        }
        if json {
            return print(json: [
                "volume": path.text, "mirror": to, "snapshot": summary.newest, "sent": summary.sent,
                "expired": summary.expired, "bytes": bytes, "hold": tag, "previous": summary.safety,
                "repaired": summary.repaired,
            ])
        }
        if summary.repaired > 0 { print("lost files that were sent again: \(summary.repaired)") }
        if !summary.sent.isEmpty {
            print("sent \(abridged(summary.sent.map(\.shown))): \(Amounts.human(bytes)) of data")
        }
        if !summary.expired.isEmpty { print("expired \(abridged(summary.expired.map(\.shown)))") }
        print(
            "\(to.shown) is up to date with snapshot \(summary.newest.shown)"
                + (summary.safety.map { "; snapshot \($0) has its previous state" } ?? ""))
    }
}
