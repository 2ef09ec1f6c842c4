// What a mount process inherits from the process that starts it: descriptors and its role. They
// travel in the hidden option `--links` (FORMATS.md).

import CFuse
import Glibc
package import Platform

/// The two descriptors with which another process can take over a mount. The kernel keeps the
/// mount's connection as long as any process has a copy of the first.
package struct MountDescriptors: Sendable {
    package let fuse: Descriptor
    package let log: Descriptor

    package init(fuse: Descriptor, log: Descriptor) { (self.fuse, self.log) = (fuse, log) }

    /// False once the file system is unmounted, or its connection is aborted.
    package var isConnected: Bool { !fuse.isClosedByPeer }
}

package struct MountLinks: Sendable {
    package enum Role: String, CaseIterable, Sendable {
        /// The process never unmounts. It suspends on SIGTERM, and if its parent ends.
        case supervised
        /// The parent is the mount's keeper.
        case kept
        /// The process only checks that it could take over.
        case check
    }
    /// To the keeper or the supervisor.
    package var parent: DescriptorChannel?
    /// To the `martlet mount --restart` that waits for this process.
    package var requester: DescriptorChannel?
    package var inherited: MountDescriptors?
    /// A copy of the key file in memory, from the keeper or the predecessor.
    var keys: Descriptor?
    package var roles: Set<Role> = []

    package init() {}

    package var keyPath: String? { keys?.path }

    /// Adopts the descriptors that the option names, and closes all others above standard error.
    /// Must be called before any thread starts. Returns nil if the text is malformed.
    package init?(option text: String) {
        var numbers: [Substring: Int32] = [:]
        for word in text.split(separator: ",") {
            let parts = word.split(separator: "=")
            if let role = Role(rawValue: String(word)) {
                roles.insert(role)
            } else if parts.count == 2, let number = Int32(parts[1]), fcntl(number, F_GETFD) >= 0 {
                numbers[parts[0]] = number
            } else {
                return nil
            }
        }
        // Libraries open sockets without O_CLOEXEC. An inherited one would keep its peer waiting.
        for number in numberedEntries(of: "/proc/self/fd")
        where number > 2 && !numbers.values.contains(number) {
            close(number)
        }
        let descriptors = numbers.mapValues { Descriptor(owning: $0) }
        parent = descriptors["parent"].map { DescriptorChannel($0) }
        requester = descriptors["requester"].map { DescriptorChannel($0) }
        keys = descriptors["keys"]
        if let fuse = descriptors["fuse"], let log = descriptors["log"] {
            inherited = MountDescriptors(fuse: fuse, log: log)
        }
        // A program that is run by its descriptor is named after the descriptor's number.
        _ = martlet_set_process_name("martlet")
    }

    private var descriptors: [(name: String, number: Int32)] {
        let all = [
            ("parent", parent?.socket), ("requester", requester?.socket),
            ("fuse", inherited?.fuse), ("log", inherited?.log), ("keys", keys),
        ]
        return all.compactMap { name, descriptor in descriptor.map { (name, $0.number) } }
    }

    private func words(_ arguments: [String]) -> [String] {
        let items =
            descriptors.map { "\($0.name)=\($0.number)" }
            + Role.allCases.filter(roles.contains).map(\.rawValue)
        return ["martlet"] + arguments + ["--links", items.joined(separator: ",")]
    }

    /// Starts a child process with these links. Returns its pid.
    func spawn(_ program: String, _ arguments: [String]) throws(SystemCallError) -> pid_t {
        try ChildProcess.start(
            program, words(arguments), redirecting: descriptors.map { .copy($1, as: $1) })
    }

    /// Replaces the program of this process. Returns only after a failure.
    func execute(_ program: String, _ arguments: [String]) -> SystemCallError {
        ProcessLog.writer?.drain()
        for (_, number) in descriptors { _ = fcntl(number, F_SETFD, 0) }
        defer { for (_, number) in descriptors { _ = fcntl(number, F_SETFD, FD_CLOEXEC) } }
        return ChildProcess.withArgumentVector(words(arguments)) { words in
            execve(program, words, environ)
            return SystemCallError("starting the program")
        }
    }
}

extension Descriptor {

    /// The file of the running program.
    static func ownProgram() throws(SystemCallError) -> Descriptor {
        try Descriptor(open("/proc/self/exe", O_RDONLY | O_CLOEXEC), from: "opening the program")
    }
}
