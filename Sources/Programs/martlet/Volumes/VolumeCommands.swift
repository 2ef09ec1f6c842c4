// `martlet volume create|set|list|wait|remove|destroy`.

import ArgumentParser
import Base
import Client
import MartletAdmin
import MartletKit
import Platform
import VolumeTools
import Wire

struct VolumeCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "volume",
        abstract: "Manage volumes: directories with a quota, a goal and snapshots.",
        subcommands: [
            VolumeCreate.self, VolumeSet.self, VolumeList.self, VolumeWaitCommand.self,
            VolumeRemove.self, VolumeDestroy.self,
            VolumeReplicate.self, VolumeDemote.self, VolumePromote.self,
        ])
}

extension VolumeConversion {
    func wait(_ options: WaitOptions, _ what: String) throws(MartletError) {
        try Waiting.until(
            patience: options.patience, what, shownBy: "martlet volume list", isOftenQuick: true,
            progress)
    }
}

struct VolumeCreate: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "create", abstract: "Make a new or an existing directory a volume.",
        discussion: """
            The files of an existing directory stay available. None of them may have a hard link \
            outside it.
            """)

    @Argument(help: "The directory in the cell. It is created if it does not exist.")
    var path: String
    @OptionGroup var options: VolumeOptions
    @Flag(help: "Confirm a code that survives less than the goal.")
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
            guard !path.names.isEmpty || service.fileSystem.isOperator else {
                throw MartletError(.denied, "a client key manages only volumes below its directory")
            }
            try options.review(service)
            try options.reviewStorage(of: nil, at: path, service, isConfirmed: yes)
            let conversion = try begin(path, service)
            if wait.detach {
                let started = try conversion.status().map { [$0] } ?? []
                return print(try VolumeReport(service, started), asJSON: json)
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
            A quota cannot be set below the present usage. After a change of the goal or the code, \
            the chunk servers move existing data in the background; `martlet volume list` shows \
            what is left.
            """)

    @Argument(help: "The volume.")
    var path: String
    @OptionGroup var options: VolumeOptions
    @Flag(help: "Confirm a lower goal, or a code weaker than the goal.")
    var yes = false
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let path = try PathArgument(path)
        guard !options.isEmpty else {
            throw MartletError(
                .usage,
                "give at least one of --size, --files, --metadata, --goal, --code, --cold-after, "
                    + "--media, --cold-media, --keep-deleted, --changes, --snapshot-dir")
        }
        try options.check()
        try cell.withVolumes("volume set") { service in
            // A shorter time purges deleted files, or drops changes.
            let mayDestroy = options.keepDeleted != nil || options.changes != nil
            let (path, volume) = try path.volume(service, mayDestroy ? .destroying : .existing)
            try options.reviewStorage(of: volume, at: path, service, isConfirmed: yes)
            try options.review(service)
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
        try cell.withVolumes("volume list", needs: .listing) { service in
            let one = try path.map { [try $0.volume(service).status] }
            print(try VolumeReport(service, one), asJSON: json)
        }
    }
}

struct VolumeWaitCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "wait", abstract: "Wait until a volume's data has its goal and its code.",
        discussion: """
            The command returns when no data is left to move and the old copies are deleted. It \
            does not wait for data to become cold. With --deadline, it exits with 124 after that \
            time.
            """)

    @Argument(help: "The volume.")
    var path: String
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let path = try PathArgument(path)
        let end = cell.deadline.map { _ in BootClock.now() + cell.interval }
        try cell.withVolumes("volume wait") { service in
            let volume = try path.volume(service).status
            var wait = VolumeWait(for: volume, service)
            try Waiting.until(patience: .infinity, "volume wait", shownBy: "martlet volume list") {
                () throws(MartletError) in
                let progress = try wait.progress()
                guard let end, !progress.isDone, BootClock.now() >= end else { return progress }
                throw MartletError(
                    .timedOut, "volume wait: \(progress.text). The data continues to move")
            }
            let moved = try service.status(of: volume.volume.id) ?? volume
            print(try VolumeReport(service, [moved]), asJSON: json)
        }
    }
}

struct VolumeRemove: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "remove", abstract: "Make a volume an ordinary directory. Its files stay.",
        discussion: "The volume must have no snapshots, no deleted files, and no own goal or code.")

    @Argument(help: "The volume.")
    var path: String
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var wait: WaitOptions
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let argument = try PathArgument(path)
        let path = try cell.withVolumes("volume remove") { service in
            let (path, volume) = try argument.volume(service, .destroying)
            let conversion = try VolumeConversion(removing: volume, service)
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

struct VolumeDestroy: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "destroy",
        abstract: "Remove a volume with its files, snapshots and deleted files.",
        discussion: """
            This cannot be undone. A locked or held snapshot prevents it. The command returns when \
            the chunk servers have deleted the data, and says what still keeps any of it. If it is \
            interrupted, repeat it.
            """)

    @Argument(help: "The volume.")
    var path: String
    @Flag(name: .shortAndLong, help: "Also destroy the volumes that are nested in it.")
    var recursive = false
    @Flag(help: "Do not ask for confirmation.")
    var yes = false
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let argument = try PathArgument(path)
        try cell.withVolumes("volume destroy", needs: .admin) { service in
            let path = try argument.resolve(service, .destroying)
            let destruction = try describing(path.text) {
                try VolumeDestruction(path, isRecursive: recursive, service)
            }
            if !yes { try confirm(destruction.warning) }
            let remains = try withProgress { progress in
                try destruction.run(progress) { (step) throws(MartletError) in
                    try Waiting.until(
                        patience: WaitOptions.defaultPatience, "volume destroy",
                        shownBy: "martlet volume list", isOftenQuick: true, step)
                }
            }
            print(remains, asJSON: json)
        }
    }
}
