// The settings of a volume on the command line: their checks, and their application.

import ArgumentParser
import Base
import Client
import ClientAdmin
import MartletAdmin
import MartletKit
import VolumeTools
import Wire

struct VolumeOptions: ParsableArguments {
    @Option(help: "The quota on the sum of file sizes, such as 1TiB, or `none`.")
    var size: String?
    @Option(help: "The quota on files and directories, such as 50000, 50k or 1M, or `none`.")
    var files: String?
    @Option(help: "The limit on the volume's metadata, such as 1GiB, `none` or `inherit`.")
    var metadata: String?
    @Option(help: "The number of replicas, from 1 to \(Limits.volumeGoal), or `inherit`.")
    var goal: String?
    @Option(help: "The erasure code of cold data, such as 4+2, `none` or `inherit`.")
    var code: String?
    @Option(help: "How long a file must be unchanged to be coded, or `inherit`. Default: 1h.")
    var coldAfter: String?
    @Option(help: "The disks for replicas: `ssd`, `hdd`, `any` or `inherit`.")
    var media: String?
    @Option(help: "The disks for stripes, with the same values. Default: those of --media.")
    var coldMedia: String?
    @Option(help: "How long deleted files are kept, such as 7d or 0, or `inherit`. Default: 1d.")
    var keepDeleted: String?
    @Option(help: "The history of changes to keep: TIME[,SIZE] or `off`. Default: 90d,64M.")
    var changes: String?
    @Option(help: "The name of the hidden directory of snapshots. Default: .snapshots.")
    var snapshotDir: String?

    /// The given options, quoted for a shell.
    private var arguments: [String] {
        let all: [(String, String?)] = [
            ("size", size), ("files", files), ("metadata", metadata), ("goal", goal),
            ("code", code), ("cold-after", coldAfter), ("media", media), ("cold-media", coldMedia),
            ("keep-deleted", keepDeleted), ("changes", changes),
            ("snapshot-dir", snapshotDir),
        ]
        return all.compactMap { name, value in value.map { "--\(name) \($0.shellQuoted)" } }
    }
    var isEmpty: Bool { arguments.isEmpty }

    /// The command that applies these settings to an existing volume.
    func command(for path: RemotePath) -> String {
        "martlet volume set \(String(path: path.bytes).shellQuoted) "
            + arguments.joined(separator: " ")
    }

    /// Warns of valid settings that are probably not what the operator means.
    /// Refuses those that the key cannot change.
    func review(_ service: VolumeService) throws(MartletError) {
        guard metadata == nil || service.fileSystem.isOperator else {
            throw MartletError(
                .denied,
                "--metadata protects the masters' memory, so it needs the cell's key or an "
                    + "administrator's")
        }
        // A client key cannot list the chunk servers.
        guard let goal = goal.flatMap({ Int($0) }).map(Redundancy.init(members:)),
            service.fileSystem.isOperator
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

    /// Refuses a code or a medium that does not fit the cell, and asks before a lower goal or a
    /// code that has a cost. `volume` is nil if it does not exist yet.
    func reviewStorage(
        of volume: VolumeStatus?, at path: RemotePath, _ service: VolumeService, isConfirmed: Bool
    ) throws(MartletError) {
        guard code ?? coldAfter ?? media ?? coldMedia ?? goal != nil else { return }
        let outer = try service.enclosingVolume(of: path)
        let cell = try service.storage(of: [volume, outer].compactMap { $0?.volume.id })
        let old = volume.flatMap { cell[$0.volume.id] }?.options ?? StorageOptions()
        let own = goal == nil ? volume?.goal : goal.flatMap { UInt8($0) }
        let members = own ?? outer?.goal ?? cell.cellGoal
        let replicas = Redundancy(stored: members)
        let choice = try cell.check(
            applied(to: old), replacing: old, in: outer?.volume.id ?? .none, goal: replicas,
            isNewGoal: goal != nil && replicas.members != Int(volume?.goal ?? 0))
        if !isConfirmed, let volume, volume.used.bytes > 0,
            let warning = GoalChange.warning(from: volume.goal, to: members)
        {
            try confirm(warning)
        }
        guard let choice else { return }
        try choice.check(key: service.fileSystem.ownKey)
        let weakness = choice.warning(against: replicas)
        if let weakness, !isConfirmed { return try confirm(weakness) }
        Warnings.report(weakness ?? choice.survival)
    }

    fileprivate func applied(to old: StorageOptions) throws(MartletError) -> StorageOptions {
        func option(_ name: StorageOptions.Name) -> (label: String, value: String?) {
            switch name {
            case .code: ("--code", code)
            case .coldAfter: ("--cold-after", coldAfter)
            case .media: ("--media", media)
            case .coldMedia: ("--cold-media", coldMedia)
            }
        }
        var options = old
        try options.apply({ option($0).value }, label: { option($0).label })
        return options
    }

    /// Refuses an invalid value before the command changes anything.
    func check() throws(MartletError) {
        _ = try (metadataLimit(), applied(to: VolumeSettings()), applied(to: StorageOptions()))
        _ = try applied(to: ChangeRetention.off)
    }

    /// Without a size, the history keeps its present one.
    fileprivate func applied(to old: ChangeRetention) throws(MartletError) -> ChangeRetention {
        guard let changes else { return old }
        if changes == "off" { return .off }
        let parts = changes.split(separator: ",", maxSplits: 1, omittingEmptySubsequences: false)
        var new = old.isOn ? old : .standard
        new.seconds = (try? Amounts.seconds(String(parts[0]), of: "--changes")) ?? 0
        if parts.count > 1 { new.bytes = UInt64(Amounts.bytes(parts[1].trimmed) ?? 0) }
        guard new.isOn, new.isValid else {
            let sizes = ChangeRetention.sizes
            throw MartletError(
                .usage,
                "--changes '\(changes)': expected a time such as 30d, a time and a size such as "
                    + "30d,256M, or off. The size is from \(Amounts.human(sizes.lowerBound)) to "
                    + Amounts.human(sizes.upperBound))
        }
        return new
    }

    func applied(to old: VolumeSettings) throws(MartletError) -> VolumeSettings {
        var settings = old
        if let size { settings.quota.bytes = try Amounts.quota(size: size) }
        if let files { settings.quota.files = try Amounts.quota(files: files) }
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
    /// The volume around a path, which need not exist.
    fileprivate func enclosingVolume(of path: RemotePath) throws(MartletError) -> VolumeStatus? {
        for count in (0..<path.names.count).reversed() {
            do throws(MartletError) {
                let parent = try resolve(RemotePath(names: Array(path.names.prefix(count))))
                return try status(of: parent.volume)
            } catch {
                guard error.status == .notFound else { throw error }
            }
        }
        return nil
    }

    /// Changes the settings of a volume, and prints it.
    func configure(_ volume: VolumeStatus, _ options: VolumeOptions, asJSON: Bool)
        throws(MartletError)
    {
        let settings = try options.applied(to: volume.volume.settings)
        let (id, limit) = (volume.volume.id, try options.metadataLimit())
        let oldStorage = try storageOptions(of: volume)
        let storage = try options.applied(to: oldStorage)
        var changes: [(name: String, change: VolumeChange)] = []
        if settings != volume.volume.settings { changes.append(("", .configure(id, settings))) }
        if options.metadata != nil, limit != volume.volume.supplement.metadataLimit {
            changes.append(("--metadata", .limitMetadata(id, limit)))
        }
        if storage != oldStorage {
            changes.append(("the code and media", .setStorage(id, storage)))
        }
        if options.changes != nil {
            let old = try histories(of: [id])[id]?.retention ?? .off
            changes.append(("--changes", .keepChanges(id, try options.applied(to: old))))
        }
        for (index, (_, change)) in changes.enumerated() {
            do throws(MartletError) {
                try perform(change, volume.path.name)
            } catch var error {
                if case .setStorage = change, storage.code != oldStorage.code,
                    error.status == .denied
                {
                    error.message +=
                        "; only the cell's key changes the code of data in locked snapshots"
                }
                guard index > 0 else { throw error }
                let unset = changes[index...].map(\.name).joined(separator: ", ")
                throw MartletError(.partlyDone, "all settings but \(unset) were set: \(error)")
            }
        }
        let changed = try list(at: volume.volume.root).volumes.first ?? volume
        if changed.metadata.isAtLimit { Warnings.report("\(Refusal(.metadataLimit, 0))") }
        if changed.goal != volume.goal, changed.snapshots > 0, changed.used.bytes > 0 {
            Warnings.report(
                "existing snapshots keep their goal. If the new goal is higher, up to "
                    + "\(Amounts.human(changed.used.bytes)) of files are stored a second time "
                    + "until those snapshots are removed")
        }
        if storage.medium != oldStorage.medium, changed.snapshots > 0 {
            Warnings.report("existing snapshots keep their replicas on the present disks")
        }
        print(try VolumeReport(self, [changed]), asJSON: asJSON)
    }
}
