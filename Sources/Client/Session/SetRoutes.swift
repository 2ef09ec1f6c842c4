// The last known locations of replica sets, and the disks that are currently slow.
// Invariant: an older configuration never replaces a newer one (C1).

import Base
import Caching
import Platform
import Wire

/// The client's table of replica sets.
final class SetRoutes: Sendable {
    /// A disk that did not reply is tried last for this long.
    private static let suspicion = Interval.seconds(5)

    private struct State {
        var sets: [SetID: SetView] = [:]
        var numbers = CommittedNumbers()
        var suspectUntil: [DiskID: Instant] = [:]
    }
    private let masters: MasterSession
    private let reachability: Reachability
    private let state = Monitor(State())

    init(masters: MasterSession, reachability: Reachability) {
        self.masters = masters
        self.reachability = reachability
    }

    /// Applies views from a reply of the masters. `asked` is the send time, if the query was for
    /// the sets alone.
    func learn(_ views: [SetView], asked: Instant = .zero) {
        guard !views.isEmpty else { return }
        state.withLock { state in
            for view in views {
                let set = view.configuration.set
                state.numbers.learn(set, view.number, asked: asked)
                let known = state.sets[set]?.configuration.epoch
                if let known, known > view.configuration.epoch { continue }
                state.sets[set] = view
            }
        }
    }
    /// Accesses the committed record numbers of the sets.
    func numbers<Value>(_ body: (inout CommittedNumbers) -> Value) -> Value {
        state.withLock { body(&$0.numbers) }
    }
    /// The cached view of a set.
    func view(of set: SetID) -> SetView? { state.withLock { $0.sets[set] } }

    /// Updates the views of sets from the masters.
    func refresh(_ sets: [SetID], _ deadline: Deadline) throws(FileError) {
        let asked = BootClock.now()
        learn(try fetch(sets, deadline), asked: asked)
    }

    /// The number of replica sets whose views always fit one frame.
    static let pageLength = 128

    func fetch(_ sets: [SetID], _ deadline: Deadline) throws(FileError) -> [SetView] {
        var views: [SetView] = []
        for start in stride(from: 0, to: sets.count, by: Self.pageLength) {
            let query = MetadataQuery.sets(Array(sets[start...].prefix(Self.pageLength)))
            guard case .sets(let page) = try masters.sendQuery(query, deadline) else { throw .io }
            views += page
        }
        return views
    }

    /// Records whether a disk has failed to reply in time.
    func suspect(_ disk: DiskID, _ isSuspect: Bool) {
        state.withLock { state in
            let until = BootClock.now() + Self.suspicion
            state.suspectUntil[disk] = isSuspect ? until : nil
        }
    }

    /// The replicas in the order to read from: the primary first, unless it is down or suspect.
    func readers(of view: SetView) -> [DiskLocation] {
        let now = BootClock.now()
        let primary = view.configuration.primary
        let unreachable = reachability.unreachable
        let ranked = state.withLock { state in
            view.locations.enumerated().map { index, location in
                let isSuspect = state.suspectUntil[location.disk].map { $0 > now } ?? false
                let isUp = location.isUp && !unreachable.contains(location.server)
                let penalty = (isUp ? 0 : 4) + (isSuspect ? 2 : 0)
                return (penalty + (location.disk == primary ? 0 : 1), index, location)
            }
        }
        return ranked.sorted { ($0.0, $0.1) < ($1.0, $1.1) }.map { $0.2 }
    }
    /// The location of a set's primary.
    static func primary(of view: SetView) -> DiskLocation? {
        view.locations.first { $0.disk == view.configuration.primary }
    }
}
