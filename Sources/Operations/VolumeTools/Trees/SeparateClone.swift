// Clones a file whose layers have hidden data: overwritten blocks or truncated tails. Whoever can
// read a clone gets permits for its whole layers, so the chunks with such data are copied (V39).
//
// Invariant: the clone has no name until its content is complete.

import Base
import Client
import ClientData
import ClientSessions
import Wire

extension VolumeService {
    /// The indexes of the chunks with hidden data, for those files of snapshots that have any.
    func hiddenChunks(of files: [InodeID]) throws -> [InodeID: [UInt32]] {
        guard try isUpgraded() else { return [:] }
        let batches = Set(files).sorted().batches(of: Limits.clonedItems)
        var indexes: [InodeID: [UInt32]] = [:]
        for chunk in try concurrently(batches, threads: 4, { try pages(of: $0) }).joined() {
            indexes[chunk.inode, default: []].append(chunk.index)
        }
        return indexes
    }

    private func pages(of files: [InodeID]) throws -> [ChunkID] {
        var (found, rest, first) = ([ChunkID](), files, 0 as UInt32)
        while true {
            let reply = try fileSystem.ask(.hiddenChunks(rest, from: first))
            guard case .hiddenChunks(let page) = reply else { throw FileError.io }
            found += page
            guard page.count == VolumeQuery.page, let last = page.last else { return found }
            (rest, first) = (Array(rest.drop { $0 != last.inode }), last.index + 1)
        }
    }

    /// Like the action `create`, but copies the chunks in `hidden`. Returns the new inode.
    func clone(
        _ source: Attributes, to place: NamePlace, copying hidden: [UInt32],
        _ progress: ToolProgress
    ) throws -> InodeID {
        let both = OpenOptions(read: true, write: true)
        let (nameless, _) = try fileSystem.create(
            place.parent, [], mode: 0o600, user: source.user, group: source.group, exclusive: true,
            options: both)
        defer { fileSystem.release(nameless) }
        let inode = nameless.inode
        try clone([CloneItem(source.inode, .shareWithoutHidden, inode)], progress)
        let (original, _) = try fileSystem.open(source.inode, options: OpenOptions(read: true))
        defer { fileSystem.release(original) }
        // The open fetches the new size and layout.
        let (target, _) = try fileSystem.open(inode, options: both)
        defer { fileSystem.release(target) }
        for index in hidden {
            try progress.check()
            try copyChunk(index, of: source, original, to: target)
        }
        try fileSystem.flush(target)
        // An immutable or append-only file could not get its name.
        if !source.isFlagged {
            try clone([CloneItem(source.inode, .copyAttributes, inode)], ToolProgress())
        }
        _ = try fileSystem.link(inode, place.parent, place.name)
        return inode
    }

    /// Holes stay holes.
    private func copyChunk(
        _ index: UInt32, of source: Attributes, _ original: OpenFile, to target: OpenFile
    ) throws {
        let isSparse = source.flags.contains(.sparse)
        let layers = isSparse ? try fileSystem.blockSources(of: source.inode, index: index) : nil
        let buffer = UnsafeMutableRawBufferPointer.allocate(
            byteCount: Limits.block, alignment: Limits.page)
        defer { buffer.deallocate() }
        for block in 0..<Limits.blocksPerChunk {
            let offset = UInt64(index) * UInt64(Limits.chunk) + UInt64(block * Limits.block)
            guard offset < source.size else { break }
            if let layers, layers[block] == nil { continue }
            let count = try fileSystem.read(original, at: offset, into: buffer)
            guard count == min(UInt64(buffer.count), source.size - offset) else {
                throw FileError.io
            }
            try fileSystem.write(target, at: offset, .init(rebasing: buffer[..<count]))
        }
    }
}
