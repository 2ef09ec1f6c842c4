// The `martlet_health` metric of a master: the cached result of a health check.
//
// Invariants:
//  1. The check runs only when a scrape needs it, one at a time, and at most every five seconds.
//  2. A scrape waits at most half a second for it, and otherwise gets the previous result.

import Base
import Glibc
import MartletAdmin
import MartletKit
import Platform
import Transport
import Wire

final class WebHealthMetrics: Sendable {
    private struct Scrape: Sendable {
        var deadline: Instant
        var reply: @Sendable (WebReply) -> Void
    }
    private struct State {
        var text: [UInt8] = []
        var expires = Instant.zero
        var isRefreshing = false
        var waiting = 0
    }
    private static let waitingLimit = 16
    /// An expired result is withheld after this.
    private static let staleLimit = Interval.seconds(600)

    private let state = Locked(State())
    private let refreshes = JobQueue<Void>()
    private let scrapes = JobQueue<Scrape>()

    /// `health` runs the check, and may block. The threads last as long as the process.
    init(health: @escaping @Sendable () -> [Measure]) {
        NamedThread.detach("health") { [self] in
            while refreshes.take() != nil { refresh(health) }
        }
        NamedThread.detach("scrapes") { [self] in
            while let scrape = scrapes.take() {
                while BootClock.now() < scrape.deadline, state.withLock({ $0.isRefreshing }) {
                    usleep(10_000)
                }
                state.withLock { $0.waiting -= 1 }
                scrape.reply(cached)
            }
        }
    }

    /// Does not block.
    func answer(_ reply: @escaping @Sendable (WebReply) -> Void) {
        let now = BootClock.now()
        let waits = state.withLock { state in
            guard now >= state.expires, state.waiting < Self.waitingLimit else { return false }
            if !state.isRefreshing { refreshes.add(()) }
            state.isRefreshing = true
            state.waiting += 1
            return true
        }
        guard waits else { return reply(cached) }
        scrapes.add(Scrape(deadline: now + .milliseconds(500), reply: reply))
    }

    private var cached: WebReply {
        WebReply(
            body: state.withLock { BootClock.now() < $0.expires + Self.staleLimit ? $0.text : [] })
    }

    private func refresh(_ health: () -> [Measure]) {
        let start = BootClock.now()
        let text = Measures(health()).text
        let pause = HealthReport.pause(after: BootClock.now() - start)
        state.withLock { state in
            state.text = Array(text.utf8)
            state.expires = BootClock.now() + pause
            state.isRefreshing = false
        }
    }
}
