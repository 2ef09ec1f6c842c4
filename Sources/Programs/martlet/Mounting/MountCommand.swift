// `martlet mount`: starts the process that serves a mount and waits until it does, or restarts it.
//
// Invariants:
//  1. The command exits 0 only after the mount has answered a request, unless `-o bg` is given.
//  2. The serving process stays in its caller's process group until it has mounted. autofs blocks
//     every other process group at the mount point until the mount is complete.

import ArgumentParser
import Base
import ClientSessions
import Glibc
import MartletKit
import Mount
import Platform
import Transport
import Wire

struct MountCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "mount", abstract: "Mount a cell or one of its directories.")

    @Argument(help: "CELL or CELL:/PATH. With --restart, the mount point.")
    var source: String
    @Argument(help: "The mount point. Its contents are hidden while the cell is mounted.")
    var mountpoint: String?
    @Option(
        name: .customShort("o"),
        help: """
            Options: cache=SIZE, buffer=SIZE, key=FILE, log=FILE, metrics=HOST:PORT, \
            deadline=TIME, bg, keeper, exclusive, idmap, noacl, writeback, nowriteback, and \
            those of mount(8), such as ro.
            """)
    var options: [String] = []
    @Option(help: "The key file (default: the key in the cell's directory).")
    var key: String?
    @Option(help: "The log file.")
    var log: String?
    @Option(help: "Seconds to wait for the cell (default: 30; with -o bg: 5).")
    var deadline: Double?
    @Flag(name: [.customShort("f"), .long], help: "Stay in the foreground.")
    var foreground = false
    @Flag(help: "Replace the process of a mount with this program. Open files keep working.")
    var restart = false
    @Option(help: ArgumentHelp("The inherited descriptors and roles.", visibility: .private))
    var links: String?
    @Flag(help: ArgumentHelp("Start a new session after mounting.", visibility: .private))
    var detachWhenMounted = false

    func validate() throws {
        if let deadline { try CellOptions.check(deadline: deadline) }
        if restart, mountpoint != nil || foreground || log != nil {
            throw ValidationError("--restart takes the mount point, -o, --key and --deadline only")
        }
        if !restart, mountpoint == nil {
            throw ValidationError("Missing expected argument '<mountpoint>'")
        }
    }

    /// Seconds that this process waits for the cell.
    private func waitTime(_ settings: MountOptions) -> Double {
        if settings.keepsTrying, foreground { return MountOptions.longestDeadline }
        return deadline ?? settings.deadline
            ?? (settings.keepsTrying ? 5 : Limits.commandDeadline.seconds)
    }

    mutating func run() throws {
        guard let links = self.links.map(MountLinks.init(option:)) ?? MountLinks() else {
            throw MartletError(.usage, "--links is only for the processes of a mount")
        }
        let settings = try MountOptions(options.joined(separator: ","))
        guard let mountpoint else { return try restart(MountPoint(source), settings) }
        // A successor must not resolve a path that leads through its own mount.
        let point =
            links.inherited == nil ? MountPoint(mountpoint) : MountPoint(resolved: mountpoint)
        if settings.system.isRemount { return try remount(point, settings) }
        if links.inherited == nil {
            LoaderPaths.confine(outside: point)
            if settings.isOptional { Self.seal(point) }
        }
        var process = MountSettings(
            point: point, source: source, links: links, detaches: detachWhenMounted,
            arguments: successorArguments(point, settings), reopenLog: { reopenLog() })
        // Whoever started this hears why it failed, wherever the log is.
        let terminal = fcntl(2, F_DUPFD_CLOEXEC, 3)
        do {
            let source = MountSource(self.source)
            let inherited = try links.inherited.map { try MountMemory($0.log) }
            let (target, address) = try Self.locate(
                source.cell, key: key ?? settings.key, copy: links.keyPath,
                masters: inherited?.masters ?? [])
            try FuseSession.checkLibrary()
            if links.inherited == nil { try Self.prepare(point, named: mountpoint) }
            guard foreground else { return try detach(source, address, point, settings) }
            process.keyText = { KeyFile(target.keys.all, of: target.cell).text }
            if case .folder(let folder, _) = address {
                let daemons = LocalMounts(folder: folder)
                process.lossRecord = log.flatMap(daemons.lossRecord(besideLog:))
            }
            let server = MountServer(
                target: target, keyPath: address.keyPath, path: source.path, options: settings,
                settings: process, inherited: inherited, logPath: settings.log ?? log,
                limit: Interval(nanoseconds: Int64(waitTime(settings) * 1e9)))
            martlet.exit(try server.run())
        } catch {
            guard
                let failure = error as? MartletError
                    ?? (error as? MountError).map(MartletError.init)
            else { throw error }
            process.reportFailure(failure.message)
            if !isSameFile(terminal, 2) {
                let line = Array("martlet: \(failure.message)\n".utf8)
                _ = Glibc.write(terminal, line, line.count)
            }
            throw failure
        }
    }

    /// Finds the cell. A successor has a `copy` of the keys and its predecessor's `masters`,
    /// because the cell's files may be gone, or may now have another client's key.
    private static func locate(_ cell: String, key: String?, copy: String?, masters: [MasterTarget])
        throws(MartletError) -> (CellTarget, CellAddress)
    {
        let choice = Result { () throws(MartletError) in try CellChoice(cell, key: key).address }
        var found = choice.flatMap { address in
            Result { () throws(MartletError) in try address.target() }
        }
        let address = (try? choice.get()) ?? .hosts([], key: copy ?? "")
        if let copy, case let kept = try KeyFile(reading: copy), let id = kept.cell {
            let target = try? found.get()
            if target?.cell != id || target?.keys.current.client?.id != kept.keyID {
                let known = masters.isEmpty ? try choice.get().target(key: copy).masters : []
                found = .success(CellTarget(cell: id, keys: KeyRing(kept.keys), masters: known))
            }
        }
        var target = try found.get()
        target.masters = masters + target.masters.filter { !masters.contains($0) }
        return (target, address)
    }

    private static func seal(_ point: MountPoint) {
        guard let seal = MountPointSeal(of: point),
            case .success([]) = LocalFile.names(in: point.path.pathBytes)
        else { return }
        do throws(SystemCallError) { try seal.set() } catch {
            Warnings.report("\(point.path) is writable until it is mounted: \(error)")
        }
    }

    private static func prepare(_ point: MountPoint, named name: String) throws {
        try point.replaceDeadMount()
        guard LocalFile.exists(point.path) else {
            throw MartletError(.notFound, "\(name): no such directory (`mkdir \(name)` first)")
        }
        guard LocalFile.isDirectory(point.path) else {
            throw MartletError(.notFound, "\(name): not a directory")
        }
    }

    /// The arguments with which another process serves the same mount, given replaced options.
    private func successorArguments(_ point: MountPoint, _ settings: MountOptions)
        -> @Sendable (String) -> [String]
    {
        let (source, key, log, seconds) = (source, key, log, waitTime(settings))
        let rest =
            ["--foreground", "--deadline", "\(seconds)"] + (log.map { ["--log", $0] } ?? [])
        let detaches = detachWhenMounted ? ["--detach-when-mounted"] : []
        return { replaced in
            let new = SystemOptions.split(replaced) ?? []
            let names = new.map(MountOptions.name(of:))
            let words = settings.words.filter { !names.contains(MountOptions.name(of: $0)) } + new
            let keyWords = names.contains("key") ? [] : key.map { ["--key", $0] } ?? []
            let optionWords = words.isEmpty ? [] : ["-o", words.joined(separator: ",")]
            return ["mount", source, point.path] + optionWords + keyWords + rest + detaches
        }
    }

    private func restart(_ point: MountPoint, _ settings: MountOptions) throws(MartletError) {
        let names = settings.words.map(MountOptions.name(of:))
        if let fixed = names.first(where: { !MountOptions.restartable.contains($0) }) {
            throw MartletError(
                .usage,
                "a restart cannot change the option '\(fixed)'; it can change "
                    + MountOptions.restartable.joined(separator: ", "))
        }
        guard let entry = point.entry, point.isMartlet else {
            throw MartletError(.notFound, "\(point.path): not a Martlet mount")
        }
        if let file = [ownProgram(), key ?? settings.key ?? ""].first(where: entry.contains) {
            throw MartletError(
                .usage,
                "\(file) is on the mount, which cannot be read while it restarts; copy it elsewhere"
            )
        }
        // The mount process has another working directory.
        let keyWords = (key ?? settings.key).map { ["key=\"\(LocalFile.absolute($0))\""] } ?? []
        let words = settings.words.filter { MountOptions.name(of: $0) != "key" } + keyWords
        let limit = Interval(nanoseconds: Int64(waitTime(settings) * 1e9))
        do throws(MountProcessError) {
            try MountRestart.request(entry, options: words.joined(separator: ","), within: limit)
        } catch {
            throw MartletError(
                error.isTimeout ? .timedOut : .failed, "\(point.path) was not restarted: \(error)")
        }
    }

    private func remount(_ point: MountPoint, _ settings: MountOptions) throws(MartletError) {
        guard let entry = point.entry, point.isMartlet else {
            throw MartletError(.notFound, "\(point.path): not a Martlet mount")
        }
        let running = MountProcess(of: entry).map { MountProcess.arguments(of: $0.id) }
        if let word = settings.firstChange(from: running ?? []) {
            throw MartletError(
                .usage,
                "a remount cannot set '\(word)'; run martlet mount --restart "
                    + "\(point.path.shellQuoted) -o \(word.shellQuoted)")
        }
        let result = point.remount(settings.words)
        if result == EBUSY {
            throw MartletError(
                .failed, "\(point.path): cannot remount read-only while files are open for writing")
        }
        guard result == 0 else { throw MartletError(errno: result, "remounting \(point.path)") }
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
            if settings.system.flags & UInt(MS_RDONLY) == 0,
                point.entry?.options.contains("ro") == true
            {
                Warnings.report("\(point.path) is mounted read-only, because its key is read-only")
            }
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
        let status = ExitStatus(rawValue: ChildProcess.wait(for: process.pid)) ?? .failed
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
        // mount(8) removes HOME for the fstab option `user`.
        let home = getenv("HOME") ?? getpwuid(geteuid())?.pointee.pw_dir
        guard let state = own ?? home.map({ String(cString: $0) + "/.local/state" }) else {
            throw MartletError(.usage, "this user has no home directory: add -o log=FILE")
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
