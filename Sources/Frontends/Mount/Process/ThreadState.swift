// The scheduling state of a thread, from /proc.

import CFuse
import Glibc
import Platform

struct ThreadState {
    /// PF_EXITING of <linux/sched.h>.
    private static let exiting: UInt64 = 4

    /// The thread has ended. A main thread stays in this state until the other threads have, too.
    let isZombie: Bool
    /// The thread sleeps in a system call that no signal interrupts, as it does for a page lock.
    let isBlocked: Bool
    /// It will not return from the kernel, and has finished its last system call.
    private let isExiting: Bool
    private let thread: pid_t
    /// The exit code of a zombie, or 128 plus the signal that ended it.
    let exitStatus: Int32?

    /// Returns nil if the thread is not visible to this process.
    init?(of thread: pid_t) {
        guard let found = ProcessStatus(ofThread: thread) else { return nil }
        isZombie = found.state == "Z"
        (self.thread, isExiting) = (thread, found.flags & Self.exiting != 0)
        isBlocked = found.state == "D" && !isExiting
        let status = found.waitStatus
        let signal = status & 0x7F
        exitStatus = isZombie ? (signal == 0 ? status >> 8 & 0xFF : 128 + signal) : nil
    }

    /// Whether a killed process can neither read a request nor write to its memory any more. Its
    /// remaining threads wait in an invalidation, which only a successor can end (K36).
    static func isHarmless(_ process: pid_t) -> Bool {
        ThreadState(of: process)?.isZombie == true
            && all(of: process).allSatisfy { $0.isExiting || $0.isBlocked && !$0.isReading }
    }
    private var isReading: Bool {
        readProcessFile("syscall", of: thread)?.hasPrefix("\(MARTLET_SYS_READV) ") ?? false
    }

    /// The threads of a process.
    static func all(of process: pid_t) -> [ThreadState] {
        numberedEntries(of: "/proc/\(process)/task").compactMap(ThreadState.init)
    }
}

/// The process or thread ids in a directory of /proc.
func numberedEntries(of path: String) -> [pid_t] {
    guard let directory = opendir(path) else { return [] }
    defer { closedir(directory) }
    var ids: [pid_t] = []
    while let item = readdir(directory) {
        let name = withUnsafeBytes(of: &item.pointee.d_name) { bytes in
            String(decoding: bytes.prefix { $0 != 0 }, as: UTF8.self)
        }
        if let id = pid_t(name) { ids.append(id) }
    }
    return ids
}
