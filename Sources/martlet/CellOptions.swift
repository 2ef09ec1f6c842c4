// Which cell a command talks to, and how long it waits.

import ArgumentParser
import Base
import Client
import Glibc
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
    func connect(_ label: String, forFiles: Bool = false) throws(CommandFailure) -> FileSystem {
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
    ) throws(CommandFailure) -> FileSystem {
        signal(SIGPIPE, SIG_IGN)
        let fileSystem = FileSystem(target: target, options: options)
        while true {
            do throws(ClientError) {
                try fileSystem.connect()
                return fileSystem
            } catch {
                if case .unreachable = error, Clock.now < end { continue }
                throw CommandFailure(error, of: target)
            }
        }
    }

    /// The cell that is meant, for its operator.
    func target() throws(CommandFailure) -> CellTarget {
        let address = try address()
        let target = try address.target()
        guard target.keys.current.grant == nil else {
            throw CommandFailure(
                .denied,
                "\(address.keyPath) is a client's key, for files only: this needs the cell's")
        }
        return target
    }

    /// Its folder, if it has one.
    func folder() throws(CommandFailure) -> CellFolder? {
        if case .folder(let folder, _) = try address() { folder } else { nil }
    }

    func address() throws(CommandFailure) -> CellAddress {
        guard let choice = try choice() else {
            throw CommandFailure(
                .usage,
                "which cell? Give --cell CELL, or set MARTLET_CELL=CELL "
                    + "(a folder made by `martlet up`, or HOST[:PORT],… with --key FILE), or name "
                    + "one in /etc/martlet (martlet config --help)")
        }
        return choice.address
    }

    /// What the command line, variables and files say; nil: nothing.
    func choice() throws(CommandFailure) -> CellChoice? {
        if let cell { return try CellChoice(cell, from: "--cell", key: key) }
        if let cell = Self.variable("MARTLET_CELL") {
            return try CellChoice(cell, from: "MARTLET_CELL", key: key)
        }
        return try CellFile.usual().map { (file) throws(CommandFailure) in
            try CellChoice(file, key: key)
        }
    }

    /// The key file that --key or MARTLET_KEY names.
    static func keyPath(_ given: String?) -> String? { given ?? variable("MARTLET_KEY") }

    private static func variable(_ name: String) -> String? {
        getenv(name).flatMap { value in
            let text = Array(UnsafeRawBufferPointer(start: value, count: strlen(value))).text
            return text.isEmpty ? nil : text
        }
    }
}

/// Which cell is meant, and who says so.
struct CellChoice {
    /// A value, and the option, variable or file that has it.
    struct Told {
        var value: String
        var from: String
    }
    let cell: Told
    /// Nil: that of the folder.
    let key: Told?
    let address: CellAddress

    /// A CELL as it is written on a command line: a folder if it starts with `/` or `.` or has a
    /// cell; with a key hosts, else the name of a cell that a file has.
    init(_ text: String, from: String = "", key: String?) throws(CommandFailure) {
        if text.hasPrefix("/") || text.hasPrefix(".") || CellFolder(text).isCell {
            self.init(folder: Told(value: text, from: from), key: Self.key(key))
        } else if let key = Self.key(key) {
            self.init(hosts: Told(value: text, from: from), key: key)
        } else if let file = try CellFile.named(text) {
            try self.init(file, key: nil)
        } else if LocalFile.exists(text) {
            self.init(folder: Told(value: text, from: from), key: nil)
        } else {
            let names = CellFile.names
            throw CommandFailure(
                .usage,
                "'\(text)' is no folder, and no file in "
                    + CellFile.folders.joined(separator: " or ")
                    + " names a cell so.\(NearestName.hint(for: text, of: names)) A list of hosts "
                    + "needs --key FILE (made by `martlet init`), or MARTLET_KEY=FILE")
        }
    }
    init(_ file: CellFile, key: String?) throws(CommandFailure) {
        let told = Told(value: file.cell, from: file.path)
        let key = Self.key(key) ?? file.key.map { Told(value: $0, from: file.path) }
        if file.cell.hasPrefix("/") {
            self.init(folder: told, key: key)
        } else if let key {
            self.init(hosts: told, key: key)
        } else {
            throw CommandFailure(
                .usage, "\(file.path) does not say which key the cell has: add key = FILE")
        }
    }
    private init(hosts: Told, key: Told) {
        cell = hosts
        self.key = key
        address = .hosts(
            hosts.value.split(separator: ",").map(\.trimmed), key: key.value)
    }
    /// Who names a client's key beside a folder must not get the folder's own, nor by a slip in
    /// that name. A cell's key, and what the variable says of other cells, count for nothing there.
    private init(folder: Told, key: Told?) {
        let text = key.flatMap { try? TextFile(reading: $0.value) }
        let file = text.flatMap { try? KeyFile($0, from: "") }
        cell = folder
        self.key = file.map { $0.grant != nil } ?? (key?.from != "MARTLET_KEY") ? key : nil
        address = .folder(CellFolder(folder.value), key: self.key?.value)
    }
    private static func key(_ given: String?) -> Told? {
        given.map { Told(value: $0, from: "--key") }
            ?? CellOptions.keyPath(nil).map { Told(value: $0, from: "MARTLET_KEY") }
    }
}

/// Where a cell is.
enum CellAddress {
    /// `key`: a client's own, in place of the folder's.
    case folder(CellFolder, key: String?)
    case hosts([String], key: String)

    var keyPath: String {
        switch self {
        case .folder(let folder, let key): key ?? folder.keyPath
        case .hosts(_, let path): path
        }
    }

    func target() throws(CommandFailure) -> CellTarget {
        switch self {
        case .folder(let folder, let key): return try folder.target(key: key)
        case .hosts(let hosts, let path):
            let file = try KeyFile(reading: path)
            guard let cell = file.cell else {
                throw CommandFailure(.denied, "\(path) names no cell id after the key")
            }
            return try CellTarget(cell, file, hosts: hosts)
        }
    }

    /// Starts the lookups of all hosts and waits for the first address. Fails if no host exists,
    /// or if the lookups take all of the time.
    func resolveHosts(within limit: Interval) throws(CommandFailure) {
        guard case .hosts(let hosts, _) = self else { return }
        let names = hosts.map { text in
            NetworkName(text, defaultPort: 0)?.host ?? String(text.prefix { $0 != ":" })
        }
        let end = Clock.now + limit
        let failures = HostResolver.system.failures(ofAll: names, within: limit)
        guard let first = failures.first else { return }
        if failures.allSatisfy(\.isUnknownName) {
            throw CommandFailure(
                .unreachable,
                "there is neither a folder nor a host '\(hosts.joined(separator: ","))': CELL is a "
                    + "folder made by `martlet up`, or HOST[:PORT],…")
        }
        if Clock.now >= end { throw CommandFailure(.unreachable, "\(first)") }
    }
}

extension CellTarget {
    /// By masters that are known as HOST[:PORT] only.
    init(_ cell: CellID, _ file: KeyFile, hosts: [String]) throws(CommandFailure) {
        guard !hosts.isEmpty else { throw CommandFailure(.usage, "no master is named") }
        let masters = try hosts.map { (host) throws(CommandFailure) in
            let address = PeerAddress(network: try networkAddress(host), socket: "", machine: "")
            return MasterTarget(id: nil, address: address)
        }
        self.init(cell: cell, keys: KeyRing(file.keys), masters: masters)
    }
}

/// `CELL[:/PATH]`, as mount takes it.
struct MountSource {
    let cell: String
    /// Absolute, in the cell.
    let path: String

    init(_ text: String) {
        let bytes = Array(text)
        let split = bytes.indices.last {
            bytes[$0] == ":" && $0 + 1 < bytes.count && bytes[$0 + 1] == "/"
        }
        cell = split.map { String(bytes[..<$0]) } ?? text
        path = split.map { String(bytes[($0 + 1)...]) } ?? "/"
    }
}
