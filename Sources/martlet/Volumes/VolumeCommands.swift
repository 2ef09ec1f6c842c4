// `martlet volume create|set|list|remove`.

import ArgumentParser
import Base
import Client
import ClientAdmin
import Glibc
import MartletAdmin
import MartletKit
import VolumeTools
import Wire

struct VolumeCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "volume",
        abstract: "Manage volumes: directories with a quota, a goal and snapshots.",
        subcommands: [
            VolumeCreate.self, VolumeSet.self, VolumeList.self, VolumeRemove.self,
            VolumeReplicate.self, VolumeDemote.self, VolumePromote.self,
        ])
}

struct VolumeOptions: ParsableArguments {
    @Option(help: "The quota on the sum of file sizes, such as 1TiB, or `none`.")
    var size: String?
    @Option(help: "The quota on files and directories, such as 50000, 50k or 1M, or `none`.")
    var files: String?
    @Option(help: "The limit on the volume's metadata, such as 1GiB, `none` or `inherit`.")
    var metadata: String?
    @Option(help: "The number of replicas, from 1 to \(Limits.volumeGoal), or `inherit`.")
    var goal: String?
    @Option(help: "How long deleted files are kept, such as 7d or 0, or `inherit`. Default: 1d.")
    var keepDeleted: String?
    @Option(help: "The name of the hidden directory of snapshots. Default: .snapshots.")
    var snapshotDir: String?

    /// The given options, quoted for a shell.
    private var arguments: [String] {
        let all: [(String, String?)] = [
            ("size", size), ("files", files), ("metadata", metadata), ("goal", goal),
            ("keep-deleted", keepDeleted), ("snapshot-dir", snapshotDir),
        ]
        return all.compactMap { name, value in value.map { "--\(name) \($0.shellQuoted)" } }
    }
    var isEmpty: Bool { arguments.isEmpty }

    /// The command that applies these settings to an existing volume.
    fileprivate func command(for path: RemotePath) -> String {
        "martlet volume set \(String(path: path.bytes).shellQuoted) "
            + arguments.joined(separator: " ")
    }

    /// Warns of valid settings that are probably not what the operator means.
    /// Refuses those that the key cannot change.
    func review(_ service: VolumeService, mayAsk: Bool = false) throws(MartletError) {
        guard metadata == nil || service.fileSystem.ownKey == nil else {
            throw MartletError(
                .denied, "--metadata protects the masters' memory, so it needs the cell's key")
        }
        if let seconds = keepDeleted.flatMap({ UInt32($0) }), seconds > 0 {
            let warning =
                "--keep-deleted \(seconds) has no unit, so it means \(seconds) seconds; "
                + "for days, use \(seconds)d"
            if mayAsk, isatty(0) == 1, isatty(2) == 1 {
                try confirm(warning)
            } else {
                Warnings.report(warning)
            }
        }
        // A client key cannot list the chunk servers.
        guard let goal = goal.flatMap({ Int($0) }).map(Redundancy.init(members:)),
            service.fileSystem.ownKey == nil
        else { return }
        let servers = try attempt("status") { () throws(FileError) in
            try service.fileSystem.admin.status().servers.count
        }
        guard goal.isShort(servers) else { return }
        let effect =
            goal.acceptsWrites(with: servers)
            ? "the volume lacks that redundancy" : "writes can block"
        Warnings.report(
            "the goal \(goal) needs \(goal) chunk servers, but the cell has \(servers). Until you "
                + "add the missing servers or lower the goal, "
                + effect)
    }

    /// Refuses an invalid value before the command changes anything.
    fileprivate func check() throws(MartletError) {
        _ = try (metadataLimit(), applied(to: VolumeSettings()))
    }

    func applied(to old: VolumeSettings) throws(MartletError) -> VolumeSettings {
        var settings = old
        if let size {
            settings.quota.bytes =
                size == "none" ? .max : UInt64(try Amounts.size(size, of: "--size", atLeast: 1))
        }
        if let files {
            settings.quota.files = files == "none" ? .max : try Amounts.count(files, of: "--files")
        }
        if let goal {
            settings.goal = UInt8(goal)
            guard goal == "inherit" || (1...Limits.volumeGoal).contains(settings.goal ?? 0) else {
                throw MartletError(
                    .usage, "--goal '\(goal)': expected 1 to \(Limits.volumeGoal), or inherit")
            }
        }
        if let keepDeleted {
            settings.keepDeletedSeconds =
                keepDeleted == "inherit"
                ? nil : try Amounts.seconds(keepDeleted, of: "--keep-deleted")
        }
        if let snapshotDir {
            settings.snapshotDirectory = Array(try snapshotName(snapshotDir, "--snapshot-dir").utf8)
        }
        return settings
    }

    /// The value of `--metadata` as the masters store it.
    fileprivate func metadataLimit() throws(MartletError) -> UInt64? {
        guard let metadata, metadata != "inherit" else { return nil }
        return metadata == "none"
            ? .max : UInt64(try Amounts.size(metadata, of: "--metadata", atLeast: 1))
    }
}

extension VolumeService {
    /// Changes the settings of a volume, and prints it.
    func configure(_ volume: VolumeStatus, _ options: VolumeOptions, asJSON: Bool)
        throws(MartletError)
    {
        let settings = try options.applied(to: volume.volume.settings)
        let (old, new) = (volume.volume.supplement.metadataLimit, try options.metadataLimit())
        if settings != volume.volume.settings {
            try perform(.configure(volume.volume.id, settings), volume.path.name)
        }
        if options.metadata != nil, new != old {
            do throws(MartletError) {
                try perform(.limitMetadata(volume.volume.id, new), volume.path.name)
            } catch {
                guard settings != volume.volume.settings else { throw error }
                throw MartletError(.partlyDone, "all settings but --metadata were set: \(error)")
            }
        }
        let changed = try list(at: volume.volume.root).volumes.first ?? volume
        if changed.metadata.isAtLimit { Warnings.report("\(Refusal(.metadataLimit, 0))") }
        if changed.goal != volume.goal, changed.snapshots > 0 {
            Warnings.report(
                "existing snapshots keep their goal. If the new goal is higher, up to "
                    + "\(Amounts.human(changed.used.bytes)) of files are stored a second time "
                    + "until those snapshots are removed")
        }
        print(VolumeReport([changed]), asJSON: asJSON)
    }
}

extension VolumeConversion {
    func wait(_ options: WaitOptions, _ what: String) throws(MartletError) {
        // A small directory is converted long before the first regular poll.
        for _ in 0..<20 {
            if try progress().isDone { return }
            usleep(20_000)
        }
        try Waiting.until(options, what, shownBy: "martlet volume list", progress)
    }
}

struct VolumeCreate: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "create", abstract: "Make a new or an existing directory a volume.",
        discussion: """
            The files of an existing directory stay available. None of them may have a hard link \
            outside it. After its first volume, a cell refuses servers and clients of older \
            releases for good, so the first volume needs --yes.
            """)

    @Argument(help: "The directory in the cell. It is created if it does not exist.")
    var path: String
    @OptionGroup var options: VolumeOptions
    @Flag(help: "Confirm the first volume of the cell.")
    var yes = false
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var wait: WaitOptions
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let path = try PathArgument(path)
        try options.check()
        guard options.isEmpty || !wait.detach else {
            throw MartletError(.usage, "--detach takes no settings; use martlet volume set later")
        }
        try cell.withVolumes("volume create") { service in
            let path = try path.resolve(service, .creating)
            guard !path.names.isEmpty || service.fileSystem.ownKey == nil else {
                throw MartletError(.denied, "a client key manages only volumes below its directory")
            }
            if !yes, try !service.list(at: .root).isEnabled {
                try confirm(
                    "after its first volume, the cell refuses older releases of Martlet for good")
            }
            try options.review(service)
            let conversion = try begin(path, service)
            if wait.detach {
                let started = try conversion.status().map { [$0] } ?? []
                return print(VolumeReport(started), asJSON: json)
            }
            try conversion.wait(wait, "volume create")
            do throws(MartletError) {
                try service.configure(try service.volume(at: path), options, asJSON: json)
            } catch {
                throw MartletError(
                    .partlyDone,
                    "the volume was created without its settings (martlet volume set): \(error)")
            }
        }
    }

    private func begin(_ path: RemotePath, _ service: VolumeService) throws(MartletError)
        -> VolumeConversion
    {
        do throws(MartletError) {
            return try VolumeConversion(creating: path, service, as: .process)
        } catch {
            guard error.status == .refusedAsUnsafe, !options.isEmpty,
                (try? service.volume(at: path))?.volume.state == .active
            else { throw error }
            throw MartletError(
                .refusedAsUnsafe,
                "\(error). The settings were not applied: run \(options.command(for: path))")
        }
    }
}

struct VolumeSet: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "set", abstract: "Change the quota, the goal or other settings of a volume.",
        discussion: """
            A quota cannot be set below the present usage. After a change of the goal, the chunk \
            servers move existing data in the background; `martlet volume list` shows what is left.
            """)

    @Argument(help: "The volume.")
    var path: String
    @OptionGroup var options: VolumeOptions
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let path = try PathArgument(path)
        guard !options.isEmpty else {
            throw MartletError(
                .usage,
                "give at least one of --size, --files, --metadata, --goal, --keep-deleted, "
                    + "--snapshot-dir")
        }
        try options.check()
        try cell.withVolumes("volume set") { service in
            // A shorter time purges deleted files.
            let use: PathArgument.Use = options.keepDeleted == nil ? .existing : .destroying
            let volume = try service.volume(at: path.resolve(service, use))
            try options.review(service, mayAsk: volume.deleted.files > 0)
            try service.configure(volume, options, asJSON: json)
        }
    }
}

struct VolumeList: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "List volumes with their usage and settings.",
        discussion: """
            USED and FILES include nested volumes, but no snapshots or deleted files. DELETED is \
            the size of the deleted files, and KEPT is how long they can be restored. METADATA \
            estimates the masters' memory for the volume's files, snapshots and deleted files, \
            without nested volumes.
            """)

    @Argument(help: "Show only this volume.")
    var path: String?
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let path = try path.map(PathArgument.init(_:))
        try cell.withVolumes("volume list") { service in
            let one = try path.map { VolumeReport([try service.volume(at: $0.resolve(service))]) }
            print(try one ?? VolumeReport(service), asJSON: json)
        }
    }
}

struct VolumeRemove: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "remove", abstract: "Make a volume an ordinary directory. Its files stay.",
        discussion: "The volume must have no snapshots, no deleted files and no goal of its own.")

    @Argument(help: "The volume.")
    var path: String
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var wait: WaitOptions
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let argument = try PathArgument(path)
        let path = try cell.withVolumes("volume remove") { service in
            let path = try argument.resolve(service, .destroying)
            let conversion = try VolumeConversion(removing: path, service)
            if !wait.detach { try conversion.wait(wait, "volume remove") }
            return path
        }
        if json { return print(json: ["volume": path.text, "removed": !wait.detach]) }
        print(
            wait.detach
                ? "started: martlet volume list shows the progress"
                : "\(path.text.shown) is an ordinary directory now")
    }
}
