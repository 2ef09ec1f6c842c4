// Server-side copies of whole blocks, which do not pass through the client.

import Base
import ClientMetadata
import ClientPure
import ClientSessions
import Platform
import Wire

/// Sends copy requests to the primary of the target chunk.
struct ChunkCopier: Sendable {
    let metadata: MetadataClient
    let files: FileMetadata
    let replicas: ReplicaReader
    let flusher: Flusher
    let routes: SetRoutes
    let pool: ConnectionPool
    let cache: Monitor<BlockCache>

    /// Asks the target's primary to copy whole blocks. Returns the number of bytes, or 0 if a
    /// server-side copy is not possible. The caller has called `beginWrite` on the target.
    func copyOnServer(
        _ source: OpenInode, _ offset: UInt64, to target: OpenInode, _ start: UInt64,
        count: UInt64, _ deadline: Deadline
    ) throws(FileError) -> UInt64 {
        let block = UInt64(Limits.block)
        guard offset % block == 0, start % block == 0, count >= block else { return 0 }
        // A server copies from one layer only, and cannot withdraw a request before a barrier.
        let isPlain = [source, target].allSatisfy { node in
            node.inspect { $0.label.volume == .none && !$0.map.isLayered }
        }
        guard isPlain else { return 0 }
        // Earlier writes to the target must precede the copy.
        if target.hasUnsettledWrites { try flusher.settle(target, deadline) }
        let (from, to) = (FileBlock(at: offset), FileBlock(at: start))
        let left = Limits.blocksPerChunk - Int(max(from.blockInChunk, to.blockInChunk))
        let blocks = min(Int(count / block), left, CopyRequest.blocks)
        guard case .at(let place) = try files.source(of: from, in: source, deadline),
            !place.isChained
        else {
            return 0
        }
        let new = try files.allocate(to.chunk, of: target, deadline)
        guard let view = routes.view(of: new.set), let primary = SetRoutes.primary(of: view),
            let sourceView = routes.view(of: place.set),
            sourceView.configuration.members.contains(primary.disk),
            try metadata.permits(.read, on: [place.chunk], source.session, deadline) != nil,
            let writing = try metadata.permits(.write, on: [new.chunk], target.session, deadline)
        else { return 0 }
        let parts = target.inspect {
            (truncation: $0.map.truncation, cuts: $0.map.cuts(of: to.chunk))
        }
        let read = source.read(of: from, count: blocks, at: place)
        guard var old = replicas.source.request(for: read, in: source.session) else { return 0 }
        old.backupFrom = nil
        if let first = SetRoutes.primary(of: sourceView), first.disk != primary.disk {
            // A backup of the source must be as current as the source's primary is now.
            let target = ReplicaReader.Target(block: from, place: place, node: source)
            let answers = try replicas.ask([target], count: 0, from: [first], deadline) {
                $1.last?.number
            }
            guard case .content(let number) = answers[0] else { return 0 }
            old.backupFrom = number
        }
        let request = CopyRequest(
            context: ChunkContext(
                set: new.set, epoch: view.configuration.epoch, session: target.session.id,
                truncation: parts.truncation, cuts: parts.cuts, permits: writing,
                fenceVersion: target.session.fenceVersion),
            chunk: new.chunk, block: to.blockInChunk,
            fileEnd: max(target.size, start + UInt64(blocks) * block),
            modified: metadata.masters.writeTime(), source: old)
        let call = ReplicaCall(request.frame(), to: primary)
        guard parts.cuts.isEmpty, let reply = try pool.write([call], until: deadline)[0],
            reply.status == .done
        else { return 0 }
        routes.numbers { $0.wrote(new.set, reply.number) }
        let copied = UInt64(blocks) * block
        target.note { state in
            for index in 0..<UInt32(blocks) {
                let block = FileBlock(rawValue: to.rawValue + index)
                state.reads.poison(block)
                cache.withLock { $0.remove(target.inode, block) }
            }
            state.writes.noteWrite(start..<start + copied, known: state.attributes.size)
        }
        return copied
    }
}
