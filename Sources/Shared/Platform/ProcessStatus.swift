// The fields of /proc/PID/stat; see proc_pid_stat(5).

package struct ProcessStatus {
    private let id: Int32
    private let name: Substring
    private let parent: Int32
    /// The letter of the scheduling state, such as Z for a zombie.
    package let state: Substring
    /// The PF_ flags of <linux/sched.h>.
    package let flags: UInt64
    /// The start time, in clock ticks since boot.
    package let start: UInt64
    /// The status of a zombie, as waitpid(2) reports it.
    package let waitStatus: Int32

    /// Nil if the process has ended, or is not visible.
    package init?(of process: Int32) { self.init(path: "/proc/\(process)/stat") }
    package init?(ofThread thread: Int32) { self.init(path: "/proc/\(thread)/task/\(thread)/stat") }
    /// This process, even if /proc belongs to another pid namespace.
    package static var own: ProcessStatus? { ProcessStatus(path: "/proc/self/stat") }

    private init?(path: String) {
        // The name is in parentheses, and may contain any character.
        let line = readSmallFile(path).utf8
        guard let open = line.firstIndex(of: UInt8(ascii: "(")),
            let close = line.lastIndex(of: UInt8(ascii: ")"))
        else { return nil }
        let fields = Substring(line[close...]).split(whereSeparator: \.isWhitespace)
        guard fields.count > 20, let id = Int32(Substring(line[..<open].dropLast())),
            let parent = Int32(fields[2]), let flags = UInt64(fields[7]),
            let start = UInt64(fields[20])
        else { return nil }
        (self.id, self.parent, self.flags, self.start) = (id, parent, flags, start)
        (name, state) = (Substring(line[open..<close].dropFirst()), fields[1])
        waitStatus = fields.last.flatMap { Int32($0) } ?? 0
    }

    /// The start time of a running process; nil for a zombie or no process.
    package static func start(of process: Int32) -> UInt64? {
        ProcessStatus(of: process).flatMap { $0.state == "Z" ? nil : $0.start }
    }

    /// The ID and the start time of the topmost ancestor that runs the same program, or a helper
    /// such as `git-remote-http` (K65). `git fetch` names the objects that its children link.
    package var command: UInt64 {
        var top = self
        while let parent = ProcessStatus(of: top.parent), parent.program == program { top = parent }
        // Process IDs are below 2^22.
        return top.start << 22 | UInt64(top.id)
    }
    private var program: Substring { name.prefix { $0 != "-" } }
}
