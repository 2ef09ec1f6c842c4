// Saves the closed files of a lost session under new names (K49).
//
// Another client has seen the cell without them, so they do not return under their own names. Only
// its owner can read a copy, because the directories that protected the file may be lost too.

import Base
import ClientData
import ClientMetadata
import ClientPure
import ClientSessions
import Logging

extension FileSystem {
    /// The lost directories, and those that replace them.
    private typealias Substitutes = [InodeID: InodeID]
    /// Stale hints can form a cycle.
    private static let depth = 256

    /// Errors: interrupted, timedOut, accessDenied. The remaining files stay for the next call.
    func saveLostFiles(_ deadline: Deadline) throws(FileError) {
        guard data.losses.salvage.hasLostFiles else { return }
        // The journal and the write buffers each have a part of the content.
        try ignoringLoss { () throws(FileError) in
            try metadata.commitJournal(.endedSession, deadline)
        }
        for node in data.flusher.unsettledFiles {
            try ignoringLoss { () throws(FileError) in
                try data.files.reopenIfExpired(node, deadline)
            }
        }
        var substitutes = Substitutes()
        try data.losses.salvage.drain(deadline) { (lost) throws(FileError) in
            let path = metadata.names.path(of: lost.attributes.inode)
            do throws(FileError) {
                guard let copy = try save(lost, &substitutes, deadline) else { return false }
                clientLog.error(
                    "\(path): its last content is saved as \(metadata.names.path(of: copy))")
                return true
            } catch {
                if error == .interrupted || error == .timedOut { throw error }
                let cause = error == .stale ? "another client has changed the file" : "\(error)"
                clientLog.error("\(path): its last content could not be saved: \(cause)")
                return false
            }
        }
    }

    /// Such a loss is recorded where it occurs.
    private func ignoringLoss(_ body: () throws(FileError) -> Void) throws(FileError) {
        do throws(FileError) {
            try body()
        } catch {
            guard error == .io || error == .stale else { throw error }
        }
    }

    /// Returns the copy, or nil if the file needs none. Throws stale if its beginning is unknown.
    private func save(_ lost: LostFile, _ substitutes: inout Substitutes, _ deadline: Deadline)
        throws(FileError) -> InodeID?
    {
        let (file, cancellation) = (lost.attributes, deadline.asCancellation)
        let stored = try existing(file.inode, deadline).flatMap { lost.continues($0) ? $0 : nil }
        // The masters have executed a batch whose reply never arrived.
        if stored?.size == file.size { return nil }
        guard lost.isWhole || stored != nil, let place = metadata.names.place(of: file.inode) else {
            throw .stale
        }
        let parent = try directory(for: place.parent, owner: file, &substitutes, deadline)
        let (copy, _) = try create(
            parent, [], mode: file.mode & 0o700, user: file.user, group: file.group,
            exclusive: true, options: OpenOptions(read: true, write: true), cancellation)
        defer { release(copy) }
        let pieces = Self.flatten(try lost.writes())
        if !lost.isWhole, let stored {
            try copyContent(of: stored, to: copy, under: pieces, lost, cancellation)
        } else {
            for piece in pieces { try write(piece.bytes, to: copy, at: piece.offset, cancellation) }
        }
        var changes = AttributeChanges()
        changes.modified = .at(file.modified)
        let isShort = attributes(of: copy).size < file.size
        _ = try setAttributes(copy.inode, changes, size: isShort ? file.size : nil, cancellation)
        try flush(copy, cancellation)
        let name = Self.savedName(place.name, file.inode)
        metadata.names.record(try link(copy.inode, parent, name, cancellation), in: parent, name)
        return copy.inode
    }

    private typealias Piece = (offset: UInt64, bytes: [UInt8])

    /// Joins the writes of each block, so that the copy needs no overwrite, which a loss refuses
    /// for a while (K19). The pieces ascend and do not overlap.
    private static func flatten(_ writes: [Piece]) -> [Piece] {
        var blocks: [FileBlock: Runs] = [:]
        for write in writes {
            let block = FileBlock(at: write.offset)
            write.bytes.withUnsafeBytes {
                blocks[block, default: Runs()].write($0, at: Int(write.offset - block.offset))
            }
        }
        return blocks.sorted { $0.key < $1.key }.flatMap { block, runs in
            runs.list.map { (block.offset + UInt64($0.start), $0.bytes) }
        }
    }

    /// Writes the pieces, and between them the content that the cell has of the file.
    private func copyContent(
        of stored: Attributes, to copy: OpenFile, under pieces: [Piece], _ lost: LostFile,
        _ cancellation: Cancellation
    ) throws(FileError) {
        let (source, _) = try open(stored.inode, options: OpenOptions(read: true), cancellation)
        defer { release(source) }
        var offset: UInt64 = 0
        for piece in pieces + [(stored.size, [])] {
            while offset < min(piece.offset, stored.size) {
                let count = min(piece.offset, stored.size) - offset
                let copied = try editor.copyThroughClient(
                    source, offset, to: copy, offset, count: count, cancellation)
                offset += copied
            }
            try write(piece.bytes, to: copy, at: piece.offset, cancellation)
            offset = max(offset, piece.offset + UInt64(piece.bytes.count))
        }
        guard lost.continues(try attributes(stored.inode, cancellation)) else { throw .stale }
    }

    private func write(
        _ bytes: [UInt8], to file: OpenFile, at offset: UInt64, _ cancellation: Cancellation
    ) throws(FileError) {
        try bytes.withUnsafeBytes { raw in
            Result { () throws(FileError) in try write(file, at: offset, raw, cancellation) }
        }.get()
    }

    /// The directory itself if it exists, and otherwise a new one in its place.
    private func directory(
        for wanted: InodeID, owner: Attributes, _ substitutes: inout Substitutes,
        _ deadline: Deadline, depth: Int = 0
    ) throws(FileError) -> InodeID {
        if let known = substitutes[wanted] { return known }
        if try existing(wanted, deadline) != nil { return wanted }
        guard depth < Self.depth, let place = metadata.names.place(of: wanted) else {
            throw .notFound
        }
        let parent = try directory(
            for: place.parent, owner: owner, &substitutes, deadline, depth: depth + 1)
        let name = Self.savedName(place.name, wanted)
        let made: Attributes
        do throws(FileError) {
            made = try makeNode(
                parent, name, kind: .directory, mode: 0o700, user: owner.user, group: owner.group,
                device: 0, deadline.asCancellation)
        } catch {
            // An earlier call was interrupted.
            guard error == .exists else { throw error }
            made = try lookup(parent, name, deadline.asCancellation)
        }
        substitutes[wanted] = made.inode
        return made.inode
    }

    private func existing(_ inode: InodeID, _ deadline: Deadline) throws(FileError) -> Attributes? {
        do throws(FileError) {
            return try metadata.ask(.attributes(inode), deadline)
        } catch {
            guard error == .stale else { throw error }
            return nil
        }
    }

    /// Inode numbers are never reused, so the name is free.
    private static func savedName(_ name: [UInt8], _ inode: InodeID) -> [UInt8] {
        let suffix = Array(".saved-\(inode.rawValue)".utf8)
        return name.prefix(Limits.nameLength - suffix.count) + suffix
    }
}
