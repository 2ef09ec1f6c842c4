// The log of a process: lines to standard error, or to a file that is rotated by size, or by
// somebody else who then says so (`reopenLog`).
//
// Invariants:
//  1. One write(2) a line, so that lines of several threads do not mix.
//  2. With a file, standard error goes there too: what the runtime says when it traps is kept.

import Base
import Glibc
import Logging
import Platform
import Synchronization

/// Where lines go.
private final class LogFile: Sendable {
    /// Beyond this the file is renamed to `.1`, and `.1` to `.2`, and so on.
    private static let bound = 16 << 20
    private static let kept = 4

    private let path: String?
    /// Of the file, as far as this process wrote it.
    private let size: Mutex<Int>

    init(path: String?) {
        self.path = path
        size = Mutex(0)
        reopen()
    }

    func write(_ line: String) {
        let bytes = Array(line.utf8)
        size.withLock { size in
            _ = bytes.withUnsafeBytes { Glibc.write(2, $0.baseAddress, $0.count) }
            size += bytes.count
            guard let path, size > Self.bound else { return }
            // It may have been cut since.
            size = Self.realSize
            guard size > Self.bound else { return }
            for number in (1..<Self.kept).reversed() {
                rename("\(path).\(number)", "\(path).\(number + 1)")
            }
            rename(path, "\(path).1")
            size = Self.direct(to: path)
        }
    }

    /// Goes on in the file that has its name now.
    func reopen() {
        guard let path else { return }
        size.withLock { $0 = Self.direct(to: path) }
    }

    /// Makes standard error a file; how long that is. Where it can't be opened all stays as it is.
    private static func direct(to path: String) -> Int {
        let file = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0o644)
        if file >= 0 {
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

/// Formats lines.
private struct LineHandler: LogHandler {
    let label: String
    let file: LogFile
    var metadata: Logger.Metadata = [:]
    var logLevel: Logger.Level

    subscript(metadataKey key: String) -> Logger.Metadata.Value? {
        get { metadata[key] }
        set { metadata[key] = newValue }
    }

    func log(event: LogEvent) {
        let milliseconds = WallClock.now().nanoseconds / 1_000_000
        let time = Timestamp(nanoseconds: milliseconds * 1_000_000).rfc3339
        var line = "\(time) \(event.level) \(label): \(event.message)"
        let all = metadata.merging(event.metadata ?? [:]) { _, new in new }
        for (key, value) in all.sorted(by: { $0.key < $1.key }) { line += " \(key)=\(value)" }
        file.write(line + "\n")
    }
}

private let current = Mutex<LogFile?>(nil)

/// The log's file was renamed or removed: it is made anew. From any thread; nothing happens where
/// lines go to standard error.
package func reopenLog() { current.withLock { $0 }?.reopen() }

/// Sends all loggers of the process to a file, or to standard error.
package func startLogging(to path: String?) {
    let name = getenv("MARTLET_LOG_LEVEL").map { String(cString: $0) } ?? "info"
    let level = Logger.Level(rawValue: name) ?? .info
    let file = LogFile(path: path)
    current.withLock { $0 = file }
    LoggingSystem.bootstrap { LineHandler(label: $0, file: file, logLevel: level) }
}
