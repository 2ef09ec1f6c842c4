// The `martlet_health` metric of a master: the cached result of `martlet health`.
//
// Invariants:
//  1. The command runs only while somebody scrapes, one at a time, and at most every five seconds.
//  2. A scrape waits at most half a second for it, and otherwise gets the previous result.

import Base
import Glibc
import MartletKit
import Placement
import Synchronization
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

    private let state = Mutex(State())
    private let refreshes = JobQueue<Void>()
    private let scrapes = JobQueue<Scrape>()

    /// `health` returns the output of the command. The threads last as long as the process.
    init(health: @escaping @Sendable () -> [UInt8]) {
        ThreadGroup(count: 1) { [self] in
            while refreshes.take() != nil { refresh(health) }
        }.detach()
        ThreadGroup(count: 1) { [self] in
            while let scrape = scrapes.take() {
                while Clock.now < scrape.deadline, state.withLock({ $0.isRefreshing }) {
                    usleep(10_000)
                }
                state.withLock { $0.waiting -= 1 }
                scrape.reply(cached)
            }
        }.detach()
    }

    /// Does not block.
    func answer(_ reply: @escaping @Sendable (WebReply) -> Void) {
        let now = Clock.now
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
        WebReply(body: state.withLock { Clock.now < $0.expires + Self.staleLimit ? $0.text : [] })
    }

    private func refresh(_ health: () -> [UInt8]) {
        let start = Clock.now
        let text = Measures(Self.metrics(String(decoding: health(), as: UTF8.self))).text
        // The check takes longer in a large cell, so it runs less often there.
        let pause = Interval(nanoseconds: (Clock.now - start).nanoseconds * 20)
        state.withLock { state in
            state.text = Array(text.utf8)
            state.expires = Clock.now + min(max(pause, .seconds(5)), .seconds(30))
            state.isRefreshing = false
        }
    }

    /// Reads the text form: the JSON lists every affected set and has no bound.
    private static func metrics(_ output: String) -> [Measure] {
        let lines = output.split(separator: "\n")
        let summary = lines.first?.split { " :,".contains($0) } ?? []
        let isKnown = summary.first == "MARTLET" && !summary.contains("UNKNOWN")
        let codes = isKnown ? HealthFinding.Code.allCases.map(\.rawValue) : []
        return codes.map { code in
            let isCritical = lines.contains { $0.hasPrefix("CRITICAL \(code):") }
            let value: UInt64 = summary.contains(code[...]) ? (isCritical ? 2 : 1) : 0
            return Measure(.health, value, MeasureLabel("code", code))
        } + [Measure(.health, isKnown ? 0 : 1, MeasureLabel("code", "UNKNOWN"))]
    }
}
