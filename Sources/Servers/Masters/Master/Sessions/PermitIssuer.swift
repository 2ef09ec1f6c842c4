// Signs the permits with which a client key accesses chunks (S13). Each leadership has its own
// secret, which the chunk servers receive with their orders.

import Base
import FileTree
import MasterState
import Supervisor
import Wire

struct PermitIssuer: Sendable {
    let secret: PermitSecret
    var ledger = PermitLedger()

    init(term: UInt64, masterSecret: [UInt8]) {
        let bytes = Digest(hmacOf: Array("\(term)".utf8), key: masterSecret).bytes
        secret = PermitSecret(number: term, bytes: bytes, time: .zero)
    }

    /// Adds permits for the chunks in a reply, and for the first chunks of a journal's new files.
    /// That saves the client a query.
    mutating func attach(
        to reply: MetadataReply, after change: Change? = nil, for session: SessionID,
        _ keyID: UInt64, _ writers: FileWriters,
        _ context: MasterContext
    ) -> MetadataReply {
        guard let key = context.metadata.keys.key(of: session), key.id == keyID else {
            return reply
        }
        if let chain = reply.chain {
            // A frozen chunk's ID does not identify its files. Use the rights on the queried file.
            let rights =
                writers.rights(
                    on: chain.layout.inode, with: key, by: session, context.metadata.tree) ?? []
            let frozen = chain.frozen.flatMap(\.parts).prefix(Permit.most - 1).map {
                sign(rights.subtracting(.write), on: $0, key, session, context)
            }
            return .permitted(
                issue(for: chain.layout.chunks.map(\.chunk), key, session, writers, context)
                    + frozen, reply)
        }
        if case .volume(.listings(let listings, _)) = reply {
            let permits = listings.flatMap(\.entries).compactMap { entry -> Permit? in
                guard let top = entry.top,
                    let rights = context.metadata.tree.rights(
                        on: entry.attributes.inode, with: key, by: session)
                else { return nil }
                return sign(rights, on: top, key, session, context)
            }
            return permits.isEmpty ? reply : .permitted(permits, reply)
        }
        let named: [LayoutChunk] =
            switch reply {
            case .outcome(.created(_, let layout)), .outcome(.opened(_, let layout)),
                .outcome(.layout(let layout)), .annotated(.created(_, let layout), _),
                .annotated(.opened(_, let layout), _):
                layout.chunks
            case .described(let found): found.layout?.chunks ?? []
            case .content(let page): page.names.flatMap { $0.layout?.chunks ?? [] }
            case .granted(let grants, _):
                grants.flatMap(\.content.names).flatMap { $0.layout?.chunks ?? [] }
            default: []
            }
        let begun = (change?.begunFiles ?? []).compactMap {
            try? context.metadata.tree.layout($0, first: 0, count: 1).chunks.first
        }
        let placed = (change?.placedFiles ?? []).compactMap {
            context.metadata.tree.placement(of: $0, by: session)
        }
        let chunks = (named + begun + placed).map(\.chunk)
        let permits = issue(for: chunks, key, session, writers, context)
        return permits.isEmpty ? reply : .permitted(permits, reply)
    }

    mutating func issue(
        for chunks: [ChunkID], _ key: ClientKey, _ session: SessionID, _ writers: FileWriters,
        _ context: MasterContext
    )
        -> [Permit]
    {
        chunks.prefix(Permit.most).compactMap { chunk in
            // The creation of a placed file records its permit in the ledger, under its volume.
            if let place = context.metadata.tree.placement(of: chunk.inode, by: session),
                place.chunk == chunk
            {
                let layer = ChunkLayer(top: place, truncation: chunk.version)
                return sign(.write, on: layer, key, session, context)
            }
            guard
                let layout = try? context.metadata.tree.layout(
                    chunk.inode, first: chunk.index, count: 1),
                let place = layout.chunks.first, place.chunk == chunk,
                var rights = writers.rights(
                    on: chunk.inode, with: key, by: session, context.metadata.tree)
            else { return nil }
            if !context.metadata.tree.isWritable(chunk.inode, by: session) { rights.remove(.write) }
            let layer = ChunkLayer(top: place, truncation: layout.truncation)
            return sign(rights, on: layer, key, session, context)
        }
    }

    private mutating func sign(
        _ rights: Rights, on layer: ChunkLayer, _ key: ClientKey, _ session: SessionID,
        _ context: MasterContext
    ) -> Permit {
        let holder = Permit.Holder(key: key.id, session: session, set: layer.set)
        if rights.contains(.write) { ledger.record(holder, writing: layer.chunk.inode, context) }
        return Permit(
            rights, on: layer.chunk, truncation: layer.bounds.truncation, for: holder,
            until: ledger.start(context) + Limits.permitTime, by: secret)
    }
}

extension MetadataReply {
    fileprivate var chain: ChunkChain? {
        switch self {
        case .volume(.chain(let chain)), .volume(.overlay(_, _, let chain)): chain
        default: nil
        }
    }
}

extension Change {
    /// The files to which a journal gives their first chunk.
    fileprivate var begunFiles: [InodeID] {
        guard case .journal(let entries) = self else { return [] }
        return entries.compactMap { entry in
            switch entry.change {
            case .create(let creation): creation.inode
            case .allocate(let inode, _, _): inode
            default: nil
            }
        }
    }
    /// The reserved inodes whose first chunk a journal places (K47).
    fileprivate var placedFiles: [InodeID] {
        guard case .journal(let entries) = self else { return [] }
        return entries.compactMap { entry in
            guard case .lock(let lock, _) = entry.change, lock.flavour == .placement else {
                return nil
            }
            return lock.inode
        }
    }
}
