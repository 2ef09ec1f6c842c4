// Gives a new chunk another replica set, after its own has refused data (K60).
//
// The masters count nothing beyond a file's size as content, and its writers keep that data until
// the size is committed. The new truncation number makes them write it again.

package import Base

extension FileTree {
    /// The caller has checked that the set accepts the chunk. Throws noSpace if the file's size
    /// reaches into the chunk.
    mutating func reallocate(_ old: LayoutChunk, in set: SetID) throws(FileError) -> Outcome {
        let (inode, index) = (old.chunk.inode, old.chunk.index)
        let slot = try fileSlot(inode)
        if isPlaced(old) {
            let start = UInt64(index) * UInt64(Limits.chunk)
            guard inodes[slot].size <= start else { throw .noSpace }
            // A thaw may raise the number too.
            guard inodes[slot].truncation < .max - 1 else { throw .tooLarge }
            // No truncation stays pending at the boundary of a chunk, so none can be too many.
            guard try discardContent(slot, from: start) else { return .retry }
            _ = try allocate(inode, index, [set], at: [0])
        }
        return .opened(attributes(slot), headLayout(slot))
    }

    /// Whether the chunk is still a part of its file.
    package func isPlaced(_ place: LayoutChunk) -> Bool {
        let inode = place.chunk.inode
        guard let slot = try? fileSlot(inode) else { return false }
        return chunks.chunk(place.chunk.index, of: inode, inodes[slot]) == place
    }
}
