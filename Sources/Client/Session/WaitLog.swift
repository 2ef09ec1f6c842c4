// Logs the server for which a request waits, and the reason, while it is still waiting.

package import Base
package import Logging
import Platform

package let clientLog = Logger(label: "martlet.client")

package final class WaitLog: Sendable {
    private static let threshold = Interval.seconds(3)
    /// The interval between two lines about the same server.
    private static let repetition = Interval.seconds(15)

    private let logged = Locked(RecentTable<String, Instant>(generation: 1_024))

    /// Called after each failed attempt of a request that began at `since`.
    package func note(
        _ request: @autoclosure () -> String, since: Instant, for server: @autoclosure () -> String,
        _ reason: @autoclosure () -> String
    ) {
        let now = BootClock.now()
        guard now - since >= Self.threshold else { return }
        let server = server()
        let isDue = logged.withLock { logged in
            if let last = logged[server], now - last < Self.repetition { return false }
            logged.set(server, to: now)
            return true
        }
        guard isDue else { return }
        let seconds = (now - since).wholeSeconds
        let text = "waiting: \(request()) has waited \(seconds) s for \(server): \(reason())"
        clientLog.warning("\(text)")
    }
}

extension PeerAddress {
    /// The address for a log line.
    package var logText: String { network.isEmpty ? socket : network }
}
