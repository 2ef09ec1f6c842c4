// The names under which transfers write files until they are complete.
//
//   .martlet-HOST-PID-START-NUMBER.part         HOST: of this boot and its process ids
//
// Invariants:
//  1. No two transfers use the same name, on any host.
//  2. A temporary file is removed by others only after its process has died. A file from another
//     host counts as abandoned when it has not changed for a day.

import Base
import Client
import Glibc
import Platform
import Synchronization

enum TemporaryName {
    private static let head = ".martlet-"
    private static let tail = ".part"
    private static let abandonedAfter: Int64 = 86_400
    /// The number of pages of a directory that are searched for abandoned files.
    private static let pages = 16

    private static let host: String = {
        let space = LocalFile.target(ofLink: Array("/proc/self/ns/pid".utf8)) ?? []
        let boot = Array(thisMachine().utf8)
        // Without a host identity, this process's files can be abandoned only by age.
        let number =
            boot.isEmpty || space.isEmpty
            ? UInt64.random(in: 0 ... .max)
            : (boot + space).reduce(0xCBF2_9CE4_8422_2325 as UInt64) { hash, byte in
                (hash ^ UInt64(byte)) &* 0x100_0000_01B3
            }
        return String(number, radix: 16)
    }()
    private static let process: String = {
        let start = ProcessStatus.start(of: getpid()) ?? UInt64.random(in: 0 ... .max)
        return "\(getpid())-\(start)"
    }()
    private static let count = Atomic<UInt64>(0)

    /// Returns a unique name.
    static func next() -> [UInt8] {
        let number = count.wrappingAdd(1, ordering: .relaxed).newValue
        return Array("\(head)\(host)-\(process)-\(number)\(tail)".utf8)
    }

    /// Whether the writer of a temporary file is gone. `changed` returns the file's ctime in
    /// seconds since 1970.
    private static func isAbandoned(_ name: [UInt8], changed: () -> Int64?) -> Bool {
        guard name.starts(with: head.utf8), name.suffix(tail.utf8.count).elementsEqual(tail.utf8)
        else { return false }
        let words = name.dropFirst(head.utf8.count).dropLast(tail.utf8.count).split(
            separator: UInt8(ascii: "-")
        ).map { String(decoding: $0, as: UTF8.self) }
        guard words.count == 4, words[0] == host, let pid = pid_t(words[1]) else {
            return changed().map { Int64(time(nil)) - $0 > abandonedAfter } ?? false
        }
        if kill(pid, 0) != 0, errno == ESRCH { return true }
        // If /proc hides other users' processes, a running process has no start time.
        return ProcessStatus.start(of: pid).map { "\($0)" != words[2] } ?? false
    }

    /// Removes abandoned files from a local directory. Errors are ignored.
    static func clean(_ directory: LocalObject) {
        for name in (try? directory.entries()) ?? [] {
            let isAbandoned = isAbandoned(name) {
                directory.status(of: name).map { Int64($0.st_ctim.tv_sec) }
            }
            if isAbandoned { name.withPath { _ = unlinkat(directory.file, $0, 0) } }
        }
    }

    /// Removes abandoned files from the first pages of a directory in the cell.
    static func clean(_ directory: InodeID, as caller: CallerContext) {
        var cookie: UInt64 = 0
        for _ in 0..<pages {
            guard
                let page = try? caller.fileSystem.readDirectory(
                    directory, after: cookie, limit: Limits.directoryPage, withAttributes: false)
            else { return }
            for entry in page.entries { clean(entry, in: directory, as: caller) }
            guard !page.atEnd, let last = page.entries.last else { return }
            cookie = last.cookie
        }
    }
    /// Removes an entry if it is abandoned and the caller owns it.
    static func clean(
        _ entry: DirectoryEntry, in directory: InodeID, as caller: CallerContext
    ) {
        let isAbandoned = isAbandoned(entry.name) {
            (try? caller.fileSystem.lookup(directory, entry.name)).map {
                $0.changed.nanoseconds / 1_000_000_000
            }
        }
        guard isAbandoned, let file = try? caller.fileSystem.lookup(directory, entry.name),
            caller.owns(file), (try? caller.requireChange(in: directory, of: file)) != nil
        else { return }
        try? caller.fileSystem.unlink(directory, entry.name)
    }
}
