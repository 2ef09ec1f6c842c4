// The sessions that have got write permits, by file. The clone of a live file voids only theirs.
//
// Neighbouring inodes share an entry, because a client creates its files in runs. A session can
// therefore count as a holder without being one.

import Base

struct PermitHolders: Sendable {
    struct Holder: Sendable {
        let session: SessionID
        let key: UInt64
        /// The start of its last permit.
        var start: Timestamp
    }
    private static let inodesPerEntry: UInt64 = 64

    private var entries: [UInt64: [Holder]] = [:]

    /// A permit names a chunk, so it is recorded under the file that the chunk was written for.
    func holders(of chunks: [LayoutChunk]) -> [Holder] {
        Set(chunks.map { $0.chunk.inode.slot / Self.inodesPerEntry }).sorted()
            .flatMap { entries[$0] ?? [] }
    }

    mutating func record(_ new: Holder, of file: InodeID) {
        func update(_ holders: inout [Holder]) {
            guard let known = holders.firstIndex(where: { $0.session == new.session }) else {
                return holders.append(new)
            }
            holders[known].start = new.start
        }
        update(&entries[file.slot / Self.inodesPerEntry, default: []])
    }

    mutating func forget(through oldest: Timestamp) {
        entries = entries.compactMapValues { holders in
            let rest = holders.filter { $0.start > oldest }
            return rest.isEmpty ? nil : rest
        }
    }
}
