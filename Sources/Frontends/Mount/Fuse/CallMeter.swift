// Latency metrics and the slow-call log of a mount, by FUSE operation.

import Base
import ClientSessions
import Logging
import Platform
import Wire

final class CallMeter: Sendable {
    /// The operation names, by their opcodes in <linux/fuse.h>.
    private static let names: [UInt32: String] = [
        1: "lookup", 3: "getattr", 4: "setattr", 5: "readlink", 6: "symlink", 8: "mknod",
        9: "mkdir", 10: "unlink", 11: "rmdir", 12: "rename", 13: "link", 14: "open", 15: "read",
        16: "write", 17: "statfs", 18: "release", 20: "fsync", 21: "setxattr", 22: "getxattr",
        23: "listxattr", 24: "removexattr", 25: "flush", 27: "opendir", 28: "readdir",
        29: "releasedir", 30: "fsyncdir", 31: "getlk", 32: "setlk", 33: "setlkw", 34: "access",
        35: "create", 39: "ioctl", 43: "fallocate", 44: "readdirplus", 45: "rename2", 46: "lseek",
        47: "copy_file_range", 50: "syncfs", 51: "tmpfile", 52: "statx",
    ]
    /// Calls that take this long are logged, except for blocking lock requests.
    private static let slow = Interval.seconds(1)
    private static let operationCount = 64
    private let times = Locked([Distribution](repeating: Distribution(), count: operationCount))
    private let slowLog = Locked(LogThrottle())
    private let log: Logger

    init(_ log: Logger) { self.log = log }

    /// Records a finished call.
    func add(_ operation: UInt32, of inode: UInt64, since: Instant) {
        guard operation < Self.operationCount else { return }
        let time = BootClock.now() - since
        if time >= Self.slow, let name = Self.names[operation], name != "setlkw",
            let others = slowLog.withLock({ $0.admit(now: since + time) })
        {
            let milliseconds = time.nanoseconds / 1_000_000
            let details = SlowRequests.text(since: since) + others
            log.notice("slow: \(name) of inode \(inode) took \(milliseconds) ms: \(details)")
        }
        times.withLock { $0[Int(operation)].add(time) }
    }
    var measures: [Measure] {
        let times = times.withLock { $0 }
        return times.enumerated().compactMap { operation, times in
            guard let name = Self.names[UInt32(operation)], times.count > 0 else { return nil }
            return Measure(.calls, times, MeasureLabel("operation", name))
        }
    }
}
