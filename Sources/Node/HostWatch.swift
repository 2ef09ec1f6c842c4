// What a server's shell observes about its host and other processes, for `martlet health`
// and for the time of the log.

import Base
import Transport
import Wire

struct HostWatch {
    /// A refused process retries more often than this.
    private static let memory = Interval.seconds(15)
    private static let refusalLimit = 256
    private static let reportInterval = Interval.seconds(5)
    /// A receiver that was paused reads a report that is up to one interval old.
    private static let clockTolerance = reportInterval * 2

    /// The peers whose last report shows a fault.
    private(set) var faults: [PeerIdentity: HostFault] = [:]
    private var nextReport = Instant.zero
    /// The wall clocks of the other connected masters, as of this host's instant zero.
    private var clocks: [PeerIdentity: Timestamp] = [:]
    /// The latest of those times that a majority of the connected masters has reached, if this
    /// master's own clock is the fastest.
    private var majorityClock: Timestamp?
    private var refusals: [(release: OlderRelease, at: Instant)] = []

    /// The processes that were recently refused for their release.
    var refused: [OlderRelease] { refusals.map(\.release) }

    mutating func noteRefusal(of caller: ProvenPeer, now: Instant) {
        let role = caller.identity.role
        // A client draws a new number for each attempt.
        let release = OlderRelease(
            role: role, node: role == .client ? 0 : caller.identity.node, version: caller.version,
            origin: caller.host, isRefused: true)
        if let index = refusals.firstIndex(where: { $0.release == release }) {
            refusals[index].at = now
        } else if refusals.count < Self.refusalLimit {
            refusals.append((release, now))
        }
    }

    mutating func isReportDue(now: Instant) -> Bool {
        guard now >= nextReport else { return false }
        nextReport = now + Self.reportInterval
        return true
    }

    /// Compares a report with the `wall` clock of this host.
    mutating func receive(_ report: HostReport, from peer: PeerIdentity, wall: Timestamp) {
        // Whole seconds cannot overflow, whatever the peer sends.
        let ahead = report.wall.nanoseconds / 1_000_000_000 - wall.nanoseconds / 1_000_000_000
        let skew = abs(ahead) > Self.clockTolerance.wholeSeconds ? ahead : 0
        guard skew != 0 || report.lacksInodes || !report.unusedDisks.isEmpty else {
            return clearFault(of: peer)
        }
        faults[peer] = HostFault(role: peer.role, node: peer.node, report: report, skew: skew)
    }

    /// Records the clock of another master; nil after its disconnection.
    mutating func noteClock(_ wall: Timestamp?, of master: PeerIdentity, now: Instant) {
        let range = Timestamp.zero...Timestamp(nanoseconds: .max / 2)
        clocks[master] = wall.flatMap { range.contains($0) ? $0 + (Instant.zero - now) : nil }
        majorityClock = clocks.isEmpty ? nil : clocks.values.sorted()[clocks.count / 2]
    }

    /// Replaces a wall time that is far ahead of most masters. The log's time never goes back, so
    /// one wrong clock would otherwise shift it for good (M14).
    func corrected(_ time: NodeTime) -> NodeTime {
        guard let others = majorityClock.map({ $0 + (time.now - Instant.zero) }),
            time.wall - others > Self.clockTolerance
        else { return time }
        return NodeTime(now: time.now, wall: others)
    }

    mutating func forget(_ peer: PeerIdentity) {
        clearFault(of: peer)
        if clocks[peer] != nil { noteClock(nil, of: peer, now: .zero) }
    }

    private mutating func clearFault(of peer: PeerIdentity) {
        // A removal would copy the table, which the core shares.
        if faults[peer] != nil { faults[peer] = nil }
    }

    mutating func expire(now: Instant) { refusals.removeAll { now - $0.at >= Self.memory } }
}
