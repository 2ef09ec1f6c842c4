// The fields of /proc/PID/stat that identify a command (K65); see proc_pid_stat(5).

import Glibc

package struct ProcessStatus {
    private let id: pid_t
    private let name: [UInt8]
    private let parent: pid_t
    private let start: UInt64

    /// Nil if the process has ended, or is not visible.
    package init?(of id: Int32) {
        // The name may contain any character.
        guard let line = readProcessFile("stat", of: id)?.utf8,
            let open = line.firstIndex(of: UInt8(ascii: "(")),
            let close = line.lastIndex(of: UInt8(ascii: ")"))
        else { return nil }
        let fields = Substring(line[close...]).split(separator: " ")
        guard fields.count > 20, let parent = pid_t(fields[2]), let start = UInt64(fields[20])
        else {
            return nil
        }
        (self.id, self.parent, self.start) = (id, parent, start)
        name = Array(line[open..<close].dropFirst().prefix { $0 != UInt8(ascii: "-") })
    }

    /// The ID and the start time of the topmost ancestor that runs the same program, or a helper
    /// such as `git-remote-http`. `git fetch` names the objects that its children have linked.
    package var command: UInt64 {
        var top = self
        while let parent = ProcessStatus(of: top.parent), parent.name == name { top = parent }
        // Process IDs are below 2^22.
        return top.start << 22 | UInt64(top.id)
    }
}
