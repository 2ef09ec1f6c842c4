// Detects that the process which made a request no longer waits for the reply.
//
// A signal does not cancel a call: local file systems finish the call before the handler runs, and
// programs rely on that. The kernel reports only the first signal, of any kind (FUSE_INTERRUPT),
// and then waits for the reply even if the caller is killed. A long call therefore polls its
// caller's pending signals.

import Base
import CFuse
import Glibc
import Platform

func readProcessFile(_ name: String, of thread: pid_t) -> String? {
    let text = thread > 0 ? readSmallFile("/proc/\(thread)/\(name)") : ""
    return text.isEmpty ? nil : text
}

/// The value of a line `FIELD:\tVALUE` in a file of /proc/TID.
func readProcessField(_ field: String, in file: String, of thread: pid_t) -> String? {
    let prefix = "\(field):\t".utf8
    return readProcessFile(file, of: thread)?.utf8.split(separator: UInt8(ascii: "\n"))
        .first { $0.starts(with: prefix) }.flatMap { String($0.dropFirst(prefix.count)) }
}

/// The user or group ID for file access, which is the last of the field's four.
func readProcessID(_ field: String, of thread: pid_t) -> UInt32 {
    readProcessField(field, in: "status", of: thread)?.split(separator: "\t").last
        .flatMap { UInt32($0) } ?? ClientKey.nobody
}

/// The events that interrupt a long call.
enum Endurance: Sendable {
    /// Only the death of the caller.
    case untilKilled
    /// Also a signal that has a handler. This is for lock waits.
    case untilSignal
}

/// The signal masks of a thread. Bit 0 is signal 1.
package struct CallerSignals: Hashable, Sendable {
    package var pending: UInt64 = 0
    package var blocked: UInt64 = 0
    package var ignored: UInt64 = 0
    package var handled: UInt64 = 0
    /// A debugger is attached, and decides whether signals are delivered.
    package var isTraced = false

    /// Creates empty masks.
    package init() {}

    /// Parses /proc/TID/status. Returns nil if a signal field is missing.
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

    /// Reads the masks of a thread. Returns nil if the thread is not visible to this process.
    init?(of thread: pid_t) {
        guard let status = readProcessFile("status", of: thread) else { return nil }
        self.init(status: status)
    }

    private static func set(_ signals: Int32...) -> UInt64 {
        signals.reduce(0) { $0 | 1 << UInt64($1 - 1) }
    }
    /// The signals whose default action does not end the process.
    private static let harmless = set(
        SIGCHLD, SIGCONT, SIGURG, SIGWINCH, SIGSTOP, SIGTSTP, SIGTTIN, SIGTTOU)

    /// Whether the process is being killed. The kernel turns most fatal signals into a SIGKILL for
    /// each thread, but not those that dump core.
    package var areDeadly: Bool {
        if pending & Self.set(SIGKILL) != 0 { return true }
        return !isTraced && pending & ~(blocked | ignored | handled | Self.harmless) != 0
    }
    /// Whether a handler runs as soon as the call ends.
    package var areHandled: Bool { pending & handled & ~blocked != 0 }
}

/// The thread that made a request.
struct Caller: @unchecked Sendable {
    // libfuse has its own locking, and the request outlives the call that uses this value.
    private let request: fuse_req_t
    private let thread: pid_t
    private let endurance: Endurance

    init(of request: fuse_req_t, _ endurance: Endurance) {
        self.request = request
        self.endurance = endurance
        thread = fuse_req_ctx(request)!.pointee.pid
    }

    /// Whether the caller has stopped waiting. For a thread in another pid namespace, the mount
    /// knows only that some signal arrived. That ends a lock wait, but no other call.
    var hasLeft: Bool {
        guard let signals = CallerSignals(of: thread) else {
            return endurance == .untilSignal && fuse_req_interrupted(request) != 0
        }
        return signals.areDeadly || endurance == .untilSignal && signals.areHandled
    }
}
