// What master and chunk server processes share: options, logging, and the wait for the end.

import ArgumentParser
import Base
import Glibc
import Logging
import MartletAdmin
import MartletKit
import Master
import Mount
import Node
import Transport
import Wire

/// The options of both servers.
struct ServeOptions: ParsableArguments {
    @Option(help: "The data directory.")
    var dir: String
    @Option(help: "HOST:PORT to listen on.")
    var listen: String
    @Option(help: "A Unix socket to listen on, for peers on the same host.")
    var socket: String?
    @Option(help: "The cell key file, created by `martlet init` (default: $MARTLET_KEY).")
    var key: String?
    @Option(help: "Log segment size of a new disk (default: chosen from the disk size).")
    var segmentSize: String?
    @Option(help: "Capacity of each disk (default: all free space).")
    var capacity: String?
    @Option(
        help: "The log file (default: standard error). SIGHUP and SIGUSR1 reopen it.")
    var log: String?
    @Flag(
        help: """
            Fail if the directory is missing or empty, for example because its disk is not \
            mounted. Without this flag, a new server is initialized there.
            """)
    var mustExist = false

    func validate() throws {
        if let segmentSize, Amounts.segment(segmentSize) == nil {
            throw ValidationError("--segment-size must be from 1MiB to 1GiB")
        }
        do throws(MartletError) {
            if let capacity { _ = try Amounts.size(capacity, of: "--capacity") }
        } catch {
            throw ValidationError(error.message)
        }
        guard NetworkName(listen) != nil else {
            throw ValidationError(
                "--listen must be HOST:PORT, or [IPV6-ADDRESS]:PORT, not '\(listen)'")
        }
    }

    /// Refuses a server that masters on other machines could not reach. `advertised` is the address
    /// that others are given: --address, or a master's own entry in --peers. A joining master may
    /// have none, because `martlet master add` supplies it.
    func checkReachable(
        by masters: [MasterMember], advertised: String?, isMaster: Bool = false
    ) throws(MartletError) {
        guard let bound = NetworkName(listen) else { return }
        let told = advertised.flatMap { NetworkName($0) }
        // A name in `advertised` is resolved by the other hosts, in their own way.
        let isFixed = told.map { $0.isLiteral || $0.host == "localhost" } ?? false
        let own = HostLocation.of([bound.host] + (isFixed ? [told?.host ?? ""] : []))
        // Every master has an advertised address, so only another port shows intent there.
        let isTunnel = bound.isLiteral && told != nil && (!isMaster || told?.port != bound.port)
        let advertisesListener = told == nil && !isMaster
        let problem: String
        if let told, isFixed, own[1] == .loopback || own[1] == .wildcard {
            problem =
                "other hosts cannot reach this server at \(told): use its network address"
        } else if advertisesListener, own[0] == .wildcard {
            problem =
                "other hosts cannot reach this server at \(listen): give --address HOST:PORT with "
                + "the name or address of this host"
        } else if own[0] == .loopback, !isTunnel {
            let cause = bound.isLiteral ? "" : " (/etc/hosts may map \(bound.host) to 127.0.1.1)"
            problem =
                "--listen \(listen) is a loopback address\(cause), which other hosts cannot reach: "
                + "use this host's network address, or --listen 0.0.0.0:\(bound.port)"
                + (advertisesListener ? " --address HOST:\(bound.port)" : "")
        } else {
            return
        }
        let places = HostLocation.of(masters.compactMap { NetworkName($0.address.network)?.host })
        let isOnNetwork = masters.contains(where: \.address.isOnNetwork)
        if places.contains(.otherMachine) || places.contains(.unresolved)
            || isOnNetwork && told == nil && own[0] == .wildcard
        {
            throw MartletError(.usage, problem)
        }
        if isOnNetwork || !bound.isLiteral && bound.host != "localhost" {
            write(error: "martlet: warning: \(problem)")
        }
    }

    /// Nil: as fits the disk.
    var segmentBytes: Int? { segmentSize.flatMap { Amounts.segment($0) } }

    var mounts: ExpectedMounts { ExpectedMounts(ofServerIn: dir) }

    /// Blocks the signals, starts the log and creates the directory, before any other step.
    /// `marker` is the path of a file that exists once the server has run.
    func prepare(marker: String) throws(MartletError) -> (keys: KeyRing, cell: CellID) {
        guard let path = CellOptions.keyPath(key) else {
            throw MartletError(
                .usage,
                "no cell key: use --key FILE or set MARTLET_KEY (`martlet init` creates one)"
            )
        }
        if !LocalFile.exists(marker) {
            guard !mustExist else {
                throw MartletError(
                    .notFound,
                    "\(dir) contains no server data (\(marker) is missing): is its disk mounted? "
                        + "Omit --must-exist to initialize a new server")
            }
            if let refusal = mounts.refusal(toFill: marker.directoryPart) { throw refusal }
        }
        blockAwaitedSignals()
        try LocalFile.makeDirectories(dir)
        startLogging(to: log)
        let file = try KeyFile(reading: path)
        guard let cell = file.cell else {
            throw MartletError(.denied, "\(path) has no cell id after the key")
        }
        guard file.keyID == nil else {
            throw MartletError(
                .denied, "\(path) is a client key; servers need the cell key")
        }
        let keys = file.ring
        KeyFile.follow(path, keys, of: cell, isServer: true)
        return (keys, cell)
    }

    /// Returns when the server must stop. The server of a cell folder outlives that cell's mounts.
    func waitForEnd(_ logger: Logger) {
        let folder = CellFolder(dir.directoryPart)
        guard waitForEndingSignal(logger) == SIGTERM, folder.isCell else { return }
        LocalMounts(folder: folder).outlive(logger)
    }

    /// What a loop is told; the loops of further disks listen beside the first one.
    func configuration(
        _ identity: PeerIdentity, _ keys: KeyRing, _ masters: [MasterMember], disk: String,
        position: Int = 0, told: String? = nil
    ) -> ServerConfiguration {
        let socket = socket.map { position == 0 ? $0 : "\($0)-\(position + 1)" }
        var configuration = ServerConfiguration(
            folder: disk, capacity: capacity.flatMap { Amounts.bytes($0) }.map { UInt64($0) },
            identity: identity, keys: keys, network: Self.address(listen, ofDisk: position),
            told: told.map { Self.address($0, ofDisk: position) } ?? "", socket: socket ?? "",
            masters: masters)
        configuration.keyPath = CellOptions.keyPath(key)
        return configuration
    }

    /// Each further disk of a server has the next port.
    static func address(_ first: String, ofDisk position: Int) -> String {
        guard var name = NetworkName(first), name.port != 0 else { return first }
        name.port += position
        return "\(name)"
    }
}

private let awaitedSignals = [SIGTERM, SIGINT, SIGHUP, SIGUSR1]

/// Must precede the start of any thread, so that only `waitForEndingSignal` gets these signals.
func blockAwaitedSignals() {
    SignalMask.change(SIG_BLOCK, awaitedSignals)
    for number in [SIGPIPE, SIGUSR2] { signal(number, SIG_IGN) }
}

/// Waits for SIGTERM or SIGINT. SIGHUP and SIGUSR1 open the log again, as whoever rotates logs
/// expects; but where the log is a terminal, SIGHUP says that it is gone.
@discardableResult func waitForEndingSignal(_ logger: Logger) -> Int32 {
    let signals = SignalSource(awaitedSignals)
    var number: Int32 = 0
    let isOnTerminal = isatty(2) == 1
    while true {
        number = signals.next()
        guard number == SIGUSR1 || number == SIGHUP && !isOnTerminal else { break }
        reopenLog()
        logger.info("reopened the log", metadata: ["signal": "\(number)"])
    }
    logger.info("shutting down", metadata: ["signal": "\(number)"])
    return number
}

/// How a server ends that must not be started again with its disk, by whatever watches over it.
let staysDown: Int32 = 10

/// A server that gave up: its reason goes to the log, and the process ends.
func halt(_ logger: Logger) -> @Sendable (String) -> Void {
    { reason in
        logger.critical("halted: \(reason)")
        exit(
            reason.hasSuffix(MasterServer.mustStayDown) ? staysDown : ExitStatus.failed.rawValue)
    }
}

/// Reads `1=HOST:PORT[@SOCKET],…`.
func masterAddresses(_ text: String) throws(MartletError) -> [MasterMember] {
    let machine = thisMachine()
    var addresses: [MasterMember] = []
    for item in text.split(separator: ",") {
        let parts = item.split(separator: "=", maxSplits: 1)
        guard parts.count == 2, let id = UInt16(parts[0].trimmed), id > 0 else {
            throw MartletError(.usage, "'\(item)' is not ID=HOST:PORT")
        }
        let places = parts[1].split(separator: "@", maxSplits: 1).map(String.init)
        addresses.append(
            MasterMember(
                id: MasterID(rawValue: id),
                address: PeerAddress(
                    network: try networkAddress(places.first ?? ""),
                    socket: places.count > 1 ? places[1] : "",
                    machine: places.count > 1 ? machine : "")))
    }
    guard !addresses.isEmpty, Set(addresses.map(\.id)).count == addresses.count else {
        throw MartletError(.usage, "'\(text)' must list at least one master, and each id only once")
    }
    return addresses.sorted { $0.id < $1.id }
}
