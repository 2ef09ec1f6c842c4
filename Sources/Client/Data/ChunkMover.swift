// Moves a new chunk to another replica set when a full disk refuses its data (K60).
//
// The masters discard the chunk and raise the truncation number. The file's buffer then repeats its
// unsettled writes, as after a truncation by another client.
//
// Invariants:
//  1. No chunk moves while the buffer has data that a call has reported as stored, and no call
//     reports any during a move.
//  2. A move has no timeout, because a late one could discard data that was synced meanwhile.

import Base
import ClientMetadata
import ClientPure
import ClientSessions
import Platform

struct ChunkMover: Sendable {
    private enum Start { case ready, outdated, impossible }

    let metadata: MetadataClient

    /// Whether `move` can help this write. Does not block.
    static func mayHelp(_ job: WriteJob) -> Bool {
        job.node.inspect { $0.map.truncation != job.truncation || $0.isNew(chunk: job.block.chunk) }
    }

    /// Returns true if the write is outdated now, and false if its chunk stays in `set`.
    func move(_ job: WriteJob, from set: SetID, until ending: Cancellation) -> Bool {
        let (node, deadline) = (job.node, Deadline(at: nil, cancellation: ending))
        do throws(FileError) {
            guard try metadata.masters.isUpgraded(in: job.session, deadline) else { return false }
            let start: Start = try node.wait(deadline) { Self.begin(job, &$0) }
            guard start == .ready else { return start == .outdated }
            defer { node.change { $0.writes.endMove() } }
            while let pause = node.note({ $0.writes.attemptMove(of: job.block.chunk) }) {
                try deadline.pause(pause)
                let moved = try metadata.grants.withoutDependencies(in: job.session, deadline) {
                    () throws(FileError) in try reallocate(job, from: set, deadline)
                }
                guard let (file, layout) = moved else { continue }
                node.change { $0.adoptMove(file, layout) }
                return layout.truncation != job.truncation
            }
            return false
        } catch {
            return job.session.isDead
        }
    }

    /// Returns nil until write-back has settled the stored data of earlier chunks. A repetition
    /// of that data could meet a full disk too.
    private static func begin(_ job: WriteJob, _ state: inout InodeState) -> Start? {
        if job.session.isDead || state.map.truncation != job.truncation { return .outdated }
        if state.buffer.isStranded { return .outdated }
        guard state.isNew(chunk: job.block.chunk) else { return .impossible }
        guard state.buffer.arrivedEnd == 0, state.writes.beginMove() else { return nil }
        return .ready
    }

    /// Returns nil if the leader has no other set yet. Errors: noSpace, stale, io, interrupted.
    private func reallocate(_ job: WriteJob, from set: SetID, _ deadline: Deadline)
        throws(FileError) -> (Attributes, Layout)?
    {
        let change = Change.reallocate(LayoutChunk(chunk: job.extent.chunk, set: set))
        return try metadata.grants.changeAtMasters(job.node.inode, deadline) {
            () throws(FileError) -> (Attributes, Layout)? in
            let outcome = try metadata.change(change, in: job.session, deadline)
            guard case .opened(let file, let layout) = outcome else { return nil }
            return (file, layout)
        }
    }
}
