// Keeps reads and writes away from chunks whose data may not be what was synced (L2).
//
// Invariant: a clearance holds for one epoch of the chunk's set, because each loss begins with a
// new epoch (L3).
import Base
import ClientMetadata
import ClientPure
import ClientSessions
import Platform
import Wire

final class Clearances: Sendable {
    private let metadata: MetadataClient
    private let routes: SetRoutes
    private let cleared = Locked(RecentTable<LayoutChunk, Epoch>(generation: 4_096))

    init(metadata: MetadataClient, routes: SetRoutes) {
        (self.metadata, self.routes) = (metadata, routes)
    }

    /// Whether the chunk may be used with this view of its set.
    @inline(__always) func allows(_ chunk: ChunkID, in view: SetView) -> Bool {
        guard view.isDoubted else { return true }
        let place = LayoutChunk(chunk: chunk, set: view.configuration.set)
        return cleared.withLock { $0.use(place) } == view.configuration.epoch
    }

    /// Asks the leader if that is necessary. Errors: interrupted, timedOut.
    func verdict(on place: LayoutChunk, _ deadline: Deadline) throws(FileError) -> ChunkVerdict {
        guard let view = routes.view(of: place.set), !allows(place.chunk, in: view) else {
            return .intact
        }
        guard
            case .verdicts(let verdicts) = try metadata.ask(.volume(.verdicts([place])), deadline),
            let verdict = verdicts.first
        else { throw .io }
        if verdict == .intact { cleared.withLock { $0.set(place, to: view.configuration.epoch) } }
        return verdict
    }

    /// Waits for the verdict. Errors: io (the chunk is doubtful or lost), interrupted, timedOut.
    func require(_ place: LayoutChunk, _ deadline: Deadline) throws(FileError) {
        var retry = RetryPolicy(deadline: nil)
        while case let verdict = try verdict(on: place, deadline), verdict != .intact {
            guard verdict == .pending else { throw .io }
            try deadline.pause(retry.next(now: BootClock.now()) ?? Limits.retryLast)
        }
    }
}
