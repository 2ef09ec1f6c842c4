// Guests: each request shows permits of a leading master for the chunks that it is about (S13). Who
// has the cell's key needs none.

import Base
import Node
import Wire

/// What the masters said that permits are checked with.
struct PermitBook: Sendable {
    /// Secrets of so many leaders are taken: what one permitted holds under the next.
    private static let kept = 4
    /// The newest last.
    private var secrets: [PermitSecret] = []
    private var heard = Instant.zero
    /// The log time of the cell's last barrier; nil if none is known.
    private var lastBarrier: Timestamp?

    mutating func learn(_ secret: PermitSecret, now: Instant) {
        // A leader may not know yet that it is none; masters loaded from a dump count anew.
        let isOlder = secret.number < secrets.last?.number ?? 0
        if isOlder, now - heard < Limits.serverSilence { return }
        if isOlder { lastBarrier = lastBarrier.map { min($0, secret.time) } }
        secrets.removeAll { $0.number >= secret.number }
        secrets = secrets.suffix(Self.kept - 1) + [secret]
        heard = now
    }
    mutating func learn(barrier: Timestamp) {
        if barrier > lastBarrier ?? .zero { lastBarrier = barrier }
    }
    /// Whether the permit's chunk may have been frozen since the permit was issued (V10).
    func predatesBarrier(_ permit: Permit) -> Bool {
        lastBarrier.map { permit.until <= $0 + Limits.permitTime } ?? false
    }
    /// No leader was heard since the start.
    var isEmpty: Bool { secrets.isEmpty }
    /// The client keys that the leader listed last.
    var validKeys: ValidKeys { ValidKeys(ids: secrets.last?.keys ?? []) }

    func holds(_ permit: Permit, for holder: Permit.Holder, now: Instant) -> Bool {
        guard let last = secrets.last, last.keys.contains(holder.grant),
            last.time + (now - heard) < permit.until,
            let secret = secrets.last(where: { $0.number == permit.secret })
        else { return false }
        return permit.isProven(for: holder, by: secret)
    }
}

extension ChunkServerCore {
    /// Why a client may not do this with these chunks; nil: it may.
    mutating func refusal(
        _ asker: Asker, _ context: ChunkContext, _ chunks: some Sequence<ChunkID>, _ wanted: Rights
    ) -> ChunkStatus? {
        guard let grant = guests[asker.connection] else { return nil }
        if fences.contains(context.session) { return .fenced }
        if permits.isEmpty { return .notServing }
        let holder = Permit.Holder(grant: grant, session: context.session, set: context.set)
        var checked: ChunkID?
        for chunk in chunks where chunk != checked {
            guard let permit = context.permit(for: chunk), permit.rights.contains(wanted),
                permits.holds(permit, for: holder, now: now)
            else {
                unpermitted += 1
                return .unpermitted
            }
            // Nobody's fault, if the file was cut since.
            guard context.truncation <= permit.truncation,
                context.cuts.allSatisfy({ $0.truncation <= permit.truncation })
            else { return .unpermitted }
            // A read that carries cuts changes the chunk too.
            let changes =
                wanted.contains(.write) || !context.cuts.isEmpty && permit.rights.contains(.write)
            if changes, permits.predatesBarrier(permit) { return .unpermitted }
            checked = chunk
        }
        return nil
    }
}

extension ChunkContext {
    fileprivate func permit(for chunk: ChunkID) -> Permit? { permits.first { $0.chunk == chunk } }
    /// Of a request that was let in: whether its client may write. A guest's has a permit.
    func mayWrite(_ chunk: ChunkID) -> Bool { permit(for: chunk)?.rights.contains(.write) ?? true }
    /// Whether its cuts go through a chunk.
    var hasSoundCuts: Bool { cuts.allSatisfy { $0.size < UInt64(Limits.chunk) } }
}
