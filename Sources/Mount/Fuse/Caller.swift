// Who waits for an answer, and whether it still wants one.
//
// A signal is no cancellation: local file systems finish a call before a handler runs, and programs
// rely on it. The kernel tells of the first signal only, whatever it is (FUSE_INTERRUPT), and then
// waits for the answer even if the caller is killed. So a call that lasts looks at what is pending
// for its caller itself.

import CFuse
import Glibc

private func readProcessFile(_ name: String, of thread: pid_t) -> String? {
    guard thread > 0, let file = fopen("/proc/\(thread)/\(name)", "re") else { return nil }
    defer { fclose(file) }
    var bytes = [UInt8](repeating: 0, count: 1 << 16)
    let count = fread(&bytes, 1, bytes.count, file)
    return String(decoding: bytes[..<count], as: UTF8.self)
}

/// What ends a call that lasts.
enum Endurance: Sendable {
    /// The caller's death.
    case untilKilled
    /// A signal that has a handler, too: waiting for a lock.
    case untilSignal
}

/// The signals of a thread: bit 0 is signal 1.
package struct CallerSignals: Hashable, Sendable {
    package var pending: UInt64 = 0
    package var blocked: UInt64 = 0
    package var ignored: UInt64 = 0
    package var handled: UInt64 = 0
    /// A debugger decides what becomes of its signals.
    package var isTraced = false

    /// Nothing is pending.
    package init() {}

    /// Reads /proc/TID/status; nil if it says nothing of signals.
    package init?(status text: String) {
        var found = 0
        for line in text.split(separator: "\n") {
            let parts = line.split(separator: ":", maxSplits: 1)
            guard parts.count == 2 else { continue }
            let value = parts[1].drop { $0 == "\t" || $0 == " " }
            if parts[0] == "TracerPid" { isTraced = value != "0" }
            guard let set = UInt64(value, radix: 16) else { continue }
            switch parts[0] {
            case "SigPnd", "ShdPnd": pending |= set
            case "SigBlk": blocked = set
            case "SigIgn": ignored = set
            case "SigCgt": handled = set
            default: continue
            }
            found += 1
        }
        guard found == 5 else { return nil }
    }

    /// The thread with this id; nil if there is none that this process can see.
    init?(of thread: pid_t) {
        guard let status = readProcessFile("status", of: thread) else { return nil }
        self.init(status: status)
    }

    private static func set(_ signals: Int32...) -> UInt64 {
        signals.reduce(0) { $0 | 1 << UInt64($1 - 1) }
    }
    /// What does not end a process that has no handler for it.
    private static let harmless = set(
        SIGCHLD, SIGCONT, SIGURG, SIGWINCH, SIGSTOP, SIGTSTP, SIGTTIN, SIGTTOU)

    /// Whether the process is being killed. The kernel makes most deadly signals a SIGKILL for each
    /// thread; those that leave a core stay what they are.
    package var areDeadly: Bool {
        if pending & Self.set(SIGKILL) != 0 { return true }
        return !isTraced && pending & ~(blocked | ignored | handled | Self.harmless) != 0
    }
    /// Whether a handler runs as soon as the call ends.
    package var areHandled: Bool { pending & handled & ~blocked != 0 }
}

/// The thread that made a request.
struct Caller: @unchecked Sendable {
    // libfuse locks inside, and the request lives as long as the call that asks.
    private let request: fuse_req_t
    private let thread: pid_t
    private let endurance: Endurance

    init(of request: fuse_req_t, _ endurance: Endurance) {
        self.request = request
        self.endurance = endurance
        thread = fuse_req_ctx(request)!.pointee.pid
    }

    #if arch(x86_64)
        /// The numbers of rename, renameat and renameat2.
        private static let renameCalls = [82, 264, 316]
    #else
        private static let renameCalls = [38, 276]
    #endif

    /// False only if the caller is known to be in a system call other than a rename.
    var mayBeRenaming: Bool {
        let number = readProcessFile("syscall", of: thread).flatMap { Int($0.prefix { $0 != " " }) }
        return number.map { $0 < 0 || Self.renameCalls.contains($0) } ?? true
    }

    /// Whether it waits no more. Of a thread that can't be seen, as it is in another container, is
    /// known only that some signal came: no reason to fail what must not fail.
    var hasLeft: Bool {
        guard let signals = CallerSignals(of: thread) else {
            return endurance == .untilSignal && fuse_req_interrupted(request) != 0
        }
        return signals.areDeadly || endurance == .untilSignal && signals.areHandled
    }
}
