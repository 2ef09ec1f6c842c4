// What a guest may do with chunks, as the masters said last (S13). Most permits come with the
// answer that names their chunk; the others are asked for. Who has the cell's key needs none.

import Base
import Platform
import Synchronization
import Wire

/// The permits of one session. Safe from any thread.
final class Permits: Sendable {
    /// Of more chunks none is kept: what is missing is asked for again.
    private static let most = 65_536
    private let known = Mutex<[ChunkID: (permit: Permit, came: Instant)]>([:])

    func learn(_ permits: [Permit]) {
        let now = BootClock.now()
        known.withLock { known in
            if known.count >= Self.most { known = [:] }
            for permit in permits { known[permit.chunk] = (permit, now) }
        }
    }
    /// A chunk server did not take them.
    func forget(_ chunks: [ChunkID]) {
        known.withLock { known in for chunk in chunks { known[chunk] = nil } }
    }
    /// One that will still hold when it is shown.
    fileprivate func find(_ wanted: Rights, on chunk: ChunkID) -> Permit? {
        guard let (permit, came) = known.withLock({ $0[chunk] }) else { return nil }
        let isFresh = BootClock.now() - came < Limits.permitTime / 2
        return isFresh && permit.rights.contains(wanted) ? permit : nil
    }
}

extension MasterSession {
    /// What a request about these chunks has to show; nil: the masters have to be asked first.
    func cachedPermits(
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
