// The permits with which a restricted client accesses chunks (S13). Most arrive with the reply that
// names their chunk; the others are requested. A client with the cell key needs none.

package import Base
import Platform
package import Wire

/// The permits of one session. Safe from any thread.
package final class Permits: Sendable {
    /// The cache is emptied at this size. Missing permits are requested again.
    private static let most = 65_536
    private let known = Locked<[ChunkID: (permit: Permit, came: Instant)]>([:])

    package func learn(_ permits: [Permit]) {
        let now = BootClock.now()
        known.withLock { known in
            if known.count >= Self.most { known = [:] }
            for permit in permits { known[permit.chunk] = (permit, now) }
        }
    }
    /// Drops permits that a chunk server has refused.
    package func forget(_ chunks: [ChunkID]) {
        known.withLock { known in for chunk in chunks { known[chunk] = nil } }
    }
    /// Returns a permit that will still be valid when a server checks it.
    fileprivate func find(_ wanted: Rights, on chunk: ChunkID) -> Permit? {
        guard let (permit, came) = known.withLock({ $0[chunk] }) else { return nil }
        let isFresh = BootClock.now() - came < Limits.permitTime / 2
        return isFresh && permit.rights.contains(wanted) ? permit : nil
    }
}

extension MasterSession {
    /// The cached permits for a request on these chunks. Nil: they must be requested first.
    package func cachedPermits(
        _ wanted: Rights, on chunks: some Sequence<ChunkID>, _ session: ClientSession
    ) -> [Permit]? {
        guard isRestricted else { return [] }
        var permits: [Permit] = []
        for chunk in chunks where chunk != permits.last?.chunk {
            guard let permit = session.permits.find(wanted, on: chunk) else { return nil }
            permits.append(permit)
        }
        return permits
    }
}
