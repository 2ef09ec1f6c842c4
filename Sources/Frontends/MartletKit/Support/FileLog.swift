// The log of a process: standard error, or a file that is rotated by size or reopened on request.
//
// Invariants:
//  1. Only the log's own thread writes or reopens it, so a blocked log stops no other thread.
//  2. Each line is one write(2), so the lines of several processes do not mix.
//  3. With a file, standard error goes there too. That keeps the runtime's message of a crash.

import Base
import Glibc
import Logging
import Platform
import Synchronization

/// A log names files, also those in closed directories. Its owner's group may be that of all users.
package let logMode: UInt32 = 0o600

private let wantsReopening = Atomic(false)

private struct LogFile {
    /// Beyond this the file is renamed to `.1`, and `.1` to `.2`, and so on.
    private static let bound = 16 << 20
    private static let kept = 4

    private let path: String?
    /// The size of the file, as far as this process has written it.
    private var size: Int
    /// The number of dropped lines that the log has mentioned.
    private var mentioned: UInt64 = 0

    init(path: String?) {
        (self.path, size) = (path, path.map(Self.direct) ?? 0)
        guard let path else { return }
        for number in 1...Self.kept {
            let file = open("\(path).\(number)", O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC)
            guard file >= 0 else { continue }
            Self.restrict(file)
            close(file)
        }
    }

    /// Closes an existing log that all users can read. A log of another owner stays as it is.
    private static func restrict(_ file: Int32) {
        var status = stat()
        guard fstat(file, &status) == 0, status.st_mode & S_IFMT == S_IFREG,
            status.st_mode & 0o007 != 0
        else { return }
        fchmod(file, logMode)
    }

    /// Returns the number of lines that could not be written.
    mutating func write(_ lines: [String], dropped: UInt64) -> Int {
        if wantsReopening.exchange(false, ordering: .relaxed), let path {
            size = Self.direct(to: path)
        }
        let failed = lines.count { !$0.isEmpty && !write($0) }
        let notice =
            "\(dropped - mentioned) lines were dropped, because the log was blocked or full"
        if dropped > mentioned, write("\(logTime()) warning log: \(notice)\n") {
            mentioned = dropped
        }
        return failed
    }

    private mutating func write(_ line: String) -> Bool {
        let count = line.utf8.count
        guard Glibc.write(2, line, count) == count else { return false }
        size += count
        guard let path, size > Self.bound else { return true }
        // Another program may have truncated the file.
        size = Self.realSize
        guard size > Self.bound else { return true }
        for number in (1..<Self.kept).reversed() {
            rename("\(path).\(number)", "\(path).\(number + 1)")
        }
        rename(path, "\(path).1")
        size = Self.direct(to: path)
        return true
    }

    /// Makes standard error a file; how long that is. Where it can't be opened all stays as it is.
    private static func direct(to path: String) -> Int {
        let file = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, logMode)
        if file >= 0 {
            restrict(file)
            dup2(file, 2)
            close(file)
        }
        return realSize
    }
    private static var realSize: Int {
        var status = stat()
        return fstat(2, &status) == 0 ? Int(status.st_size) : 0
    }
}

private func logTime() -> String {
    Timestamp(nanoseconds: WallClock.now().nanoseconds / 1_000_000 * 1_000_000).rfc3339
}

/// Formats the lines of the log. Without a log, it prints them as messages of a command.
private struct LineHandler: LogHandler {
    /// A process can set its handler only once.
    static let install: Void = {
        let name = getenv("MARTLET_LOG_LEVEL").map { String(cString: $0) } ?? "info"
        let level = Logger.Level(rawValue: name) ?? .info
        LoggingSystem.bootstrap { LineHandler(label: $0, logLevel: level) }
    }()

    let label: String
    var metadata: Logger.Metadata = [:]
    var logLevel: Logger.Level

    subscript(metadataKey key: String) -> Logger.Metadata.Value? {
        get { metadata[key] }
        set { metadata[key] = newValue }
    }

    func log(event: LogEvent) {
        var line = "\(event.message)"
        let all = metadata.merging(event.metadata ?? [:]) { _, new in new }
        for (key, value) in all.sorted(by: { $0.key < $1.key }) { line += " \(key)=\(value)" }
        if let writer = ProcessLog.writer {
            writer.add("\(logTime()) \(event.level) \(label): \(line)\n")
        } else {
            let message = "martlet: \(event.level): \(line.printable)\n"
            _ = write(2, message, message.utf8.count)
        }
    }
}

/// Creates the log's file again, after it was renamed or removed. Has no effect on standard error.
package func reopenLog() {
    wantsReopening.store(true, ordering: .relaxed)
    ProcessLog.writer?.add("")
}

/// Prints the lines of all loggers as messages of a command, until `startLogging` is called.
package func logAsCommand() { LineHandler.install }

/// Sends all loggers of the process to a file, or to standard error.
package func startLogging(to path: String?) {
    let file = Monitor(LogFile(path: path))
    let writer = LineWriter<String>("log", backlog: 8_192) { lines, dropped in
        file.withLock { $0.write(lines, dropped: dropped) }
    }
    ProcessLog.writer = writer
    atexit { ProcessLog.writer?.drain() }
    LineHandler.install
}
