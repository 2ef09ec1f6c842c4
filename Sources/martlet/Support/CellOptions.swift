// Which cell a command talks to, and how long it waits.

import ArgumentParser
import Base
import Client
import Glibc
import MartletAdmin
import MartletKit
import Transport
import Wire

/// The options of every command that talks to a cell.
struct CellOptions: ParsableArguments {
    @Option(
        help: """
            The cell: a folder made by `up`, HOST[:PORT],…, or the NAME of a file in /etc/martlet. \
            Also from MARTLET_CELL.
            """)
    var cell: String?
    @Option(help: "The key file; a folder has the cell's own. Also from MARTLET_KEY.")
    var key: String?
    @Option(help: "Give up after so many seconds without an answer.")
    var deadline: Double = Limits.commandDeadline.seconds

    func validate() throws { try Self.check(deadline: deadline) }
    static func check(deadline: Double) throws {
        if !(deadline > 0 && deadline < 1e9) {
            throw ValidationError("--deadline must be a number of seconds above 0")
        }
    }

    var interval: Interval { Interval(nanoseconds: Int64(deadline * 1e9)) }

    /// Connects, within the deadline. `forFiles`: a client's own key is enough for the command.
    func connect(_ label: String, forFiles: Bool = false) throws(MartletError) -> FileSystem {
        let address = try address()
        try address.resolveHosts(within: interval)
        let target = forFiles ? try address.target() : try target()
        KeyFile.follow(address.keyPath, target.keys, of: target.cell)
        return try Self.connect(
            to: target,
            ClientOptions(label: "martlet \(label)", deadline: interval))
    }

    static func connect(
        to target: CellTarget, retryingUntil end: Instant = .zero, _ options: ClientOptions
    ) throws(MartletError) -> FileSystem {
        signal(SIGPIPE, SIG_IGN)
        let fileSystem = FileSystem(target: target, options: options)
        while true {
            do throws(ClientError) {
                try fileSystem.connect()
                return fileSystem
            } catch {
                if case .unreachable = error, Clock.now < end { continue }
                throw MartletError(error, of: target)
            }
        }
    }

    /// The cell that is meant, for its operator.
    func target() throws(MartletError) -> CellTarget {
        let address = try address()
        let target = try address.target()
        guard target.keys.current.grant == nil else {
            throw MartletError(
                .denied,
                "\(address.keyPath) is a client's key, for files only: this needs the cell's")
        }
        return target
    }

    /// Its folder, if it has one.
    func folder() throws(MartletError) -> CellFolder? {
        if case .folder(let folder, _) = try address() { folder } else { nil }
    }

    func address() throws(MartletError) -> CellAddress {
        guard let choice = try choice() else {
            throw MartletError(
                .usage,
                "which cell? Give --cell CELL, or set MARTLET_CELL=CELL "
                    + "(a folder made by `martlet up`, or HOST[:PORT],… with --key FILE), or name "
                    + "one in /etc/martlet (martlet config --help)")
        }
        return choice.address
    }

    /// What the command line, variables and files say; nil: nothing.
    func choice() throws(MartletError) -> CellChoice? {
        if let cell { return try CellChoice(cell, from: "--cell", key: key) }
        if let cell = environmentVariable("MARTLET_CELL") {
            return try CellChoice(cell, from: "MARTLET_CELL", key: key)
        }
        return try CellFile.usual().map { (file) throws(MartletError) in
            try CellChoice(file, key: key)
        }
    }

    /// The key file that --key or MARTLET_KEY names.
    static func keyPath(_ given: String?) -> String? { given ?? environmentVariable("MARTLET_KEY") }

}
