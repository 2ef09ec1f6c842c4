// The part of copy_file_range that copies nothing: the target takes over whole chunks of the source
// (V34).
//
// Invariant: this client has no write in flight to a chunk that it freezes, and sends none there
// afterwards.

import Base
import ClientMetadata
import ClientPure
import ClientSessions
import Platform

extension FileEditor {
    /// Less data is copied faster than it is shared, and a copy is read faster.
    private static let leastShared: UInt64 = 1 << 20

    /// Shares a prefix of a range that both files have at the same offset. Returns its length, or 0
    /// if the caller must copy the next chunk. Errors: those of a write.
    func share(
        _ range: Range<UInt64>, of source: OpenFile, with target: OpenFile, _ deadline: Deadline
    ) throws(FileError) -> UInt64 {
        let (start, chunk) = (range.lowerBound, UInt64(Limits.chunk))
        var request = ChunkShare(
            source: source.inode, truncation: 0, target: target.inode, first: UInt32(start / chunk),
            end: min(range.upperBound, start + UInt64(ChunkShare.chunks) * chunk))
        let size = source.node.size
        guard start == request.start, request.isValid, size >= Self.leastShared,
            target.node.size <= start, !request.indexes(inSize: size).isEmpty,
            !locks.hasLost(source.id), !locks.hasLost(target.id),
            try metadata.masters.isUpgraded(deadline)
        else { return 0 }
        if let failure = target.takeWriteError() { throw failure }
        // A copy is allowed on open descriptors, whatever has become of the modes and the names.
        let refusals: [FileError] = [.notSupported, .accessDenied, .stale, .noSpace]
        do throws(FileError) {
            // The quota is checked before the source is frozen.
            data.gate.end(try data.gate.begin(target.node, .upTo(request.end), deadline))
            if !source.inode.isHistorical { try freeze(source.node, for: &request, deadline) }
            return try append(request, to: target.node, deadline) - start
        } catch {
            guard refusals.contains(error) else { throw error }
            return 0
        }
    }

    private func freeze(_ node: OpenInode, for request: inout ChunkShare, _ deadline: Deadline)
        throws(FileError)
    {
        // The turn keeps this client's writers away. The source needs no write lease.
        try node.beginWrite(deadline)
        defer { node.endWrite() }
        try data.flusher.settle(node, deadline)
        if try data.files.locate(request.first, of: node, deadline) != .absent {
            let (file, layout) = try change(.freezeSource(request), of: node, deadline)
            node.change { $0.adoptThaw(file, layout) }
        }
        request.truncation = node.inspect { $0.map.truncation }
    }

    /// Returns the new size of the target.
    private func append(_ request: ChunkShare, to node: OpenInode, _ deadline: Deadline)
        throws(FileError) -> UInt64
    {
        let turn = try data.gate.begin(node, .upTo(request.end), thaws: false, deadline)
        defer { data.gate.end(turn) }
        defer { node.recordSize() }
        if request.start > node.size { try prepareGap(in: node, upTo: request.start, deadline) }
        try data.flusher.settle(node, deadline)
        let (file, layout) = try change(.share(request), of: node, deadline)
        node.change { _ = $0.applyTruncation(file, layout, to: file.size) }
        return file.size
    }

    private func change(_ change: VolumeChange, of node: OpenInode, _ deadline: Deadline)
        throws(FileError) -> (Attributes, Layout)
    {
        // A later session would not have the write lease.
        let session = node.session
        let changed = try session.unlessEnded { () throws(FileError) in
            try grants.changeAtMasters(node.inode, deadline) { () throws(FileError) in
                let outcome = try metadata.change(.volume(change), in: session, deadline)
                guard case .opened(let file, let layout) = outcome else { throw .io }
                return (file, layout)
            }
        }
        guard case let result?? = changed else { throw .notSupported }
        return result
    }
}
