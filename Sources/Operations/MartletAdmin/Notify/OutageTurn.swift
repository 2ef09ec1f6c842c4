// When a notifier reports that it reaches no leader. Notifiers cannot agree without a quorum, so
// each one tries the hosts that ranked before it, and waits longer for each that runs.

package import Base
import Platform
package import Transport

package enum OutageTurn {
    /// The waits behind no, one, two and three running hosts. Behind more, a notifier stays silent.
    private static let waits: [Interval] = [20, 300, 3_600, 86_400].map(Interval.seconds)
    /// A host whose server has stopped may have lost its notifier too, so the first few such hosts
    /// cause only a short wait.
    private static let doubtfulHosts = 4
    private static let batch = 64

    /// No notifier reports a shorter outage. An election takes a few seconds.
    package static var shortest: Interval { waits[0] }

    /// The length of the outage after which to report it; nil for never.
    package static func wait(behind hosts: [PortState]) -> Interval? {
        let closed = hosts.count { $0 == .closed }
        let running = hosts.count { $0 == .open } + max(0, closed - doubtfulHosts)
        guard running < waits.count else { return nil }
        return waits[running] + .seconds(2) * Int64(min(closed, doubtfulHosts))
    }

    /// Tries the addresses in order, until the others can make no difference.
    package static func wait(behind addresses: [String]) -> Interval? {
        var (states, rest) = ([PortState](), addresses[...])
        while !rest.isEmpty, wait(behind: states) != nil {
            let next = Array(rest.prefix(states.isEmpty ? 2 * waits.count : batch))
            rest = rest.dropFirst(next.count)
            states += inParallel(next, threads: next.count) {
                PeerAddress(network: $0, socket: "", machine: "").portState(within: .seconds(1))
            }
        }
        return wait(behind: states)
    }
}
