// Queries for the audit after a metadata restore (decision 0014).

package import Base

/// A file that still refers to chunks from before the last restore.
package struct RestoredFile: Sendable {
    package var inode: InodeID
    package var size: UInt64
    package var changed: Timestamp
    package var truncation: UInt32
    package var isSparse: Bool
    /// False for files of release 7078c47, which may have holes without being marked sparse.
    package var tracksHoles: Bool
    /// Those that begin within the file; never empty.
    package var chunks: [LayoutChunk]
}

extension Namespace {
    /// Truncation numbers and chunk versions below this predate the last restore; 0 without one.
    package var restoredBelow: UInt32 { load?.truncations ?? 0 }
    package var inodeSlots: Range<Int> { 1..<inodes.lastSlot + 1 }

    package func restoredFile(at slot: Int) -> RestoredFile? {
        let record = inodes[slot]
        guard record.kind == .file, record.links > 0, record.size > 0 else { return nil }
        let count = UInt32((record.size - 1) / UInt64(Limits.chunk) + 1)
        let bound = restoredBelow
        let chunks = layout(slot, first: 0, count: count).chunks.filter { $0.chunk.version < bound }
        guard !chunks.isEmpty else { return nil }
        return RestoredFile(
            inode: inodes.id(slot), size: record.size, changed: record.changed,
            truncation: record.truncation, isSparse: record.flags.contains(.sparse),
            tracksHoles: record.born != .zero, chunks: chunks)
    }

    /// One path for each inode, empty if it has none within `limit` bytes. Scans each directory
    /// on these paths once.
    package func paths(of wanted: [InodeID], limit: Int) -> [[UInt8]] {
        var children: [InodeID: Set<InodeID>] = [:]
        for var inode in wanted {
            while let parent = directory(containing: inode),
                children[parent, default: []].insert(inode).inserted
            {
                inode = parent
            }
        }
        var names: [InodeID: [UInt8]] = [:]
        for (parent, inside) in children {
            guard let slot = inodes.find(parent) else { continue }
            for entry in directory(slot).entries.entries(of: inside) {
                names[entry.inode] = entry.name
            }
        }
        return wanted.map { start in
            var (inode, path) = (start, [UInt8]())
            while path.count <= limit, let name = names[inode],
                let parent = directory(containing: inode)
            {
                path = [UInt8(ascii: "/")] + name + path
                inode = parent
            }
            return inode == .root && path.count <= limit ? path : []
        }
    }

    private func directory(containing inode: InodeID) -> InodeID? {
        guard inode != .root, let slot = inodes.find(inode) else { return nil }
        if inodes[slot].kind == .directory { return InodeID(rawValue: inodes[slot].place) }
        return home(of: inode) ?? homes(of: inode).first?.place.directory
    }
}
