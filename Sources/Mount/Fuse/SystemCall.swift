// The system call in which a thread waits for the mount. FUSE does not tell why the kernel looks a
// name up or requests attributes, but /proc/TID/syscall does (decision 0060).

import Base
import Client
import Glibc
import Platform
import Synchronization

package struct SystemCall: Equatable, Sendable {
    // No number here is one with which a 32-bit program reads attributes.
    #if arch(x86_64)
        /// open and openat, each with the position of its flags.
        private static let opens = [2: 2, 257: 3]
        /// rename, renameat and renameat2.
        private static let renames = [82, 264, 316]
        /// mkdir, creat, unlink, mkdirat, mknodat, unlinkat, linkat, symlinkat and openat2.
        private static let walks = [83, 85, 87, 258, 259, 263, 265, 266, 437]
    #else
        private static let opens = [56: 3]
        private static let renames = [38, 276]
        private static let walks = [33, 34, 35, 36, 37, 437]
    #endif
    /// An open with one of these flags does not open an existing regular file. The last is O_PATH.
    private static let withoutOpen = O_EXCL | O_DIRECTORY | 0o10_000_000
    private static let attempts = 4

    /// Whether /proc numbers threads as this process and its FUSE requests do.
    private static let isVisible =
        withUnsafeTemporaryAllocation(of: UInt8.self, capacity: 16) { link in
            let count = readlink("/proc/self", link.baseAddress!, link.count)
            return link.prefix(max(0, count)).elementsEqual("\(getpid())".utf8)
        }

    /// Before Linux 5.7, the read waits for a lock that `execve` holds during its own lookups.
    private static let isSafe: Bool = {
        var system = utsname()
        uname(&system)
        let parts = withUnsafeBytes(of: system.release) { String(decoding: $0, as: UTF8.self) }
            .split { !$0.isNumber }
        return !parts.prefix(2).compactMap { Int($0) }.lexicographicallyPrecedes([5, 7])
    }()
    /// A security module such as Yama logs each refusal, so one pauses the inspections.
    private static let pause = Interval.seconds(600)
    private static let pausedUntil = Mutex(Instant.zero)

    /// The call's number, its six arguments, the stack pointer and the program counter.
    private let words: [ArraySlice<UInt8>]
    private let number: Int

    /// Parses /proc/TID/syscall. Returns nil if the thread is running or is in no system call. A
    /// worker of io_uring shows the registers of its creator, without a program counter.
    package init?(line: [UInt8]) {
        words = line.split { $0 <= UInt8(ascii: " ") }
        guard words.count == 9, !words[8].elementsEqual("0x0".utf8),
            let number = Int(String(decoding: words[0], as: UTF8.self))
        else { return nil }
        self.number = number
    }

    /// Returns nil if this process may not inspect the thread.
    init?(of thread: pid_t) {
        guard thread > 0, Self.isVisible, Self.isSafe,
            BootClock.now() >= Self.pausedUntil.withLock({ $0 })
        else { return nil }
        let file = open("/proc/\(thread)/syscall", O_RDONLY | O_CLOEXEC)
        guard file >= 0 else { return nil }
        defer { close(file) }
        var line: [UInt8] = []
        for _ in 0..<Self.attempts {
            line = Array(unsafeUninitializedCapacity: 256) { room, count in
                let result = pread(file, room.baseAddress, room.count, 0)
                if result < 0, errno == EPERM {
                    Self.pausedUntil.withLock { $0 = BootClock.now() + Self.pause }
                }
                count = max(0, result)
            }
            guard line.starts(with: "running".utf8) else { break }
            // This thread has preempted the caller, which is about to sleep.
            sched_yield()
        }
        self.init(line: line)
    }

    var isRename: Bool { Self.renames.contains(number) }

    /// Whether the call is known to use only the permissions of directories.
    package var ignoresTimes: Bool {
        Self.opens[number] != nil || isRename || Self.walks.contains(number)
    }
    /// The flags with which the call opens a regular file, if its path leads to one.
    package var openFlags: Int32? {
        guard let position = Self.opens[number],
            let word = UInt64(
                String(decoding: words[position].dropFirst(2), as: UTF8.self), radix: 16)
        else { return nil }
        let flags = Int32(truncatingIfNeeded: word)
        return flags & Self.withoutOpen == 0 ? flags : nil
    }
    var purpose: LookupPurpose {
        openFlags.map { .open(OpenOptions(flags: $0)) } ?? (ignoresTimes ? .traversal : .attributes)
    }
}

extension OpenOptions {
    init(flags: Int32) {
        let access = flags & O_ACCMODE
        self.init(
            read: access != O_WRONLY, write: access != O_RDONLY, append: flags & O_APPEND != 0,
            truncate: flags & O_TRUNC != 0)
    }
}
