// What a master's shell observes about other processes, for `martlet health`.

import Base
import Transport
import Wire

struct HostWatch {
    /// A refused process retries more often than this.
    private static let memory = Interval.seconds(15)
    private static let refusalLimit = 256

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

    mutating func expire(now: Instant) { refusals.removeAll { now - $0.at >= Self.memory } }
}
