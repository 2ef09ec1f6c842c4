// The FUSE operations that read directories. Offsets are the cell's cookies, which start at 3.
// Offset 1 follows ".", and offset 2 follows "..".
//
// Invariants:
//  1. An offset has the same meaning in every open directory and at all times, so seekdir works.
//  2. Attributes are never older than the request that returns them, because an old size would make
//     the kernel drop pages that were written since. Names may be as old as the handle's last read
//     from offset 0.
//  3. A listing ends. A renamed file appears again at the end, so a program that renames each entry
//     would never finish. The listing therefore has a limit, based on the directory's entry count,
//     within which every old entry has been returned.

import Base
import CFuse
import Client
import ClientSessions
import Glibc
import Platform

/// An open directory, with its prefetched entries.
final class DirectoryHandle: Sendable {
    /// The entries that follow `offset`, in order.
    struct Ahead {
        var offset: UInt64 = 0
        var entries: ArraySlice<DirectoryEntry> = []
        var atEnd = false
    }
    let ahead = Locked(Ahead())
    /// Whether the previous read has returned the last entry, and ended at `offset`.
    func isFinished(at offset: UInt64) -> Bool {
        offset > 2 && ahead.withLock { $0.atEnd && $0.entries.isEmpty && $0.offset == offset }
    }

    /// A sequence of consecutive reads.
    private struct Run {
        var end: UInt64 = 0
        var given = 0
        /// The limit of invariant 3. Nil until the directory's entry count has been fetched.
        var most: Int?
    }
    private let run = Locked(Run())

    /// Whether entries after `offset` may predate this listing. `count` fetches the entry count.
    func hasMore(
        behind offset: UInt64, _ count: () throws(FileError) -> UInt64
    ) throws(FileError) -> Bool {
        let known = run.withLock { run in
            if offset <= 2 || offset != run.end { run = Run() }
            return run
        }
        // A small directory takes one read, and needs no count.
        guard known.given > 0 else { return true }
        let most: Int
        if let known = known.most { most = known } else { most = known.given + Int(try count()) }
        run.withLock { $0.most = most }
        return known.given < most
    }
    func gave(_ count: Int, upTo end: UInt64) {
        run.withLock { run in
            run.given += count
            run.end = end
        }
    }
}

/// Fills the kernel's buffer with directory entries.
private struct NameBuffer {
    let request: FuseRequest
    let room: UnsafeMutableRawBufferPointer
    var used = 0

    /// Returns false if the entry does not fit.
    mutating func add(_ name: [UInt8], _ status: stat, offset: UInt64) -> Bool {
        let request = request.raw
        return add(name) { start, room, name in
            withUnsafePointer(to: status) {
                fuse_add_direntry(request, start, room, name, $0, off_t(offset))
            }
        }
    }
    /// Adds an entry with attributes. A node number of 0 means that the attributes are absent.
    mutating func add(_ name: [UInt8], _ entry: fuse_entry_param, offset: UInt64) -> Bool {
        let request = request.raw
        return add(name) { start, room, name in
            withUnsafePointer(to: entry) {
                fuse_add_direntry_plus(request, start, room, name, $0, off_t(offset))
            }
        }
    }
    private mutating func add(
        _ name: [UInt8],
        _ place: (UnsafeMutablePointer<CChar>?, Int, UnsafePointer<CChar>) -> Int
    ) -> Bool {
        let start = room.baseAddress! + used
        let size = (name + [0]).withUnsafeBytes { bytes in
            place(
                start.assumingMemoryBound(to: CChar.self), room.count - used,
                bytes.baseAddress!.assumingMemoryBound(to: CChar.self))
        }
        guard size <= room.count - used else { return false }
        used += size
        return true
    }
}

/// The open directories, by the number of the request that opened them. A directory handle holds
/// only a cache, so it is created when it is first used, in whichever process that is.
final class DirectoryHandles: Sendable {
    private let handles = Locked<[UInt64: DirectoryHandle]>([:])

    subscript(number: UInt64) -> DirectoryHandle {
        handles.withLock { handles in
            if let known = handles[number] { return known }
            let new = DirectoryHandle()
            handles[number] = new
            return new
        }
    }
    func remove(_ number: UInt64) { handles.withLock { $0[number] = nil } }
}

extension FuseOperations {
    func opendir(
        _ request: FuseRequest, _ number: fuse_ino_t, _ info: UnsafeMutablePointer<fuse_file_info>
    ) {
        let allowed: Void? = request.attempt { (cancellation) throws(FileError) in
            try require(.read, on: number, request, cancellation)
        }
        guard allowed != nil else { return }
        info.pointee.fh = ReaderPool.currentRequest
        _ = request.reply(open: info)
    }

    func releasedir(_ request: FuseRequest, _ info: UnsafePointer<fuse_file_info>) {
        listings.remove(info.pointee.fh)
        request.replyDone()
    }

    func readdir(
        _ request: FuseRequest, _ number: fuse_ino_t, _ size: Int, _ offset: off_t,
        _ info: UnsafePointer<fuse_file_info>
    ) {
        let handle = listings[info.pointee.fh]
        noteReading(of: number, at: offset)
        buffers.withBuffer { buffer in
            let room = UnsafeMutableRawBufferPointer(rebasing: buffer.prefix(size))
            var names = NameBuffer(request: request, room: room)
            let used = request.attempt { (cancellation) throws(FileError) in
                var offset = addDots(number, from: UInt64(offset)) {
                    names.add($0, fuse_entry_param(dots: $1).attr, offset: $2)
                }
                var ahead = handle.ahead.withLock { $0 }
                if ahead.offset != offset || offset <= 2 { ahead = .init(offset: offset) }
                guard try hasMore(handle, number, offset, cancellation) else { return 0 }
                var given = 0
                filling: while true {
                    if ahead.entries.isEmpty {
                        if ahead.atEnd { break }
                        let page = try self.names(
                            of: number, after: offset, limit: Limits.directoryPage, cancellation)
                        ahead.entries = page.entries[...]
                        ahead.atEnd = page.atEnd
                        if page.entries.isEmpty { break }
                    }
                    while let entry = ahead.entries.first {
                        let status = fuse_entry_param(named: entry).attr
                        guard names.add(entry.name, status, offset: entry.cookie) else {
                            break filling
                        }
                        ahead.entries.removeFirst()
                        given += 1
                        offset = entry.cookie
                    }
                }
                ahead.offset = offset
                handle.ahead.withLock { $0 = ahead }
                handle.gave(given, upTo: offset)
                return names.used
            }
            if let used { request.reply(bytes: UnsafeRawBufferPointer(rebasing: room[..<used])) }
        }
    }

    func readdirplus(
        _ request: FuseRequest, _ number: fuse_ino_t, _ size: Int, _ offset: off_t,
        _ info: UnsafePointer<fuse_file_info>
    ) {
        let handle = listings[info.pointee.fh]
        let page = request.attempt { (cancellation) throws(FileError) in
            guard try hasMore(handle, number, UInt64(offset), cancellation) else {
                return (entries: [DirectoryEntry](), atEnd: true)
            }
            // An entry takes 152 bytes plus its name. Fetch only as many as can fit.
            let limit = max(1, min(Limits.directoryPage, size / 160))
            return try self.names(
                of: number, after: UInt64(offset), limit: limit, withAttributes: true, cancellation)
        }
        guard let page else { return }
        noteReading(of: number, at: offset)
        buffers.withBuffer { buffer in
            let room = UnsafeMutableRawBufferPointer(rebasing: buffer.prefix(size))
            var names = NameBuffer(request: request, room: room)
            // The kernel caches each entry as if it had looked it up.
            withCacheTTL(number) { ttl in
                _ = addDots(number, from: UInt64(offset)) {
                    names.add($0, fuse_entry_param(dots: $1), offset: $2)
                }
                var (given, end) = (0, UInt64(offset))
                for entry in page.entries {
                    if let found = entry.attributes {
                        directories.note(found, inode(number), entry.name)
                    }
                    var known = fuse_entry_param(named: entry)
                    if let found = entry.attributes,
                        let node = retain(found, at: .init(number, entry.name), for: nil)
                    {
                        known = self.entry(found, ttl: ttl)
                        known.ino = node
                    }
                    guard names.add(entry.name, known, offset: entry.cookie) else {
                        if known.ino != 0 { forget(known.ino, count: 1) }
                        break
                    }
                    given += 1
                    end = entry.cookie
                }
                handle.gave(given, upTo: end)
                let atEnd = page.atEnd && given == page.entries.count
                handle.ahead.withLock { $0 = .init(offset: end, atEnd: atEnd) }
                request.reply(bytes: UnsafeRawBufferPointer(rebasing: room[..<names.used]))
            }
        }
    }

    private func hasMore(
        _ handle: DirectoryHandle, _ number: fuse_ino_t, _ offset: UInt64,
        _ cancellation: Cancellation
    ) throws(FileError) -> Bool {
        if handle.isFinished(at: offset) { return false }
        // Nothing is renamed in a list of snapshots.
        if inode(number).isHistorical { return true }
        return try handle.hasMore(behind: offset) { () throws(FileError) in
            do throws(FileError) {
                return try fileSystem.attributes(inode(number), cancellation).size
            } catch {
                // A removed directory is empty.
                guard isRemoval(error, of: number) else { throw error }
                return 0
            }
        }
    }

    private func noteReading(of number: fuse_ino_t, at offset: off_t) {
        guard offset == 0, options.accessRules.directories != .never,
            let known = directories.find(inode(number))
        else { return }
        fileSystem.noteAccess(known.attributes)
    }

    /// The entries after an offset. A removed directory has none.
    private func names(
        of number: fuse_ino_t, after offset: UInt64, limit: Int, withAttributes: Bool = false,
        _ cancellation: Cancellation
    ) throws(FileError) -> (entries: [DirectoryEntry], atEnd: Bool) {
        do throws(FileError) {
            return try fileSystem.readDirectory(
                inode(number), after: offset <= 2 ? 0 : offset, limit: limit,
                withAttributes: withAttributes, cancellation)
        } catch {
            guard isRemoval(error, of: number) else { throw error }
            return ([], true)
        }
    }

    /// Adds "." and ".." if they follow the offset. Returns the new offset.
    private func addDots(
        _ number: fuse_ino_t, from offset: UInt64,
        _ add: ([UInt8], InodeID, UInt64) -> Bool
    ) -> UInt64 {
        var offset = offset
        let dot = UInt8(ascii: ".")
        if offset == 0, add([dot], inode(number), 1) { offset = 1 }
        guard offset == 1 else { return offset }
        let parent = nodes.withLock { $0.parent(of: number) } ?? number
        // Samba ends a listing at ".." if the parent lacks this snapshot, as that of a volume does.
        if inode(parent).isListByTime { return 2 }
        return add([dot, dot], inode(parent), 2) ? 2 : 1
    }
}

extension fuse_entry_param {
    /// An entry without attributes. The kernel uses its inode number and type only for readdir.
    fileprivate init(named entry: DirectoryEntry) {
        self.init()
        attr.st_ino = UInt(entry.inode.rawValue)
        attr.st_mode = entry.kind.typeBits
    }
    fileprivate init(dots inode: InodeID) {
        self.init()
        attr.st_ino = UInt(inode.rawValue)
        attr.st_mode = S_IFDIR
    }
}
