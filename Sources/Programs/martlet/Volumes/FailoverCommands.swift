// `martlet volume demote|promote`.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit
import VolumeTools
import Wire

struct VolumeDemote: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "demote", abstract: "Make a volume read-only for a switch to its mirror.",
        discussion: """
            The command stops all writers, and then takes a snapshot. Replicate that snapshot, and \
            promote the mirror. The demoted volume can then receive from it without --force. \
            `martlet volume promote` makes the volume writable again.
            """)

    @Argument(help: "The volume.")
    var path: String
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let argument = try PathArgument(path)
        let (path, last) = try cell.runTool("volume demote") { service, progress in
            let (path, volume) = try argument.volume(service, .destroying)
            var mirror = try Mirror(volume, service, progress)
            return (path, try mirror.demote())
        }
        if json { return print(json: ["volume": path.text, "snapshot": last.name]) }
        print("\(path.text.shown) is read-only, in the state of snapshot \(last.name.shown)")
        print("next: martlet volume replicate, and then martlet volume promote in the other cell")
    }
}

struct VolumePromote: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "promote", abstract: "Make a volume that receives snapshots writable.",
        discussion: """
            An incomplete stream is discarded first, so the volume equals the last snapshot that \
            it has received. It then gets the quotas, schedules, retention and nested volumes that \
            `martlet volume replicate` has brought. Afterwards, receiving needs --force.
            """)

    @Argument(help: "The volume.")
    var path: String
    @Flag(help: "Do not apply the settings and nested volumes of the source.")
    var withoutSettings = false
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let argument = try PathArgument(path)
        let (path, base) = try withProgress { progress in
            let admin = try cell.admin("volume promote")
            defer { admin.close() }
            let service = VolumeService(admin.fileSystem)
            let (path, volume) = try argument.volume(service, .destroying)
            var mirror = try Mirror(volume, service, progress)
            // Stored settings on a writable volume remain from an interrupted promotion.
            let settings = try service.sourceSettings(of: mirror.volume)
            let isResumed = mirror.volume.volume.mirror == nil && !settings.isEmpty
            let base = try isResumed ? nil : mirror.promote()
            if !withoutSettings {
                try apply(settings, below: path, root: volume.volume.root, service)
            }
            if !settings.isEmpty { try service.keep([], for: mirror.volume) }
            let losses = try LostFiles(admin, all: true).within(path)
            if losses.count > 0 { Warnings.report("in the mirror, " + losses.cause) }
            return (path, base)
        }
        if json { return print(json: ["volume": path.text, "snapshot": base?.name]) }
        print(
            "\(path.text.shown) is writable now"
                + (base.map { ", in the state of snapshot \($0.name.shown)" } ?? ""))
    }

    /// A volume whose settings are refused does not stop the others.
    private func apply(
        _ all: [SourceSettings], below top: RemotePath, root: InodeID, _ service: VolumeService
    )
        throws
    {
        let wait = try WaitOptions.parse([])
        var failures: [String] = []
        for settings in all {
            let path = RemotePath(names: top.names + settings.names)
            do throws(MartletError) {
                guard let directory = try settings.directory(below: root, service) else {
                    Warnings.report("the volume \(path.text) is not in the last snapshot")
                    continue
                }
                if try service.list(at: directory).volumes.first?.volume.state != .active {
                    try VolumeConversion(creating: path, service, as: .process).wait(
                        wait, "volume promote")
                }
                try settings.apply(to: try service.volume(at: path, followsLinks: false), service)
            } catch {
                if error.status == .interrupted || error.status == .unreachable { throw error }
                failures.append("\(error)")
            }
        }
        guard !failures.isEmpty else { return }
        throw MartletError(
            .partlyDone,
            "\(top.text) is writable now, but lacks settings of its source: "
                + abridged(failures, separator: "; ")
                + ". Correct that and repeat the command, or add --without-settings")
    }
}
