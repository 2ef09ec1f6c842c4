// The names under which `put` and `get` write files until they are complete.
//
//   .martlet-HOST-PID-START-NUMBER.part         HOST: of this boot and its process ids
//
// Invariants:
//  1. No two copies write under one name, wherever they run.
//  2. What a copy wrote is taken away by others only when its process is dead; that of another host
//     counts as dead when nothing happened to the file for a day.

import Base
import Client
import Glibc
import MartletKit
import Synchronization

enum TemporaryName {
    private static let head = ".martlet-"
    private static let tail = ".part"
    private static let patience: Int64 = 86_400
    /// Pages of a large directory that are looked through for what was left.
    private static let pages = 16

    private static let host: String = {
        let space = LocalFile.target(ofLink: Array("/proc/self/ns/pid".utf8)) ?? []
        let boot = Array(thisMachine().utf8)
        // A host that can't be told from others leaves what only time condemns.
        let number =
            boot.isEmpty || space.isEmpty
            ? UInt64.random(in: 0 ... .max)
            : (boot + space).reduce(0xCBF2_9CE4_8422_2325 as UInt64) { hash, byte in
                (hash ^ UInt64(byte)) &* 0x100_0000_01B3
            }
        return String(number, radix: 16)
    }()
    private static let process: String = {
        let start = ProcessIdentity(running: getpid())?.startTime ?? UInt64.random(in: 0 ... .max)
        return "\(getpid())-\(start)"
    }()
    private static let count = Atomic<UInt64>(0)

    /// A name that nobody else has.
    static func next() -> [UInt8] {
        let number = count.wrappingAdd(1, ordering: .relaxed).newValue
        return Array("\(head)\(host)-\(process)-\(number)\(tail)".utf8)
    }

    /// Whether nobody writes under this name any more. `changed`: when something happened to the
    /// file last, in seconds since 1970.
    private static func isAbandoned(_ name: [UInt8], changed: () -> Int64?) -> Bool {
        guard name.starts(with: head.utf8), name.suffix(tail.utf8.count).elementsEqual(tail.utf8)
        else { return false }
        let words = name.dropFirst(head.utf8.count).dropLast(tail.utf8.count).split(
            separator: UInt8(ascii: "-")
        ).map { String(decoding: $0, as: UTF8.self) }
        guard words.count == 4, words[0] == host, let pid = pid_t(words[1]) else {
            return changed().map { Int64(time(nil)) - $0 > patience } ?? false
        }
        if kill(pid, 0) != 0, errno == ESRCH { return true }
        // Where processes of others are hidden, one that runs has no start time.
        return ProcessIdentity(running: pid).map { "\($0.startTime)" != words[2] } ?? false
    }

    /// Takes away what dead copies left in a local directory; what can't be is left.
    static func clean(_ directory: [UInt8]) {
        guard case .success(let names) = LocalFile.names(in: directory) else { return }
        for name in names {
            let path = directory.appending(name)
            let isAbandoned = isAbandoned(name) {
                LocalFile.status(path, followLast: false).map { Int64($0.st_ctim.tv_sec) }
            }
            if isAbandoned { path.withPath { _ = unlink($0) } }
        }
    }

    /// The same in a directory of the cell, as far as the first entries of a large one go.
    static func clean(_ directory: InodeID, of fileSystem: FileSystem) {
        var cookie: UInt64 = 0
        for _ in 0..<pages {
            guard
                let page = try? fileSystem.readDirectory(
                    directory, after: cookie, limit: Limits.directoryPage, withAttributes: false)
            else { return }
            for entry in page.entries { clean(entry, in: directory, of: fileSystem) }
            guard !page.atEnd, let last = page.entries.last else { return }
            cookie = last.cookie
        }
    }
    /// Takes away an entry if a dead copy left it.
    static func clean(
        _ entry: DirectoryEntry, in directory: InodeID, of fileSystem: FileSystem
    ) {
        let isAbandoned = isAbandoned(entry.name) {
            (try? fileSystem.lookup(directory, entry.name)).map {
                $0.changed.nanoseconds / 1_000_000_000
            }
        }
        if isAbandoned { try? fileSystem.unlink(directory, entry.name) }
    }
}
