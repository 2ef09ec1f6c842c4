// File operations for the scenarios "promises" and "sharing", as a shell user would issue them.

import Base
import Client
import ClientData
import ClientSessions

final class PromisesProgram: SimProgram, @unchecked Sendable {
    private static let access = OpenOptions(read: true, write: true)

    /// Incompressible content without zeros that depends only on `number`.
    static func content(_ number: Int, length: Int? = nil) -> [UInt8] {
        var random = SeededRandom(seed: UInt64(number))
        let drawn = 1 + random.below(number % 8 == 7 ? 100_000 : 9_000)
        return (0..<(length ?? drawn)).map { _ in UInt8(truncatingIfNeeded: random.next()) | 1 }
    }

    static func name(_ number: Int) -> [UInt8] { Array("file-\(number)".utf8) }

    func sleep(_ interval: Interval) {
        process.threads.sleep(for: nil, until: process.threads.now + interval)
    }

    func open(_ number: Int, in directory: InodeID) throws(FileError) -> OpenFile {
        try files.create(
            directory, Self.name(number), mode: 0o644, user: 0, group: 0, exclusive: false,
            options: Self.access
        ).0
    }

    func write(_ bytes: [UInt8], to file: OpenFile, at offset: Int = 0) throws {
        try bytes.withUnsafeBytes { try files.write(file, at: UInt64(offset), $0) }
    }

    func resize(_ inode: InodeID, to size: Int) throws(FileError) {
        _ = try files.setAttributes(inode, AttributeChanges(), size: UInt64(size))
    }

    /// Writes and closes a file without syncing it.
    func put(_ number: Int, _ bytes: [UInt8]? = nil, in directory: InodeID) throws {
        let file = try open(number, in: directory)
        defer { files.release(file) }
        try write(bytes ?? Self.content(number), to: file)
        try files.close(file, by: 0)
    }

    func makeDirectory(_ number: Int, in parent: InodeID) throws -> InodeID {
        try files.makeNode(
            parent, Self.name(number), kind: .directory, mode: 0o755, user: 0, group: 0, device: 0
        ).inode
    }
    func makeEmptyFile(_ number: Int, in parent: InodeID) throws {
        _ = try files.makeNode(
            parent, Self.name(number), kind: .file, mode: 0o644, user: 0, group: 0, device: 0)
    }
    func lock(_ range: FileLock, _ file: OpenFile, _ cancellation: Cancellation = Cancellation())
        throws
    {
        try files.lock(range, through: file, waits: true, cancellation)
    }

    func list(_ directory: InodeID) throws -> [DirectoryEntry] {
        var entries: [DirectoryEntry] = []
        while true {
            let page = try files.readDirectory(
                directory, after: entries.last?.cookie ?? 0, limit: 1_024, withAttributes: true)
            entries += page.entries
            if page.atEnd { return entries }
        }
    }
    /// Visits all entries below a directory, children first. Returns their number.
    @discardableResult func walk(
        _ directory: InodeID, _ visit: (InodeID, DirectoryEntry) throws -> Void
    ) throws -> Int {
        try list(directory).reduce(0) { count, entry in
            let below = entry.kind == .directory ? try walk(entry.inode, visit) : 0
            try visit(directory, entry)
            return count + below + 1
        }
    }
    func removeContent(of directory: InodeID) throws {
        try walk(directory) { parent, entry in
            if entry.kind == .directory { return try files.removeDirectory(parent, entry.name) }
            try files.unlink(parent, entry.name)
        }
    }

    func read(_ file: OpenFile) throws -> [UInt8] {
        var bytes = [UInt8](repeating: 0, count: 1 << 19)
        let count = try bytes.withUnsafeMutableBytes { try files.read(file, at: 0, into: $0) }
        return Array(bytes[..<count])
    }

    /// The content of a file; nil if the name does not exist. `delay` separates lookup and open.
    func get(_ number: Int, in directory: InodeID, delay: Interval = .zero) throws -> [UInt8]? {
        do {
            let inode = try files.lookup(directory, Self.name(number)).inode
            sleep(delay)
            files.prefetchIfSmall(beforeOpening: inode)
            let file = try files.open(inode, options: OpenOptions(read: true)).0
            defer { files.release(file) }
            files.prefetchIfSmall(file)
            return try read(file)
        } catch FileError.notFound {
            return nil
        }
    }
}
