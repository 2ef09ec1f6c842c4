// The one program: `martlet NOUN VERB`, and `mount.martlet` for mount(8) and fstab.
//
// Invariants:
//  1. Results go to standard output, everything else to standard error.
//  2. Every way out is one of ExitStatus; usage errors are 2 and name what was meant.

import ArgumentParser
import Base
import Glibc
import MartletAdmin
import MartletKit
import Platform
import Synchronization
import Transport

@main
struct Main {
    static func main() {
        Memory.keepFreed()
        StandardOutput.keepStandardDescriptors()
        logAsCommand()
        Warnings.redirect { write(error: "martlet: warning: \($0)") }
        let name = Arguments.given.first.map { $0.pathBytes.lastPart.text } ?? "martlet"
        if let helper = SystemMount(name: name) {
            helper.run(Array(Arguments.given.dropFirst()))
        }
        let arguments = Arguments.arranged(Array(Arguments.given.dropFirst()), for: Martlet.self)
        switch arguments.first {
        case Fsck.configuration.commandName?:
            StandardOutput.failure.store(Fsck.Exit.operational.rawValue, ordering: .relaxed)
        case Health.configuration.commandName?:
            StandardOutput.failure.store(Health.Exit.unknown.rawValue, ordering: .relaxed)
        default: break
        }
        if let problem = NearestName.unknownCommand(in: arguments, of: Martlet.self)
            ?? unusableName(in: arguments)
        {
            write(error: "martlet: \(problem)")
            exit(usageStatus(arguments))
        }
        parseAndRun(arguments)
    }

    /// Commands that take names as bytes; the others hand them on as texts.
    private static var takingBytes: [any ParsableCommand.Type] {
        [
            Put.self, Get.self, List.self, Cat.self, StatCommand.self, MakeDirectory.self,
            Remove.self, Move.self, DiskUsage.self, Accept.self, SalvageCommand.self, Verify.self,
            Info.self, Explain.self,
            VolumeCommand.self, SnapshotCommand.self, CloneCommand.self, DeletedCommand.self,
            UsageCommand.self, QuotaCommand.self, ChangesCommand.self,
        ]
    }
    private static func unusableName(in arguments: [String]) -> String? {
        let word = arguments.first { $0.unicodeScalars.contains { $0.nameByte != nil } }
        guard let word, let command = arguments.first,
            !takingBytes.contains(where: { $0._commandName == command })
        else { return nil }
        return "\(word): `martlet \(command)` accepts only UTF-8 names"
    }

    /// How wrong usage ends: what monitoring and fsck(8) call has codes of its own.
    private static func usageStatus(_ arguments: [String]) -> Int32 {
        switch arguments.first {
        case Fsck.configuration.commandName?: Fsck.Exit.usage.rawValue
        case Health.configuration.commandName?: Health.Exit.unknown.rawValue
        default: ExitStatus.usage.rawValue
        }
    }

    private static func parseAndRun(_ arguments: [String]) -> Never {
        do {
            var command = try Martlet.parseAsRoot(arguments)
            try command.run()
            exit(0)
        } catch let failure as MartletError {
            failure.end()
        } catch {
            let text = Martlet.fullMessage(for: error)
            if Martlet.exitCode(for: error).isSuccess {
                print(text)
                exit(0)
            }
            write(error: text)
            exit(usageStatus(arguments))
        }
    }
}

/// The root of all commands.
struct Martlet: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "martlet",
        abstract: "A replicated distributed file system.",
        discussion: """
            CELL is a directory created by `martlet up`, a name from /etc/martlet, or a list of \
            masters, HOST[:PORT],…, with --key FILE. Select it with --cell and --key, or with the \
            environment variables MARTLET_CELL and MARTLET_KEY.
            """,
        version: Version.text,
        groupedSubcommands: [setup, files, volumes, monitoring, administration])

    private static let setup = CommandGroup(
        name: "Setup",
        subcommands: [
            Up.self, Down.self, Initialize.self, JoinCommand.self, KeyCommand.self,
            EncryptCommand.self, ConfigCommand.self, MountCommand.self, Unmount.self,
            ShareCommand.self, S3Command.self, DeclineCommand.self,
        ])
    private static let files = CommandGroup(
        name: "File",
        subcommands: [
            Put.self, Get.self, List.self, Cat.self, StatCommand.self, MakeDirectory.self,
            Remove.self, Move.self, DiskUsage.self, DiskFree.self, SyncCommand.self,
        ])
    private static let volumes = CommandGroup(
        name: "Volume",
        subcommands: [
            VolumeCommand.self, SnapshotCommand.self, CloneCommand.self, DeletedCommand.self,
            UsageCommand.self, QuotaCommand.self, ChangesCommand.self,
        ])
    private static let monitoring = CommandGroup(
        name: "Monitoring",
        subcommands: [
            Status.self, Health.self, NotifyCommand.self, EventsCommand.self, TopCommand.self,
            WebCommand.self, Info.self, Explain.self, Verify.self, Fsck.self,
        ])
    private static let administration = CommandGroup(
        name: "Administration",
        subcommands: [
            MasterCommand.self, ChunkServerCommand.self, ClientCommand.self, SettingsCommand.self,
            MaintenanceCommand.self, RebalanceCommand.self, ScrubCommand.self, MetaCommand.self,
            SetCommand.self, Accept.self, SalvageCommand.self, TrashCommand.self,
        ])
}
