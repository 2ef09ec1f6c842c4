// The recent slow requests to servers. The log line for a slow call lists them to show where the
// time went; the servers' logs continue from there to their disks.

package import Base
import Platform
import Wire

package enum SlowRequests {
    private struct Entry {
        var text: String
        var since: Instant
        var end: Instant
    }
    /// Faster requests are not recorded.
    private static let least = Interval.milliseconds(100)
    private static let bound = 64
    private static let entries = Locked<[Entry]>([])

    /// Called when a request has completed or failed.
    static func note(_ frame: Frame, to whom: PeerAddress, since: Instant) {
        guard BootClock.now() - since >= least else { return }
        let name = RequestNames.all[RequestNames.number(of: frame)]
        guard !RequestNames.isPatient(name) else { return }
        note("\(name) at \(whom.logText)", since: since)
    }

    /// Records a wait that has just ended. It may consist of many requests that failed quickly.
    package static func note(_ text: String, since: Instant) {
        let end = BootClock.now()
        guard end - since >= least else { return }
        entries.withLock { entries in
            if entries.count == bound { entries.removeFirst() }
            entries.append(Entry(text: text, since: since, end: end))
        }
    }

    /// Describes the slow requests since a time, slowest first.
    package static func text(since: Instant) -> String {
        let meanwhile = entries.withLock { $0 }.filter { $0.end > since }
            .sorted { $0.end - $0.since > $1.end - $1.since }
        guard !meanwhile.isEmpty else { return "no server was slow" }
        return meanwhile.prefix(4).map { entry in
            "\(entry.text) \((entry.end - entry.since).nanoseconds / 1_000_000) ms"
        }.joined(separator: ", ")
    }
}
