// What a server's shell observes about its host and other processes, for `martlet health`.

import Base
import Transport
import Wire

struct HostWatch {
    /// A refused process retries more often than this.
    private static let memory = Interval.seconds(15)
    private static let refusalLimit = 256
    private static let reportInterval = Interval.seconds(5)

    /// The peers whose last report shows a fault.
    private(set) var faults: [PeerIdentity: HostFault] = [:]
    private var nextReport = Instant.zero
    private var didLogHang = false
    private var refusals: [(release: OlderRelease, at: Instant)] = []

    /// The processes that were recently refused for their release.
    var refused: [OlderRelease] { refusals.map(\.release) }

    mutating func noteRefusal(of caller: ProvenPeer, now: Instant) {
        let release = OlderRelease(
            role: caller.identity.role, node: caller.identity.node, version: caller.version,
            origin: caller.host, isRefused: true)
        if let index = refusals.firstIndex(where: { $0.release == release }) {
            refusals[index].at = now
        } else if refusals.count < Self.refusalLimit {
            refusals.append((release, now))
        }
    }

    /// A log that begins or ceases to hang is reported at once.
    mutating func isReportDue(logHangs: Bool, now: Instant) -> Bool {
        guard exchange(&didLogHang, with: logHangs) != logHangs || now >= nextReport else {
            return false
        }
        nextReport = now + Self.reportInterval
        return true
    }

    /// Compares a report with the `wall` clock of this host.
    mutating func receive(_ report: HostReport, from peer: PeerIdentity, wall: Timestamp) {
        // Whole seconds cannot overflow, whatever the peer sends.
        let ahead = report.wall.nanoseconds / 1_000_000_000 - wall.nanoseconds / 1_000_000_000
        let skew = abs(ahead) > Limits.clockTolerance.wholeSeconds ? ahead : 0
        guard skew != 0 || report.lacksInodes || report.logHangs || !report.unusedDisks.isEmpty
        else { return forget(peer) }
        faults[peer] = HostFault(role: peer.role, node: peer.node, report: report, skew: skew)
    }

    mutating func forget(_ peer: PeerIdentity) {
        // A removal would copy the table, which the core shares.
        if faults[peer] != nil { faults[peer] = nil }
    }

    mutating func expire(now: Instant) { refusals.removeAll { now - $0.at >= Self.memory } }
}
