// Starts the processes of a cell and waits until they serve.

import Base
import Client
import ClientSessions
import Glibc
import MartletAdmin
import MartletKit
import Mount
import Node
import Platform
import Wire

/// A process that this command started.
struct Started {
    let daemon: Daemon
    let process: ProcessIdentity
    /// The exit status; nil while the process runs.
    var status: Int32?
    /// The error message for a process that has exited.
    var reason: String { "\(daemon.name) exited during startup:\n\(daemon.logTail())" }

    /// Records the exit status if the process has ended.
    mutating func look() {
        var code: Int32 = 0
        guard status == nil, waitpid(process.pid, &code, WNOHANG) == process.pid else { return }
        status = code & 0x7F == 0 ? code >> 8 & 0xFF : 128 + code & 0x7F
    }
    /// Fails if the process has ended or the deadline has passed.
    func check(_ missing: String, until end: Instant) throws(MartletError) {
        guard process.isAlive else { throw MartletError(.failed, reason) }
        if BootClock.now() >= end {
            throw MartletError(.timedOut, "\(missing)\n\(daemon.logTail(3))")
        }
    }
}

struct CellStarter {
    let folder: CellFolder
    private(set) var description: CellDescription
    /// This command created the cell, so all of its processes must start.
    let isNew: Bool
    /// The deadline of the startup.
    let end: Instant
    let masterOptions: [String]
    private var started: [Started] = []
    /// The names of the chunk servers that have run before this command.
    private var veterans: Set<String> = []
    /// The time of the first status reply from the masters.
    private var answering: Instant?

    init(
        folder: CellFolder, description: CellDescription, isNew: Bool = false, end: Instant,
        masterOptions: [String] = []
    ) {
        self.masterOptions = masterOptions
        self.folder = folder
        self.description = description
        self.isNew = isNew
        self.end = end
    }

    /// Starts every master and chunk server that does not run.
    mutating func startServers() throws(MartletError) {
        veterans = Set(
            description.chunkServers.filter { folder.server(in: $0) != nil }.map(\.name))
        // Empty masters would serve an empty file system beside the old data.
        let hasLostMasters =
            !veterans.isEmpty
            && !description.masters.contains {
                LocalFile.exists(ServerDirectory.disk(in: folder.folder(of: $0.name)))
            }
        for member in description.masters where !hasLostMasters { try startMaster(member) }
        let capacity = description.capacity.map { ["--capacity", "\($0)"] } ?? []
        for member in description.chunkServers {
            let disks = ServerDirectory.disks(description.disks, in: folder.folder(of: member.name))
                .flatMap { ["--disk", $0] }
            try start(
                member.name,
                ["chunkserver", "serve", "--masters", peers, "--name", member.name]
                    + common(member) + capacity + disks)
        }
        guard hasLostMasters else { return }
        awaitListeners()
        throw MartletError(
            .partlyDone,
            "no master has its disk, so only the chunk servers were started. Run martlet meta "
                + "recover FILE and martlet meta load FILE, both with --cell \(folder.path), then "
                + "martlet up and martlet meta adopt")
    }

    /// Waits up to 10 s until each running chunk server listens on the ports of its disks.
    private func awaitListeners() {
        let end = min(end, BootClock.now() + .seconds(10))
        for member in description.chunkServers {
            guard let first = member.port else { continue }
            let (daemon, ports) = (
                Daemon(folder: folder, name: member.name), first..<first + description.disks
            )
            while daemon.process != nil, BootClock.now() < end,
                !ports.allSatisfy(FreePorts.isListening)
            {
                usleep(5_000)
            }
        }
    }

    /// Starts a master, unless it runs.
    mutating func startMaster(_ member: Member) throws(MartletError) {
        try start(
            member.name,
            ["master", "serve", "--id", "\(member.id)", "--peers", peers] + common(member)
                + (member.hasJoined ? ["--join"] : []) + masterOptions
                + ["--goal", "\(description.goal)", "--owner", "\(geteuid()):\(getegid())"])
    }

    /// Starts the cell's notifier, unless it runs.
    mutating func startNotifier() throws(MartletError) {
        let name = Daemon.notifier
        try start(
            name, ["notify", "serve", "--dir", folder.folder(of: name), "--cell", folder.path])
    }

    /// The value of `--peers` and `--masters`.
    private var peers: String {
        description.masters.map { master in
            let socket = folder.socket(of: master.name)
            return "\(master.id)=\(master.address)\(socket.isEmpty ? "" : "@" + socket)"
        }.joined(separator: ",")
    }

    private func common(_ member: Member) -> [String] {
        var words = [
            "--dir", folder.folder(of: member.name), "--listen", member.address, "--key",
            folder.keyPath,
        ]
        if let size = description.segmentSize { words += ["--segment-size", "\(size)"] }
        let socket = folder.socket(of: member.name)
        if !socket.isEmpty { words += ["--socket", socket] }
        return words
    }

    private mutating func start(_ name: String, _ words: [String]) throws(MartletError) {
        let daemon = Daemon(folder: folder, name: name)
        ProcessIdentity(recordedIn: folder.folder(of: name))?
            .waitIfKilled(until: min(end, BootClock.now() + .seconds(10)))
        guard daemon.process == nil else { return }
        started.append(Started(daemon: daemon, process: try daemon.start(words)))
    }

    // MARK: Waiting

    /// Waits until all servers answer and all sets serve. An existing cell may start degraded: the
    /// result then has a message for each missing part.
    mutating func waitUntilServing() throws(MartletError) -> [String] {
        let target = try folder.target()
        let fileSystem = FileSystem(
            target: target, options: ClientOptions(label: "martlet up", deadline: .seconds(1)))
        var missing = "no master answers"
        var isConnected = false
        defer { fileSystem.close() }
        while true {
            let isLate = BootClock.now() >= end
            if !isConnected {
                do throws(ClientError) {
                    try fileSystem.connect()
                    isConnected = true
                } catch {
                    missing = MartletError(error).message
                }
            }
            if isConnected {
                do throws(MartletError) {
                    let admin = Admin(fileSystem, of: target)
                    let status = try admin.status()
                    description.goal = Int(status.goal)
                    // Until the configuration names the disks of all masters, every decision needs
                    // all of them (M18).
                    if status.configuration > 1 {
                        let (waits, lost) = try look(at: status, admin)
                        if waits.isEmpty && lost.isEmpty || !isNew && (waits.isEmpty || isLate) {
                            return lost + waits
                        }
                        missing = waits.joined(separator: ", ")
                    } else {
                        missing = "not all masters have joined yet"
                    }
                } catch {
                    missing = "the masters have no leader"
                }
            }
            try check(missing, isLate: isLate)
            usleep(20_000)
        }
    }

    /// Returns messages for the parts that are still starting, and for those that have failed.
    private mutating func look(
        at status: CellStatus, _ admin: Admin
    ) throws(MartletError) -> (waits: [String], lost: [String]) {
        answering = answering ?? BootClock.now()
        for index in started.indices { started[index].look() }
        var (waits, lost): ([String], [String]) = ([], [])
        for member in description.chunkServers {
            let unit = folder.server(in: member)?.unit
            let known = status.servers.filter { $0.id.unit == unit }
            // One disk that answers is enough, because the others may have failed.
            if known.contains(where: \.isUp) { continue }
            if known.isEmpty, isRemoved(member) {
                if let failure = drop(member) { lost.append(failure) }
            } else if let ended = started.first(where: {
                $0.daemon.name == member.name && $0.status != nil
            }) {
                lost.append(ended.reason)
            } else {
                waits.append("\(member.name) does not answer")
            }
        }
        lost += started.filter { started in
            started.status != nil && description.masters.contains { $0.name == started.daemon.name }
        }.map(\.reason)
        if waits.isEmpty, status.sets.waiting > 0 {
            let waiting = try admin.offlineSets()
            if waiting > 0 { waits.append("\(waiting) of \(status.sets.total) sets are offline") }
        }
        return (waits, lost)
    }

    /// Whether a chunk server that the masters do not list was removed from the cell. It must have
    /// run before, and must have exited with `staysDown` or not reported for 10 s.
    private func isRemoved(_ member: Member) -> Bool {
        guard veterans.contains(member.name) else { return false }
        let own = started.first { $0.daemon.name == member.name }
        if let status = own?.status { return status == staysDown }
        return answering.map { BootClock.now() - $0 > .seconds(10) } ?? false
    }
    /// Deletes a removed server from cell.json. Returns an error message if that fails.
    private mutating func drop(_ member: Member) -> String? {
        do throws(MartletError) {
            try folder.forget(member)
        } catch {
            return
                "\(member.name) was removed from the cell, but not from cell.json: \(error.message)"
        }
        description.chunkServers.removeAll { $0.name == member.name }
        write(
            error: "martlet: \(member.name) was removed from the cell and is no longer started")
        return nil
    }

    /// Fails at the deadline, or if exited processes prevent the start: any process of a new cell,
    /// or at least half of the masters.
    private mutating func check(_ missing: String, isLate: Bool) throws(MartletError) {
        for index in started.indices { started[index].look() }
        let ended = started.filter { $0.status != nil }
        let masters = description.masters.map(\.name)
        let lost = ended.filter { masters.contains($0.daemon.name) }
        if let first = isNew ? ended.first : lost.first, isNew || lost.count * 2 >= masters.count {
            throw MartletError(.failed, first.reason)
        }
        if isLate {
            let tails = started.map { $0.daemon.logTail(3) }.joined(separator: "\n")
            throw MartletError(.timedOut, "the cell did not become available: \(missing)\n\(tails)")
        }
    }

    /// Mounts the cell at the path in cell.json, unless it is mounted. With `isWritable`, also
    /// waits until a test write succeeds.
    func startMount(isWritable: Bool) throws(MartletError) {
        guard let mount = description.mount else { return }
        let daemon = Daemon(folder: folder, name: "mount")
        let point = MountPoint(mount.path)
        if daemon.process != nil {
            guard point.isMartlet else {
                throw MartletError(
                    .failed,
                    "the cell's mount process is running, but not on \(mount.path): run "
                        + "`martlet down \(folder.path)` first")
            }
            return
        }
        do throws(MountError) { try point.makeFree() } catch { throw MartletError(error) }
        try LocalFile.makeDirectories(mount.path)
        var words = ["mount", folder.path, MountPoint(mount.path).path, "--foreground"]
        if !mount.options.isEmpty { words += ["-o", mount.options.joined(separator: ",")] }
        let started = Started(daemon: daemon, process: try daemon.start(words))
        let end = max(end, BootClock.now() + .seconds(10))
        do throws(MartletError) {
            while !point.isServing {
                try started.check("\(mount.path) is not mounted", until: end)
                usleep(5_000)
            }
            guard isWritable, !mount.options.contains("ro") else { return }
            try probe(point, started, until: end)
        } catch {
            _ = daemon.stop(patience: .seconds(5))
            do throws(MountError) {
                try point.clearStale()
            } catch {
                write(error: "martlet: \(MartletError(error).message)")
            }
            throw error
        }
    }

    /// Writes and removes a test file in the mount, and retries until the deadline.
    private func probe(
        _ point: MountPoint, _ mount: Started, until end: Instant
    ) throws(MartletError) {
        let path = "\(point.path)/.martlet-probe-\(mount.process.pid)"
        while true {
            let file = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o600)
            if file >= 0 {
                let isWritten = write(file, "x", 1) == 1 && fsync(file) == 0
                close(file)
                unlink(path)
                if isWritten { return }
            }
            try mount.check(
                "cannot write to \(point.path): \(MartletError.text(of: errno))", until: end)
            usleep(100_000)
        }
    }

    /// Stops the processes that this command started.
    func undo() {
        for started in started.reversed() { _ = started.daemon.stop(patience: .seconds(5)) }
    }
}
