// The options that select a cell and set the request timeout.

import ArgumentParser
import Base
import Client
import ClientSessions
import Glibc
import MartletAdmin
import MartletKit
import Platform
import Transport
import Wire

/// The options of every command that talks to a cell.
struct CellOptions: ParsableArguments {
    @Option(
        help: """
            The cell: a folder created by `up`, HOST[:PORT],…, or the NAME of a configuration \
            file (see `martlet config`). Defaults to MARTLET_CELL.
            """)
    var cell: String?
    @Option(help: "The key file; a cell folder contains one. Defaults to MARTLET_KEY.")
    var key: String?
    @Option(
        help: """
            Timeout for each request to the cell, in seconds. Defaults to \
            \(Limits.commandDeadline.wholeSeconds), and to \(Limits.fileDeadline.wholeSeconds) \
            for operations on files.
            """)
    var deadline: Double?

    func validate() throws { if let deadline { try Self.check(deadline: deadline) } }
    static func check(deadline: Double) throws {
        if !(deadline > 0 && deadline < 1e9) {
            throw ValidationError("--deadline must be a positive number of seconds")
        }
    }

    var interval: Interval {
        deadline.map { Interval(nanoseconds: Int64($0 * 1e9)) } ?? Limits.commandDeadline
    }

    /// Connects within the deadline; the caller closes the connection. `other` replaces the
    /// selected cell.
    func admin(
        _ label: String, at other: CellAddress? = nil, needs key: RequiredKey = .admin,
        usesJournal: Bool = false
    )
        throws(MartletError) -> Admin
    {
        let address = if let other { other } else { try self.address() }
        try address.resolveHosts(within: interval)
        // The key file may be a pipe, which can be read only once.
        let target = key == .cell ? try target(at: address) : try address.target()
        KeyFile.follow(address.keyPath, target.keys, of: target.cell)
        var options = ClientOptions(
            label: "martlet \(label) (\(userAtHost()))", deadline: interval,
            usesJournal: usesJournal)
        if deadline == nil { options.fileDeadline = Limits.fileDeadline }
        let admin = Admin(try Self.connect(to: target, options), of: target)
        do throws(MartletError) {
            try key.check(admin.fileSystem.ownKey)
        } catch {
            admin.close()
            throw error
        }
        return admin
    }

    /// Connects for a file command. A command that works on trees uses delegations and leases, as a
    /// mount does; it must sync before it reports success.
    func open(_ label: String, forTrees: Bool = false) throws(MartletError) -> Cell {
        let fileSystem = try admin(label, needs: .files, usesJournal: forTrees).fileSystem
        do throws(FileError) {
            try fileSystem.awaitJournal()
        } catch {
            fileSystem.close()
            throw MartletError(file: error, "cannot open a session")
        }
        if forTrees { Memory.keepFreed() }
        return Cell(fileSystem, as: .command(with: fileSystem.ownKey))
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
                if case .unreachable = error, BootClock.now() < end { continue }
                throw MartletError(error, of: target)
            }
        }
    }

    /// The selected cell. Fails unless the key is the cell key.
    func target(at other: CellAddress? = nil) throws(MartletError) -> CellTarget {
        let address = if let other { other } else { try self.address() }
        let target = try address.target()
        guard target.keys.current.client == nil else {
            throw MartletError(
                .denied,
                "\(address.keyPath) is a client key; this command needs the cell's key")
        }
        return target
    }

    /// The folder of the selected cell, if it has one.
    func folder() throws(MartletError) -> CellFolder? {
        if case .folder(let folder, _) = try address() { folder } else { nil }
    }

    func address() throws(MartletError) -> CellAddress {
        guard let choice = try choice() else {
            if case let names = CellFile.names.map(\.printable), !names.isEmpty {
                throw MartletError(
                    .usage,
                    "no cell is selected. Use --cell NAME or set MARTLET_CELL=NAME, with one of "
                        + "the configured cells: \(names.joined(separator: ", "))")
            }
            throw MartletError(
                .usage,
                "no cell is selected. Use --cell CELL or set MARTLET_CELL=CELL, where CELL is a "
                    + "folder created by `martlet up`, or HOST[:PORT],… with --key FILE. Or add a "
                    + "configuration file to /etc/martlet (see `martlet config --help`)")
        }
        return choice.address
    }

    /// The cell that options, variables or configuration files select, if any.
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
