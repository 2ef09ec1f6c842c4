// The scheduling state of a thread, from /proc.

import Glibc

struct ThreadState {
    /// PF_EXITING of <linux/sched.h>.
    private static let exiting: UInt64 = 4

    /// The thread has ended. A main thread stays in this state until the other threads have, too.
    let isZombie: Bool
    /// The thread sleeps in a system call that no signal interrupts, as it does for a page lock.
    let isBlocked: Bool

    /// Returns nil if the thread is not visible to this process.
    init?(of thread: pid_t) {
        // The thread's name is in parentheses, and may contain any character.
        guard let text = readProcessFile("task/\(thread)/stat", of: thread),
            let fields = text.split(separator: ")").last?.split(separator: " "), fields.count > 6,
            let flags = UInt64(fields[6])
        else { return nil }
        isZombie = fields[0] == "Z"
        isBlocked = fields[0] == "D" && flags & Self.exiting == 0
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
