// `martlet-csi`: the Kubernetes driver. This program has only the command line and gRPC; the module
// CSIDriver has the logic.

import ArgumentParser
import CSIDriver
import Glibc
import MartletKit
import Platform
import Transport

@main struct MartletCSI: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "martlet-csi", abstract: "The Kubernetes CSI driver of Martlet.",
        version: "martlet-csi \(Version.release)",
        subcommands: [ControllerCommand.self, NodeCommand.self, HolderCommand.self])

    static func main() {
        startLogging(to: nil)
        main(nil)
    }
}

/// The options of the roles that serve CSI calls.
struct DriverOptions: ParsableArguments {
    @Option(help: "The cell: HOST[:PORT],…, or a folder created by `martlet up`.")
    var cell: String
    @Option(help: "The key file. It is reloaded when it changes.")
    var key: String
    @Option(help: "The name of the driver in Kubernetes.")
    var name = "csi.martlet"

    func validate() throws {
        guard name.wholeMatch(of: /[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?/) != nil else {
            throw ValidationError(
                "--name must have at most 63 lower-case letters, digits, '-' and '.', and must "
                    + "start and end with a letter or a digit")
        }
        guard !cell.isEmpty, !cell.hasPrefix("-") else {
            throw ValidationError("--cell must be HOST[:PORT],… or a folder")
        }
    }
}

/// What all roles do around their own work.
struct ProcessOptions: ParsableArguments {
    @Option(help: "HOST:PORT for the pages /live, /ready and /metrics.")
    var listen: String?

    /// Serves the pages, and calls `start`. After SIGTERM or SIGINT, calls `stop` and exits.
    /// `obstacle` says why the process is not ready.
    func run(
        metrics: @escaping @Sendable () -> String, obstacle: @escaping @Sendable () -> String?,
        start: () throws -> Void, stop: () -> Void
    ) throws -> Never {
        Termination.catchSignals()
        let door = try listen.map { address in
            try WebDoor(on: address) { request, reply in
                switch request.path {
                case "/live": reply(WebReply("ok"))
                case "/ready": reply(obstacle().map { WebReply(status: 503, $0) } ?? WebReply("ok"))
                case "/metrics": reply(WebReply(metrics()))
                default: reply(.notFound)
                }
            }
        }
        try start()
        Termination.wait()
        withExtendedLifetime(door, stop)
        endProcess(0)
    }
}

/// Uses handlers instead of a signal mask, which the mount processes would inherit.
private enum Termination {
    nonisolated(unsafe) static let semaphore = UnsafeMutablePointer<sem_t>.allocate(capacity: 1)

    static func catchSignals() {
        sem_init(semaphore, 0, 0)
        signal(SIGPIPE, SIG_IGN)
        for number in [SIGTERM, SIGINT] { signal(number) { _ in sem_post(Termination.semaphore) } }
    }

    static func wait() { while sem_wait(semaphore) != 0 {} }
}
