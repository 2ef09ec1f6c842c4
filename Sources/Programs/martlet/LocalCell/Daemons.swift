// Starts, identifies and stops the processes of a cell on this machine.
//
// Invariants:
//  1. A process is identified by its pid and its start time, so a reused pid is not mistaken for
//     it.
//  2. Only processes in this cell's records are signalled. A record is invalid in a copy of the
//     folder, and after a reboot.

import Base
import Glibc
import MartletKit
import Mount
import Platform

/// Identifies a process, even after its pid has been reused.
struct ProcessIdentity: Equatable, Sendable {
    var pid: pid_t
    /// Clock ticks since boot, from /proc/PID/stat.
    var startTime: UInt64

    /// Returns nil if no process has this pid, or if it is a zombie.
    init?(running pid: pid_t) {
        guard let time = ProcessStatus.start(of: pid) else { return nil }
        self.pid = pid
        startTime = time
    }

    /// Reads the record in a folder; nil if it is missing or invalid.
    init?(recordedIn folder: String) {
        guard let bytes = try? LocalFile.read(folder + "/process", bound: 200) else { return nil }
        let words = bytes.text.split(whereSeparator: { $0 == " " || $0 == "\n" }).map(String.init)
        guard words.count >= 2, let pid = pid_t(words[0]), let time = UInt64(words[1]),
            words.count < 4 || Array(words[2...]) == Self.place(folder)
        else { return nil }
        self.pid = pid
        startTime = time
    }
    func record(in folder: String) throws(MartletError) {
        let words = ["\(pid)", "\(startTime)"] + Self.place(folder)
        let line = words.joined(separator: " ") + "\n"
        try LocalFile.write(Array(line.utf8), to: folder + "/process")
    }
    /// The boot ID, and the folder's inode number, which a rename preserves and a copy does not.
    private static func place(_ folder: String) -> [String] {
        [thisMachine(), "\(LocalFile.status(folder).map { UInt64($0.st_ino) } ?? 0)"]
    }

    var isAlive: Bool { ProcessIdentity(running: pid) == self }

    /// A field of /proc/PID/status. Nil if the process is gone, or another one has its id.
    private func status(_ name: Substring) -> Substring? {
        guard ProcessIdentity(running: pid) ?? self == self,
            let status = try? LocalFile.read("/proc/\(pid)/status", bound: 65_536)
        else { return nil }
        return status.text.split { $0 == "\t" || $0 == "\n" }.drop { $0 != name }.dropFirst().first
    }

    /// Whether the process may still hold its files and ports. Its first thread can become a zombie
    /// before the others have ended.
    private var hasThreads: Bool { isAlive || status("Threads:").flatMap { Int($0) } ?? 0 > 1 }

    /// Whether the process has received SIGKILL, and has not ended yet.
    private var isDying: Bool {
        let pending = status("ShdPnd:").flatMap { UInt64($0, radix: 16) } ?? 0
        return pending & 1 << (SIGKILL - 1) != 0 && hasThreads
    }

    /// Waits until a killed process has ended. The kernel first completes its disk requests.
    func waitIfKilled(until end: Instant) {
        while isDying, BootClock.now() < end { usleep(5_000) }
    }

    /// Waits for the process to exit. Returns false if it still runs after `limit`.
    func waitForEnd(_ limit: Interval) -> Bool {
        let end = BootClock.now() + limit
        while hasThreads {
            if BootClock.now() > end { return false }
            // Reaps the process if it is a child of this one.
            waitpid(pid, nil, WNOHANG)
            usleep(5_000)
        }
        return true
    }
}

/// One process of a cell: its folder, log and pid file.
struct Daemon: Sendable {
    static let notifier = "notifier"

    let folder: CellFolder
    /// `master-1`, `chunkserver-1`, `mount`, …
    let name: String

    /// The file contains only the pid, so that `kill $(cat …)` works.
    var pidPath: String { "\(folder.path)/pids/\(name)" }
    var logPath: String { "\(folder.folder(of: name))/log" }
    var lossRecord: LossRecord { LossRecord("\(folder.folder(of: name))/lost") }
    /// Nil unless the daemon is running.
    var process: ProcessIdentity? {
        ProcessIdentity(recordedIn: folder.folder(of: name)).flatMap { $0.isAlive ? $0 : nil }
    }

    /// Starts the daemon as another process of this program.
    func start(_ arguments: [String], inNewSession: Bool = true) throws(MartletError)
        -> ProcessIdentity
    {
        try LocalFile.makeDirectories(folder.folder(of: name))
        try LocalFile.makeDirectories(folder.path + "/pids")
        for loss in lossRecord.take() { MountPoint.reportEarlierLoss(loss) }
        // The daemon's folder must survive a power cut, or the data that it acknowledges is lost.
        try LocalFile.syncDirectory(folder.path)
        let process = try spawn(
            arguments + ["--log", logPath], output: logPath, inNewSession: inNewSession)
        try process.record(in: folder.folder(of: name))
        try LocalFile.write(Array("\(process.pid)\n".utf8), to: pidPath)
        return process
    }

    /// After SIGTERM, a server would first wait to see whether the cell's mounts end too.
    static let stopSignal = SIGINT

    /// Sends `stopSignal`, and SIGKILL after `patience`. Returns false if SIGKILL was needed.
    func stop(patience: Interval) -> Bool {
        defer {
            unlink(pidPath)
            unlink(folder.folder(of: name) + "/process")
        }
        guard let process = ProcessIdentity(recordedIn: folder.folder(of: name)) else {
            return true
        }
        if process.isAlive { kill(process.pid, Self.stopSignal) }
        if process.waitForEnd(patience) { return true }
        if process.isAlive { kill(process.pid, SIGKILL) }
        _ = process.waitForEnd(.seconds(5))
        return false
    }

    /// The last lines of its log, for messages.
    func logTail(_ count: Int = 8) -> String {
        guard let file = fopen(logPath, "re") else { return "(no log)" }
        defer { fclose(file) }
        fseek(file, 0, SEEK_END)
        fseek(file, max(0, ftell(file) - 4_096), SEEK_SET)
        var bytes = [UInt8](repeating: 0, count: 4_096)
        let length = fread(&bytes, 1, bytes.count, file)
        let lines = Array(bytes[..<length]).text.split(separator: "\n")
        return lines.suffix(count).map { "  \(name): \($0)" }.joined(separator: "\n")
    }

    /// The daemons that have a pid file and whose name has this prefix, in order.
    static func all(in folder: CellFolder, prefix: String) -> [Daemon] {
        guard case .success(let names) = LocalFile.names(in: Array("\(folder.path)/pids".utf8))
        else { return [] }
        return names.map(\.text).filter { $0.hasPrefix(prefix) && !$0.hasSuffix(".new") }
            .map { Daemon(folder: folder, name: $0) }
    }
}

/// Starts another process of this program, which appends its output and its errors to a file.
func spawn(_ arguments: [String], output: String, inNewSession: Bool = true) throws(MartletError)
    -> ProcessIdentity
{
    let what = "starting martlet with the log file \(output)"
    let log = ChildProcess.Redirection.open(
        output, flags: O_WRONLY | O_CREAT | O_APPEND, mode: logMode, as: STDOUT_FILENO)
    let pid = try spawn(
        arguments, redirecting: [log, .copy(STDOUT_FILENO, as: STDERR_FILENO)],
        inNewSession: inNewSession, what)
    guard let process = ProcessIdentity(running: pid) else {
        throw MartletError(
            .failed, "martlet \(arguments.joined(separator: " ")) exited immediately")
    }
    return process
}

/// Starts another process of this program, which reads its standard input from /dev/null.
func spawn(
    _ arguments: [String], redirecting output: [ChildProcess.Redirection], inNewSession: Bool,
    _ what: String = "starting martlet"
) throws(MartletError) -> pid_t {
    keepFilesFromChildren()
    do {
        return try ChildProcess.start(
            ownProgram(), ["martlet"] + arguments,
            redirecting: [.open("/dev/null", flags: O_RDONLY, as: STDIN_FILENO)] + output,
            resettingSignals: true, inNewSession: inNewSession)
    } catch {
        throw MartletError(errno: error.code, what)
    }
}

/// A daemon must not inherit the pipes and locks of the program that has run this command.
private func keepFilesFromChildren() {
    guard case .success(let names) = LocalFile.names(in: Array("/proc/self/fd".utf8)) else {
        return
    }
    for number in names.compactMap({ Int32($0.text) }) where number > 2 {
        _ = fcntl(number, F_SETFD, FD_CLOEXEC)
    }
}
