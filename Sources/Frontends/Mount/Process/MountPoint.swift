// Mount points and the kernel's mount table.
//
// Invariants:
//  1. Only `unmount` removes a live mount. `clearStale` removes only mounts whose process has
//     exited, for which the kernel returns ENOTCONN.
//  2. No call blocks on a file system. Paths and mounts come from the kernel's own tables, and a
//     probe has a timeout. Only `unmount` waits, for dirty pages and pending writes.

import Base
import CFuse
import Glibc
package import Platform

/// The reason why mounting or unmounting failed.
package enum MountError: Error, Hashable, Sendable {
    /// The path does not exist or is not a directory.
    case notDirectory(String)
    /// A live Martlet mount exists at the path.
    case alreadyMounted(String)
    /// A system call failed: the operation and the errno.
    case system(String, Int32)
    /// libfuse refused; it wrote the reason to standard error.
    case fuse(String)
}

/// One line of /proc/self/mountinfo.
package struct MountEntry: Hashable, Sendable {
    /// The types of Martlet's mounts. Only the second one can hold a sync (`BlockMount`).
    package static let plainType = "fuse.martlet"
    package static let blockType = "fuseblk.martlet"

    /// The kernel's mount id.
    package var id: Int
    /// `major:minor` of the device.
    package var device: String
    /// The directory of the file system that a bind mount shows.
    package var root: String
    package var path: String
    /// `ro`, `nosuid`, …
    package var options: [String]
    /// The file system type.
    package var type: String
    /// The source, as it was given to mount.
    package var source: String
    /// The user who mounted it, if the kernel reports one.
    package var owner: UInt32?

    /// Returns nil if the line is malformed.
    package init?(line: String) {
        let fields = line.split(whereSeparator: { $0 == " " || $0 == "\n" })
        guard let separator = fields.firstIndex(of: "-"), separator >= 6,
            separator + 3 < fields.count, let id = Int(fields[0])
        else { return nil }
        self.id = id
        device = String(fields[2])
        root = Self.unescape(fields[3])
        path = Self.unescape(fields[4])
        type = String(fields[separator + 1])
        source = Self.unescape(fields[separator + 2])
        if type == Self.blockType, source.hasSuffix(":") { source += "/" }
        let shared = fields[separator + 3].split(separator: ",").map(String.init)
        // The superblock has its own read-only flag, apart from that of the mount.
        options = fields[5].split(separator: ",").map(String.init)
        if shared.contains("ro") { options.append("ro") }
        let prefix = "user_id="
        owner = shared.first { $0.hasPrefix(prefix) }.flatMap { UInt32($0.dropFirst(prefix.count)) }
    }

    package var isMartlet: Bool { type == Self.plainType || type == Self.blockType }

    /// Another mount of the same file system, such as a bind mount or the copy in a container's
    /// mount namespace, and a process that sees it. Only root can inspect all namespaces.
    package func findOtherMount() -> (path: String, process: String)? {
        let processes = ["self"] + numberedEntries(of: "/proc").map { "\($0)" }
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

    /// Whether a file is on this file system.
    package func contains(_ file: String) -> Bool {
        var status = stat()
        return stat(file, &status) == 0 && isDevice(status.st_dev)
    }
    package func isDevice(_ number: UInt) -> Bool { DeviceNumber(device)?.inStatus == number }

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

    /// The kernel escapes white space and backslashes in paths as three octal digits.
    package static func unescape(_ text: Substring) -> String {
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

    /// Makes a path absolute. If it does not exist, only its parent is resolved.
    package init(_ path: String) {
        self.path = Self.absolute(path)
    }

    /// Takes a path that an earlier `MountPoint` has made absolute.
    package init(resolved path: String) { self.path = path }

    private static func absolute(_ path: String) -> String {
        if let place = Place(path) { return place.path }
        var parts = path.split(separator: "/", omittingEmptySubsequences: true)
        let last = parts.popLast().map(String.init) ?? ""
        let parent = (path.hasPrefix("/") ? "/" : "") + parts.joined(separator: "/")
        guard let real = Place(parent.isEmpty ? "." : parent)?.path else { return path }
        return real == "/" ? "/" + last : real + "/" + last
    }

    /// A path as the kernel's own tables resolve it, without a request to the file system there.
    private struct Place {
        /// Without symbolic links.
        let path: String
        /// The id of the topmost mount at the path.
        let mount: Int

        init?(_ path: String) {
            let file = open(path, Descriptor.pathOnly | O_CLOEXEC)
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

    /// Enters the mount namespace of `path`, a file in /proc/PID/ns. Returns 0 or the errno. Must
    /// be called before any thread starts.
    package static func enter(namespace path: String) -> Int32 {
        let file = open(path, O_RDONLY | O_CLOEXEC)
        guard file >= 0 else { return errno }
        defer { close(file) }
        return martlet_enter_mounts(file) == 0 ? 0 : errno
    }

    /// The topmost mount at this path, if any. Mounts that another mount covers are ignored.
    package var entry: MountEntry? {
        guard let mount = Place(path)?.mount else { return nil }
        return MountEntry.all().first { $0.id == mount && $0.path == path }
    }

    /// Whether a Martlet file system is mounted here, live or stale.
    package var isMartlet: Bool { entry?.isMartlet ?? false }

    /// Prepares for a new mount: removes stale mounts, and waits briefly for an unmount in
    /// progress. Throws `alreadyMounted`.
    package func makeFree() throws(MountError) {
        try clearStale()
        for _ in 0..<60 where isMartlet { usleep(5_000) }
        if isMartlet { throw .alreadyMounted(path) }
    }

    /// Whether the process of this mount has exited. A mount that does not answer within a second
    /// is not stale: it is waiting for its cell.
    package var isStale: Bool {
        guard entry != nil, let code = probe(within: .seconds(1)) else { return false }
        return code == ENOTCONN || code == ECONNABORTED
    }
    /// Whether a Martlet file system is mounted here and answers within five seconds.
    package var isServing: Bool {
        guard isMartlet, let code = probe(within: .seconds(5)) else { return false }
        return (code == 0 || code == EACCES) && isMartlet
    }
    /// The errno of stat(2), or 0. Returns nil on timeout.
    private func probe(within limit: Interval) -> Int32? {
        let path = path
        let code = Monitor<Int32?>(nil)
        NamedThread.detach("mount-probe") {
            var status = Glibc.stat()
            // The call blocks while the cell is unreachable, so it runs outside the lock.
            let result = stat(path, &status) == 0 ? 0 : errno
            code.update { $0 = result }
        }
        return code.wait(atMost: limit) { $0 }
    }

    /// Removes all stale mounts that are stacked here. SIGKILL of a mount process leaves one.
    package func clearStale() throws(MountError) {
        if let entry { MountGuard.abortIfStuck(entry) }
        while isStale {
            let result = unmount(.lazily)
            guard result == 0 else { throw .system("unmounting the stale \(path)", result) }
        }
    }

    /// Fails all present and future calls on the mount. This needs root. The mount stays in place,
    /// so that programs do not write to the directory below it.
    func abort() {
        let reference = open(path, Descriptor.pathOnly | O_CLOEXEC)
        guard reference >= 0 else { return }
        defer { close(reference) }
        // The reference makes the unmount fail with EBUSY, after it has aborted the connection.
        umount2(path, Unmounting.byForce.flags)
    }

    /// The ways to unmount.
    package enum Unmounting: Sendable {
        /// Fails while the mount is in use, and waits for dirty data.
        case wholly
        /// Detaches the mount now. It ends with its last user.
        case lazily
        /// Aborts the pending requests first.
        case byForce

        fileprivate var flags: Int32 {
            switch self {
            case .wholly: 0
            case .lazily: Int32(MNT_DETACH)
            case .byForce: Int32(MNT_FORCE)
            }
        }
    }

    /// Returns 0 or the errno.
    package func unmount(_ way: Unmounting) -> Int32 {
        if umount2(path, way.flags) == 0 { return 0 }
        guard errno == EPERM, entry?.owner == geteuid() else { return errno }
        let words = ["fusermount3", way == .lazily ? "-uzq" : "-uq", "--", path]
        do {
            let child = try ChildProcess.start("fusermount3", words)
            return ChildProcess.wait(for: child) == 0 ? 0 : EBUSY
        } catch {
            return error.code
        }
    }

    /// Unmounts in a thread of its own, and passes 0 or the errno to `completion`. That thread has
    /// no descriptors. It can wait for the mount's process uninterruptibly, and would otherwise
    /// keep the connection of a killed process open.
    package func unmountInBackground(
        _ way: Unmounting, completion: @escaping @Sendable (Int32) -> Void
    ) throws(ThreadError) {
        let result = Monitor<Int32?>(nil)
        try NamedThread(starting: "unmount") {
            _ = martlet_drop_descriptors()
            let code = unmount(way)
            result.update { $0 = code }
        }.detach()
        try NamedThread(starting: "unmounted") { completion(result.wait { $0 }) }.detach()
    }

    /// Changes the mount's options, and keeps the flags that are not named. Returns 0 or the errno.
    package func remount(_ words: [String]) -> Int32 {
        guard let entry else { return EINVAL }
        var options = SystemOptions(shown: entry.options)
        for word in words { _ = options.add(word) }
        return mount(nil, path, nil, UInt(MS_REMOUNT) | options.flags, nil) == 0 ? 0 : errno
    }

    /// Sets the flags that libfuse does not know on a new mount. Returns 0 or the errno.
    func complete(_ options: SystemOptions) -> Int32 {
        let flags = UInt(MS_REMOUNT | MS_BIND) | options.flags
        return mount(nil, path, nil, flags, nil) == 0 ? 0 : errno
    }

    /// Raises the kernel's read-ahead for this mount; requests of 128 KiB halve the throughput of
    /// cold reads. This needs root, and works only after the INIT reply, for which the `stat`
    /// waits.
    func raiseReadAhead(toKiB size: Int) {
        var answer = Glibc.stat()
        guard stat(path, &answer) == 0, let entry else { return }
        let name = entry.type == MountEntry.blockType ? "\(entry.device)-fuseblk" : entry.device
        let file = open("/sys/class/bdi/\(name)/read_ahead_kb", O_WRONLY | O_CLOEXEC)
        guard file >= 0 else { return }
        defer { close(file) }
        let text = "\(size)"
        _ = text.withCString { Glibc.write(file, $0, text.utf8.count) }
    }
}
