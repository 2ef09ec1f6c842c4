// Finds the replicas of a set, and orders them by their health.

package import Base
package import ClientPure
import Logging
import Platform

package final class SetRoutes: Sendable {
    /// A disk that did not reply is tried last for this long.
    private static let suspicion = Interval.seconds(5)

    private let masters: MasterSession
    private let reachability: Reachability
    private let suspectUntil = Monitor<[DiskID: Instant]>([:])
    /// Orders the backups differently in each client, so that they share a failed primary's reads.
    private let salt = Host.random()

    package init(masters: MasterSession, reachability: Reachability) {
        self.masters = masters
        self.reachability = reachability
    }

    package func view(of set: SetID) -> SetView? { masters.sets.view(of: set) }
    package func numbers<Value>(_ body: (inout CommittedNumbers) -> Value) -> Value {
        masters.sets.numbers(body)
    }

    /// Updates the views of sets from the masters.
    package func refresh(_ sets: [SetID], _ deadline: Deadline) throws(FileError) {
        let asked = BootClock.now()
        masters.sets.learn(try fetch(sets, deadline), asked: asked)
    }

    /// Like `refresh`, but keeps the known views if the leader does not reply within `limit`.
    package func refresh(_ sets: [SetID], within limit: Interval, _ deadline: Deadline) {
        do throws(FileError) {
            try refresh(sets, Deadline(deadline.bounded(limit)))
        } catch {
            clientLog.debug("cannot refresh the routes of sets \(sets): \(error)")
        }
    }

    /// The number of replica sets whose views always fit one frame.
    package static let pageLength = 128

    package func fetch(_ sets: [SetID], _ deadline: Deadline) throws(FileError) -> [SetView] {
        var views: [SetView] = []
        for start in stride(from: 0, to: sets.count, by: Self.pageLength) {
            views += try masters.ask(.sets(Array(sets[start...].prefix(Self.pageLength))), deadline)
        }
        return views
    }

    /// Records whether a disk has failed to reply in time.
    package func suspect(_ disk: DiskID, _ isSuspect: Bool) {
        suspectUntil.withLock { $0[disk] = isSuspect ? BootClock.now() + Self.suspicion : nil }
    }

    /// The replicas in the order to read from: the primary first, unless it is down or suspect.
    package func readers(of view: SetView) -> [DiskLocation] {
        let primary = view.configuration.primary
        let ranked = view.locations.map { location in
            let order = (location.disk.rawValue ^ salt) &* 0x9E37_79B9_7F4A_7C15
            return (penalty(of: location) + (location.disk == primary ? 0 : 1), order, location)
        }
        return ranked.sorted { ($0.0, $0.1) < ($1.0, $1.1) }.map { $0.2 }
    }
    /// Whether a replica is up, reachable and not suspect.
    package func isHealthy(_ location: DiskLocation) -> Bool { penalty(of: location) == 0 }

    private func penalty(of location: DiskLocation) -> Int {
        let until = suspectUntil.withLock { $0[location.disk] }
        let isSuspect = until.map { $0 > BootClock.now() } ?? false
        let isUp = location.isUp && !reachability.isUnreachable(location.server)
        return (isUp ? 0 : 4) + (isSuspect ? 2 : 0)
    }

    package static func primary(of view: SetView) -> DiskLocation? {
        view.locations.first { $0.disk == view.configuration.primary }
    }
}
