// A place in the local tree where something is or will be mounted.
//
// Invariants:
//  1. A live mount is never taken away here but by `unmount`; `clearStale` removes only mounts
//     whose process is gone (the kernel answers ENOTCONN).
//  2. Nothing here waits for a file system's answer: the kernel says where a path leads and what is
//     mounted there, and a probe gives up after a moment. Only `unmount` waits for dirty pages.

import Base
import CFuse
import Glibc
import Platform

/// Why a mount could not be made or taken away.
package enum MountError: Error, Hashable, Sendable {
    /// The place does not exist or is no directory: its path.
    case notDirectory(String)
    /// Something of ours is mounted there and alive: its path.
    case alreadyMounted(String)
    /// A system call failed: what was tried, and the errno.
    case system(String, Int32)
    /// libfuse refused; it wrote the reason to standard error.
    case fuse(String)
}

/// One line of /proc/self/mountinfo.
package struct MountEntry: Hashable, Sendable {
    /// The kernel's number of the mount.
    package var id: Int
    /// `major:minor` of the device.
    package var device: String
    package var path: String
    /// `ro`, `nosuid`, …
    package var options: [String]
    /// The kind of file system; ours is `fuse.martlet`.
    package var type: String
    /// What is mounted, as it was given.
    package var source: String
    /// Who mounted it, where the kernel says so.
    package var owner: UInt32?

    /// nil if it is no such line.
    package init?(line: String) {
        let fields = line.split(whereSeparator: { $0 == " " || $0 == "\n" })
        guard let separator = fields.firstIndex(of: "-"), separator >= 6,
            separator + 3 < fields.count, let id = Int(fields[0])
        else { return nil }
        self.id = id
        device = String(fields[2])
        path = Self.unescape(fields[4])
        type = String(fields[separator + 1])
        source = Self.unescape(fields[separator + 2])
        let shared = fields[separator + 3].split(separator: ",").map(String.init)
        // Whether the file system as a whole can be written stands apart from the mount's flags.
        options = fields[5].split(separator: ",").map(String.init)
        if shared.contains("ro") { options.append("ro") }
        let prefix = "user_id="
        owner = shared.first { $0.hasPrefix(prefix) }.flatMap { UInt32($0.dropFirst(prefix.count)) }
    }

    /// Another mount of the same file system, such as a bind mount or the copy in a container's
    /// mount namespace, and a process that sees it. Only root can inspect all namespaces.
    package func findOtherMount() -> (path: String, process: String)? {
        var processes = ["self"]
        if let directory = opendir("/proc") {
            defer { closedir(directory) }
            while let item = readdir(directory) {
                let name = withUnsafeBytes(of: &item.pointee.d_name) { bytes in
                    String(decoding: bytes.prefix { $0 != 0 }, as: UTF8.self)
                }
                if Int(name) != nil { processes.append(name) }
            }
        }
        var namespaces: Set<ino_t> = []
        for process in processes {
            var namespace = stat()
            guard stat("/proc/\(process)/ns/mnt", &namespace) == 0,
                namespaces.insert(namespace.st_ino).inserted
            else { continue }
            let other = Self.all(of: process).first { $0.device == device && $0.id != id }
            if let other { return (other.path, process) }
        }
        return nil
    }

    /// All mounts of a process's namespace, in mounting order.
    package static func all(of process: String = "self") -> [MountEntry] {
        guard let file = fopen("/proc/\(process)/mountinfo", "re") else { return [] }
        defer { fclose(file) }
        var line: UnsafeMutablePointer<CChar>?
        var capacity = 0
        defer { free(line) }
        var entries: [MountEntry] = []
        while getline(&line, &capacity, file) > 0 {
            guard let line, let entry = MountEntry(line: String(cString: line)) else { continue }
            entries.append(entry)
        }
        return entries
    }

    /// The kernel writes blanks and backslashes of paths as three octal digits.
    private static func unescape(_ text: Substring) -> String {
        var bytes: [UInt8] = []
        var rest = Array(text.utf8)[...]
        while let byte = rest.popFirst() {
            let digits = rest.prefix(3)
            if byte == UInt8(ascii: "\\"), digits.count == 3 {
                bytes.append(digits.reduce(0) { $0 &* 8 &+ ($1 &- UInt8(ascii: "0")) })
                rest = rest.dropFirst(3)
            } else {
                bytes.append(byte)
            }
        }
        return String(decoding: bytes, as: UTF8.self)
    }
}

/// A directory that a cell is mounted on.
package struct MountPoint: Hashable, Sendable {
    /// Absolute, without symbolic links.
    package let path: String

    /// Makes a path absolute. Where nothing is, only the directory above is resolved.
    package init(_ path: String) {
        self.path = Self.absolute(path)
    }

    private static func absolute(_ path: String) -> String {
        if let place = Place(path) { return place.path }
        var parts = path.split(separator: "/", omittingEmptySubsequences: true)
        let last = parts.popLast().map(String.init) ?? ""
        let parent = (path.hasPrefix("/") ? "/" : "") + parts.joined(separator: "/")
        guard let real = Place(parent.isEmpty ? "." : parent)?.path else { return path }
        return real == "/" ? "/" + last : real + "/" + last
    }

    /// Where a path leads, by the kernel's own tables: the file system there is not asked.
    private struct Place {
        /// Without symbolic links.
        let path: String
        /// The number of the topmost mount there.
        let mount: Int

        init?(_ path: String) {
            // O_PATH, which the C library hides behind _GNU_SOURCE.
            let file = open(path, 0x20_0000 | O_CLOEXEC)
            guard file >= 0 else { return nil }
            defer { close(file) }
            var name = [CChar](repeating: 0, count: Int(PATH_MAX))
            let count = readlink("/proc/self/fd/\(file)", &name, name.count)
            guard count > 0, let facts = fopen("/proc/self/fdinfo/\(file)", "re") else {
                return nil
            }
            defer { fclose(facts) }
            var text = [UInt8](repeating: 0, count: 1_024)
            let length = fread(&text, 1, text.count, facts)
            let lines = String(decoding: text[..<length], as: UTF8.self).split(separator: "\n")
            let numbers = lines.filter { $0.hasPrefix("mnt_id:") }
                .compactMap { Int($0.drop { !$0.isNumber }) }
            guard let mount = numbers.first else { return nil }
            let bytes = name[..<count].map { UInt8(bitPattern: $0) }
            self.path = String(decoding: bytes, as: UTF8.self)
            self.mount = mount
        }
    }

    /// Sees the mounts of others from now on, and mounts among them; `path` is a file of
    /// /proc/PID/ns. 0, or the errno. Before any thread is started.
    package static func enter(namespace path: String) -> Int32 {
        let file = open(path, O_RDONLY | O_CLOEXEC)
        guard file >= 0 else { return errno }
        defer { close(file) }
        return martlet_enter_mounts(file) == 0 ? 0 : errno
    }

    /// The topmost mount here, if any: not one that lies below it, or below a mount further up.
    package var entry: MountEntry? {
        guard let mount = Place(path)?.mount else { return nil }
        return MountEntry.all().first { $0.id == mount && $0.path == path }
    }

    /// Whether a Martlet is mounted here, alive or stale.
    package var isMartlet: Bool { entry?.type == "fuse.martlet" }

    /// Makes room for a mount: what a dead process left goes, and what somebody unmounts at this
    /// moment gets the time for that. Error: alreadyMounted.
    package func makeFree() throws(MountError) {
        try clearStale()
        for _ in 0..<60 where isMartlet { usleep(5_000) }
        if isMartlet { throw .alreadyMounted(path) }
    }

    /// Whether what is mounted here has lost its process. One that does not answer within a second
    /// has not: it waits for its cell.
    package var isStale: Bool {
        guard entry != nil, let code = probe(within: .seconds(1)) else { return false }
        return code == ENOTCONN || code == ECONNABORTED
    }
    /// Whether a Martlet is mounted here and answers a request within five seconds.
    package var isServing: Bool {
        guard isMartlet, let code = probe(within: .seconds(5)) else { return false }
        return (code == 0 || code == EACCES) && isMartlet
    }
    /// The errno of stat(2), or 0; nil if the call takes longer.
    private func probe(within limit: Interval) -> Int32? {
        let path = path
        let code = Monitor<Int32?>(nil)
        NamedThread.detach("mount-probe") {
            var status = Glibc.stat()
            // Outside of the lock: it may take as long as the cell is away.
            let result = stat(path, &status) == 0 ? 0 : errno
            code.update { $0 = result }
        }
        return code.wait(atMost: limit) { $0 }
    }

    /// Takes stale mounts away, however many lie on one another: what SIGKILL of a mount leaves.
    package func clearStale() throws(MountError) {
        while isStale {
            let result = unmount(.lazily)
            guard result == 0 else { throw .system("unmounting the stale \(path)", result) }
        }
    }

    /// How a mount is taken away.
    package enum Unmounting: Sendable {
        /// Fails while it is in use, and waits for what was written to it.
        case wholly
        /// Out of the tree now, gone with its last user.
        case lazily
        /// What waits for an answer fails first.
        case byForce

        fileprivate var flags: Int32 {
            switch self {
            case .wholly: 0
            case .lazily: Int32(MNT_DETACH)
            case .byForce: Int32(MNT_FORCE)
            }
        }
    }

    /// Unmounts; 0, or the errno.
    package func unmount(_ way: Unmounting) -> Int32 {
        if umount2(path, way.flags) == 0 { return 0 }
        guard errno == EPERM, entry?.owner == geteuid() else { return errno }
        let words = ["fusermount3", way == .lazily ? "-uzq" : "-uq", "--", path]
        guard let child = Self.start("fusermount3", words) else { return errno }
        return Self.end(of: child) == 0 ? 0 : EBUSY
    }

    /// Starts a program; nil and errno if there is none.
    package static func start(_ program: String, _ words: [String]) -> Int32? {
        var pointers = words.map { strdup($0) } + [nil]
        defer { for pointer in pointers { free(pointer) } }
        var child: pid_t = 0
        let result = posix_spawnp(&child, program, nil, nil, &pointers, environ)
        errno = result
        return result == 0 ? child : nil
    }
    /// Waits for a program's end: its exit code, or 128 and the signal that ended it.
    package static func end(of child: Int32) -> Int32 {
        var status: Int32 = 0
        while waitpid(child, &status, 0) < 0 { if errno != EINTR { return -1 } }
        return status & 0x7F == 0 ? status >> 8 & 0xFF : 128 + status & 0x7F
    }

    /// Gives the mount other options; 0, or the errno. Flags that are not named stay.
    package func remount(_ words: [String]) -> Int32 {
        guard let entry else { return EINVAL }
        var options = SystemOptions(shown: entry.options)
        for word in words { _ = options.add(word) }
        return mount(nil, path, nil, UInt(MS_REMOUNT) | options.flags, nil) == 0 ? 0 : errno
    }

    /// Gives a new mount the flags that libfuse does not know; 0, or the errno.
    func complete(_ options: SystemOptions) -> Int32 {
        let flags = UInt(MS_REMOUNT | MS_BIND) | options.flags
        return mount(nil, path, nil, flags, nil) == 0 ? 0 : errno
    }

    /// Raises the kernel's read-ahead of this mount: 128 KiB requests halve a cold read. Only root
    /// may, and only after INIT was answered, which the `stat` waits for.
    func raiseReadAhead(toKiB size: Int) {
        var answer = Glibc.stat()
        guard stat(path, &answer) == 0, let device = entry?.device else { return }
        let file = open("/sys/class/bdi/\(device)/read_ahead_kb", O_WRONLY | O_CLOEXEC)
        guard file >= 0 else { return }
        defer { close(file) }
        let text = "\(size)"
        _ = text.withCString { Glibc.write(file, $0, text.utf8.count) }
    }
}
