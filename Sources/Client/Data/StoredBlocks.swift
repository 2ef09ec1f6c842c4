// Reads that ask how the blocks of an open file are stored: their sizes, holes and copies.

package import Base
import ClientPure
package import ClientSessions

extension ChunkReader {
    /// The number of chunks examined for one file (64 GiB). The rest counts as fully stored.
    private static let countedChunks: UInt64 = 1_024
    /// The blocks whose copies are read in one round trip.
    private static let comparedBlocks = 64
    /// A block of zeros compresses to fewer bytes than this.
    private static let storedZeros: UInt32 = 1_024

    /// The stored bytes of one replica of a file. Unless `isFinal`, they include unsent writes.
    package func storedBytes(of node: OpenInode, size: UInt64, _ deadline: Deadline)
        throws(FileError) -> (bytes: UInt64, isFinal: Bool)
    {
        let unsent = node.inspect { $0.buffer.bytes - $0.buffer.unsettledBytes }
        var bytes = UInt64(unsent)
        let chunk = UInt64(Limits.chunk)
        for index in 0..<min((size + chunk - 1) / chunk, Self.countedChunks) {
            let stored = try replicas.stored(UInt32(index), of: node, deadline)
            bytes += stored?.reduce(0) { $0 + UInt64($1) } ?? 0
        }
        bytes += size - min(size, Self.countedChunks * chunk)
        return (min(bytes, size), unsent == 0)
    }

    /// The first offset in a range that lies in a hole, or in data. All writes must be stored.
    package func seek(
        in node: OpenInode, _ range: Range<UInt64>, toHole: Bool, _ deadline: Deadline
    ) throws(FileError) -> UInt64? {
        let chunk = UInt64(Limits.chunk)
        var position = range.lowerBound
        while position < range.upperBound {
            let index = UInt32(position / chunk)
            let found = try replicas.stored(index, of: node, deadline)
            let end = min(range.upperBound, (UInt64(index) + 1) * chunk)
            while position < end {
                let block = FileBlock(at: position)
                let stored = found?[Int(block.blockInChunk)] ?? 0
                if try isHole(block, stored: stored, of: node, deadline) == toHole {
                    return position
                }
                position = found == nil ? end : block.next.offset
            }
        }
        return nil
    }

    /// Whether a block with this stored size contains only zeros.
    private func isHole(
        _ block: FileBlock, stored: UInt32, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> Bool {
        guard stored > 0 else { return true }
        guard stored < Self.storedZeros else { return false }
        let content = try replicas.readFromAnyReplica(block, of: node, deadline)
        return content?.allSatisfy { $0 == 0 } ?? false
    }

    /// Reads every copy of each stored block of the files. `body` also receives the index of the
    /// file. `deadline` returns that for one round of reads.
    package func compareCopies(
        of nodes: [OpenInode], deadline: @escaping @Sendable () -> Deadline,
        _ body: (Int, BlockCopies) -> Void
    ) throws(FileError) {
        files.resolveTogether(nodes, deadline())
        var round: [(file: Int, block: ReplicaReader.Target)] = []
        func compare() throws(FileError) {
            let found = try replicas.copies(of: round.map(\.block), deadline)
            for case (let item, let copies?) in zip(round, found) { body(item.file, copies) }
            round = []
        }
        for (index, node) in nodes.enumerated() {
            for offset in stride(from: 0, to: node.size, by: Limits.block) {
                let block = FileBlock(at: offset)
                guard case .at(let place) = try files.source(of: block, in: node, deadline()) else {
                    continue
                }
                round.append((index, .init(block: block, place: place, node: node)))
                if round.count == Self.comparedBlocks { try compare() }
            }
        }
        try compare()
    }
}
