// `martlet mount`: one process that serves a mount, started by another that waits until it does.
//
// Invariants:
//  1. The command exits 0 only after the mount has answered a request, unless `-o bg` is given.
//  2. The serving process stays in its caller's process group until it has mounted. autofs blocks
//     every other process group at the mount point until the mount is complete.

import ArgumentParser
import Base
import Client
import Glibc
import Logging
import MartletKit
import Mount
import Platform
import Transport
import Wire

struct MountCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "mount", abstract: "Mount a cell or one of its directories.")
    /// Distinguishes the sessions of mounts from those of commands.
    static let labelPrefix = "mount "

    @Argument(help: "CELL or CELL:/PATH.")
    var source: String
    @Argument(help: "The mount point. Its contents are hidden while the cell is mounted.")
    var mountpoint: String
    @Option(
        name: .customShort("o"),
        help:
            "Options: cache=SIZE, buffer=SIZE, key=FILE, log=FILE, deadline=TIME, bg, ro, …"
    )
    var options: [String] = []
    @Option(help: "The key file (default: the key in the cell's directory).")
    var key: String?
    @Option(help: "The log file.")
    var log: String?
    @Option(help: "Seconds to wait for the cell (default: 30; with -o bg: 5).")
    var deadline: Double?
    @Flag(name: [.customShort("f"), .long], help: "Stay in the foreground.")
    var foreground = false
    @Flag(help: ArgumentHelp("Start a new session after mounting.", visibility: .private))
    var detachWhenMounted = false

    func validate() throws {
        if let deadline { try CellOptions.check(deadline: deadline) }
    }

    /// Seconds that this process waits for the cell.
    private func waitTime(_ settings: MountOptions) -> Double {
        if settings.keepsTrying, foreground { return MountOptions.longestDeadline }
        return deadline ?? settings.deadline
            ?? (settings.keepsTrying ? 5 : Limits.commandDeadline.seconds)
    }

    mutating func run() throws {
        let settings = try MountOptions(options.joined(separator: ","))
        let point = MountPoint(mountpoint)
        if settings.system.isRemount { return try remount(point, settings) }
        let source = MountSource(self.source)
        let address = try CellChoice(source.cell, key: key ?? settings.key).address
        let target = try address.target()
        do throws(MountError) {
            try FuseSession.checkLibrary()
            try point.makeFree()
        } catch { throw MartletError(error) }
        guard LocalFile.exists(point.path) else {
            throw MartletError(
                .notFound, "\(mountpoint): no such directory (`mkdir \(mountpoint)` first)")
        }
        guard LocalFile.isDirectory(point.path) else {
            throw MartletError(.notFound, "\(mountpoint): not a directory")
        }
        guard foreground else { return try detach(source, address, point, settings) }
        // Whoever started this hears why it failed, wherever the log is.
        let terminal = fcntl(2, F_DUPFD_CLOEXEC, 3)
        do {
            try serve(target, address.keyPath, source.path, point, settings)
        } catch let failure as MartletError {
            if !isSameFile(terminal, 2) {
                let line = Array("martlet: \(failure.message)\n".utf8)
                _ = Glibc.write(terminal, line, line.count)
            }
            throw failure
        }
    }

    private func remount(_ point: MountPoint, _ settings: MountOptions) throws(MartletError) {
        guard point.isMartlet else {
            throw MartletError(.notFound, "\(point.path): not a Martlet mount")
        }
        let result = point.remount(settings.words)
        if result == EBUSY {
            throw MartletError(
                .failed, "\(point.path): cannot remount read-only while files are open for writing")
        }
        guard result == 0 else { throw MartletError(errno: result, "remounting \(point.path)") }
    }

    /// Serves until it is unmounted or ended.
    private func serve(
        _ target: CellTarget, _ keyPath: String, _ path: String, _ point: MountPoint,
        _ settings: MountOptions
    ) throws {
        FuseSession.prepareProcess()
        startLogging(to: settings.log ?? log)
        let logger = Logger(label: "mount")
        KeyFile.follow(keyPath, target.keys, of: target.cell)
        var settings = settings
        let (fileSystem, root) = try FuseSession.whileTerminable {
            try connect(to: target, path, point, &settings)
        }
        do throws(MountError) {
            let session = try FuseSession(
                fileSystem: fileSystem,
                settings: MountSettings(
                    point: point, root: root, source: source, options: settings.system,
                    grace: .seconds(10), reopenLog: { reopenLog() }),
                log: logger)
            if detachWhenMounted { setsid() }
            if let metrics = settings.metrics {
                do throws(TransportError) {
                    let door = try WebDoor(on: metrics) { request, reply in
                        reply(
                            request.path == "/metrics"
                                ? WebReply(session.measures.text) : .notFound)
                    }
                    logger.info("metrics", metadata: ["address": "\(door.address)"])
                } catch {
                    // Programs come first: the mount goes on.
                    logger.error("\(error)")
                }
            }
            session.run()
        } catch {
            throw MartletError(error)
        }
    }

    /// Waits for the cell and finds the directory to mount. A read-only key adds `ro`.
    private func connect(
        to target: CellTarget, _ path: String, _ point: MountPoint, _ settings: inout MountOptions
    ) throws(MartletError) -> (FileSystem, root: InodeID) {
        let limit = Interval(nanoseconds: Int64(waitTime(settings) * 1e9))
        let end = BootClock.now() + limit
        if limit > Limits.commandDeadline {
            Logger(label: "mount").info("waiting for the cell", metadata: ["cell": "\(source)"])
        }
        // An unknown name is no error here: at boot it may resolve later.
        HostResolver.system.prefetch(target.masters.map(\.address))
        // Only this client has a deadline. The mount's own client waits as long as it takes.
        let first = try CellOptions.connect(
            to: target, ClientOptions(label: "martlet mount", deadline: limit))
        defer { first.close() }
        let root = try Self.directory(path, in: first)
        if first.ownKey?.isReadOnly ?? false { _ = settings.system.add("ro") }
        let fileSystem = try CellOptions.connect(
            to: target, retryingUntil: end,
            ClientOptions(
                label: "\(Self.labelPrefix)\(hostName()):\(point.path)", cacheBytes: settings.cache,
                writeBufferBytes: settings.buffer,
                usesJournal: !settings.system.areSynchronous,
                accessRule: settings.system.accessRules.files))
        return (fileSystem, root)
    }

    private static func directory(
        _ path: String, in fileSystem: FileSystem
    ) throws(MartletError) -> InodeID {
        let found: Attributes
        do throws(FileError) {
            found = try fileSystem.resolve(path, followLast: true)
        } catch {
            var failure = MartletError(file: error, path)
            if error == .notFound, let key = fileSystem.ownKey, key.root != .root {
                failure.message += ". With this key, / is \(key.path.shown)"
                let (parts, prefix) = (path.split(separator: "/"), key.path.split(separator: "/"))
                if parts.starts(with: prefix) {
                    let rest = parts.dropFirst(prefix.count).joined(separator: "/")
                    failure.message += ": mount CELL:/\(rest)"
                }
            }
            throw failure
        }
        guard found.kind == .directory else {
            throw MartletError(.failed, "\(path): not a directory in the cell")
        }
        return found.inode
    }

    /// Starts a process that serves, and waits until it does.
    private func detach(
        _ source: MountSource, _ address: CellAddress, _ point: MountPoint,
        _ settings: MountOptions
    ) throws(MartletError) {
        var words = ["mount", nameOf(source, address), point.path, "--foreground"]
        // --log takes precedence over the option.
        let options = settings.words + (log.map { ["log=\"\($0)\""] } ?? [])
        if !options.isEmpty { words += ["-o", options.joined(separator: ",")] }
        if let key { words += ["--key", key] }
        let seconds = waitTime(settings)
        let limited = ["--deadline", "\(seconds)", "-o", "fg", "--detach-when-mounted"]
        let (process, said) = try start(
            words + limited, inNewSession: false, address, point, settings)
        do throws(MartletError) {
            try Self.wait(for: process, toServe: point, said, seconds: seconds)
        } catch {
            guard settings.keepsTrying, error.status == .unreachable || error.status == .timedOut
            else { throw error }
            let (process, said) = try start(words, inNewSession: true, address, point, settings)
            write(
                error: "martlet: \(point.path) is not mounted yet; process \(process.pid) keeps "
                    + "trying (log: \(said.path)): \(error.message)")
        }
    }

    private func start(
        _ words: [String], inNewSession: Bool, _ address: CellAddress, _ point: MountPoint,
        _ settings: MountOptions
    ) throws(MartletError) -> (ProcessIdentity, SaidLater) {
        if case .folder(let folder, _) = address, access(folder.path, W_OK) == 0 {
            let daemon = Self.freeDaemon(in: folder, for: point)
            let said = SaidLater(in: daemon.logPath)
            return (try daemon.start(words, inNewSession: inNewSession), said)
        }
        let given = log ?? settings.log
        let path = if let given { given } else { try Self.usualLog(point) }
        let said = SaidLater(in: path)
        return (try spawn(words + ["--log", path], output: path, inNewSession: inNewSession), said)
    }

    /// A failure leaves neither the process nor a dead mount behind.
    private static func wait(
        for process: ProcessIdentity, toServe point: MountPoint, _ said: SaidLater, seconds: Double
    ) throws(MartletError) {
        // After its deadline the process needs time to find out why the cell does not answer.
        let start = BootClock.now()
        let end = start + Interval(nanoseconds: Int64(seconds * 1e9)) + HostResolver.timeout
        while process.isAlive, BootClock.now() < end {
            if point.isServing { return }
            usleep(BootClock.now() - start < .seconds(2) ? 5_000 : 100_000)
        }
        let isLate = process.isAlive
        if isLate { kill(process.pid, SIGKILL) }
        let status = ExitStatus(rawValue: MountPoint.end(of: process.pid)) ?? .failed
        var failure =
            isLate
            ? MartletError(.timedOut, "\(point.path) is not mounted: \(said.reason)")
            : MartletError(status, said.reason)
        do throws(MountError) {
            try point.clearStale()
        } catch {
            failure.message += "\n" + MartletError(error).message
        }
        throw failure
    }

    /// The source as others find it in the list of mounts: fstab has whole paths, too.
    private func nameOf(_ source: MountSource, _ address: CellAddress) -> String {
        guard case .folder(let folder, _) = address, !source.cell.hasPrefix("/"),
            folder.path == LocalFile.absolute(source.cell)
        else {
            return self.source
        }
        let rest = String(self.source.dropFirst(source.cell.count))
        return LocalFile.absolute(source.cell) + rest
    }

    /// Where the log of a mount is if nobody says: ordinary users can't write to /var/log.
    private static func usualLog(_ point: MountPoint) throws(MartletError) -> String {
        let name = "martlet\(point.path.replacing("/", with: "-")).log"
        if geteuid() == 0 { return "/var/log/\(name)" }
        let own = getenv("XDG_STATE_HOME").map { String(cString: $0) }
        let home = getenv("HOME").map { String(cString: $0) + "/.local/state" }
        guard let state = own ?? home else {
            throw MartletError(.usage, "HOME is not set: specify the log file with --log FILE")
        }
        try LocalFile.makeDirectories("\(state)/martlet")
        return "\(state)/martlet/\(name)"
    }

    /// The first of mount, mount-2, … that does not run. The first is that of `up`, if it has one.
    private static func freeDaemon(in folder: CellFolder, for point: MountPoint) -> Daemon {
        let own = (try? folder.description())?.mount?.path
        var number = own == nil || own == point.path ? 1 : 2
        while true {
            let name = number == 1 ? "mount" : "mount-\(number)"
            let daemon = Daemon(folder: folder, name: name)
            if daemon.process == nil { return daemon }
            number += 1
        }
    }
}

/// What a process that is about to start will add to a log.
private struct SaidLater {
    let path: String
    private let start: off_t

    init(in path: String) {
        self.path = path
        start = LocalFile.status(path)?.st_size ?? 0
    }

    /// Why it ended: the last message of the program, or else all that there is.
    var reason: String {
        let file = open(path, O_RDONLY | O_CLOEXEC)
        guard file >= 0 else { return "cannot read the mount log \(path)" }
        defer { close(file) }
        var bytes = [UInt8](repeating: 0, count: 64 << 10)
        let count = max(0, pread(file, &bytes, bytes.count, start))
        let lines = bytes[..<count].split(separator: UInt8(ascii: "\n")).map { Array($0).text }
        let prefix = "martlet: "
        guard let last = lines.lastIndex(where: { $0.hasPrefix(prefix) }) else {
            let rest = lines.suffix(3).joined(separator: "\n  ")
            return rest.isEmpty ? "the mount process left no message in \(path)" : rest
        }
        return ([String(lines[last].dropFirst(prefix.count))] + lines[(last + 1)...])
            .joined(separator: "\n")
    }
}

private func isSameFile(_ one: Int32, _ other: Int32) -> Bool {
    var (first, second) = (stat(), stat())
    return fstat(one, &first) == 0 && fstat(other, &second) == 0
        && first.st_dev == second.st_dev && first.st_ino == second.st_ino
}
