// The clients that are connected to one disk. A client with a client key must present a permit of
// the leader for each chunk (S13). A client with the cell key needs no permit.

import Base
import Wire

/// The connection and the request that a reply belongs to.
struct Asker: Hashable, Sendable {
    var connection: ConnectionID
    var request: UInt64
    /// The pages that a `PageRequest` wants of its block.
    var pages: Range<Int>?
}

/// A request that writes blocks which it first reads from this disk.
enum LocalCopy: Sendable {
    case blocks(CopyRequest)
    /// The write that follows the fill, and the layer that supplies it.
    case fill(WriteRequest, from: ChunkLayer)

    /// The reply if the blocks cannot be read.
    var refusal: ChunkStatus { if case .fill = self { .damaged } else { .notServing } }
}

/// The keys, open requests and usage of clients.
struct ClientTable: Sendable {
    var permits = PermitBook()
    private(set) var usage = ClientUse()
    /// The number of requests that were refused for lack of a valid permit.
    private(set) var unpermitted: UInt64 = 0
    private var keys: [ConnectionID: UInt64] = [:]
    private var openRequests: [ConnectionID: Int] = [:]
    /// The server-side copies that are reading their source blocks.
    private var copies: [Asker: LocalCopy] = [:]

    mutating func authenticate(_ connection: ConnectionID, key: UInt64) { keys[connection] = key }
    func hasCellKey(_ asker: Asker) -> Bool { keys[asker.connection] == nil }
    func tenant(of asker: Asker, _ context: ChunkContext) -> Tenant {
        Tenant(key: keys[asker.connection] ?? 0, client: context.session.rawValue)
    }
    mutating func noteUse(by asker: Asker, _ session: SessionID, bytes: Int) {
        usage.add(session, key: keys[asker.connection] ?? 0, bytes: bytes)
    }
    mutating func noteUnpermitted() { unpermitted += 1 }

    mutating func disconnect(_ connection: ConnectionID) {
        (openRequests[connection], keys[connection]) = (nil, nil)
        copies = copies.filter { $0.key.connection != connection }
    }

    /// Opens a request. Returns false if its connection has reached the limit (S10).
    mutating func admit(_ asker: Asker) -> Bool {
        let open = openRequests[asker.connection, default: 0]
        guard open < Limits.requestsPerConnection else { return false }
        openRequests[asker.connection] = open + 1
        return true
    }
    mutating func finish(_ asker: Asker) {
        guard let open = openRequests[asker.connection], open > 0 else { return }
        openRequests[asker.connection] = open - 1
    }

    /// Bounds the memory of the writes that wait for a local read (S10).
    var hasRoomForCopy: Bool { copies.count < 256 }
    mutating func beginCopy(_ copy: LocalCopy, for asker: Asker) { copies[asker] = copy }
    mutating func takeCopy(of asker: Asker) -> LocalCopy? { copies.removeValue(forKey: asker) }

    /// Checks the permits of a request. Returns nil if the access is allowed.
    mutating func refusal(
        _ asker: Asker, _ context: ChunkContext, _ chunks: some Sequence<ChunkID>, _ wanted: Rights,
        _ fences: borrowing Fences, now: Instant
    ) -> ChunkStatus? {
        guard let key = keys[asker.connection] else { return nil }
        if fences.contains(context.session) { return .fenced }
        if permits.isEmpty || permits.lacksKeyChanges { return .notServing }
        let holder = Permit.Holder(key: key, session: context.session, set: context.set)
        var checked: ChunkID?
        for chunk in chunks where chunk != checked {
            guard let permit = context.permit(for: chunk), permit.rights.contains(wanted),
                permits.holds(permit, for: holder, now: now)
            else {
                unpermitted += 1
                return .unpermitted
            }
            // A later truncation is not the fault of the client, so it is not counted.
            guard context.truncation <= permit.truncation,
                context.cuts.allSatisfy({ $0.truncation <= permit.truncation })
            else { return .unpermitted }
            // A read that carries cuts changes the chunk too.
            let changes =
                wanted.contains(.write) || !context.cuts.isEmpty && permit.rights.contains(.write)
            if changes, permits.voided.contains(permit, of: holder.session) { return .unpermitted }
            checked = chunk
        }
        return nil
    }
}

extension ChunkContext {
    func permit(for chunk: ChunkID) -> Permit? { permits.first { $0.chunk == chunk } }
    /// Whether an authorized request may write. Only the cell key is accepted without a permit.
    func mayWrite(_ chunk: ChunkID) -> Bool { permit(for: chunk)?.rights.contains(.write) ?? true }
    /// Whether every truncation offset lies within a chunk.
    var hasSoundCuts: Bool { cuts.allSatisfy { $0.size < UInt64(Limits.chunk) } }
}
