// Timeouts, the connection limit, and the pace of the search for a leader.

import Base
import ClientPure
import Testing

private func at(_ milliseconds: Int64) -> Instant { .zero + .milliseconds(milliseconds) }

@Suite struct RequestWatchTests {
    private let timeouts = RequestTimeouts(silence: .milliseconds(500), reply: .seconds(2))

    /// Checks every 100 ms from `start` on. Returns the time until the request is late.
    private func lifetime(_ watch: inout RequestWatch, from start: Int64, isAlive: Bool) -> Int64 {
        watch.begin(1, timeouts, at: at(start))
        var time = start
        while true {
            time += 100
            let (late, needsProbe) = watch.check(at: at(time))
            if late == [1] { return time - start }
            if needsProbe, isAlive { watch.hear(at: at(time + 1)) }
        }
    }

    @Test("A silent server is left after the silence timeout, however slow its disk was")
    func deadServer() {
        var watch = RequestWatch()
        #expect(lifetime(&watch, from: 1_000, isAlive: false) == 500)
        watch.hear(at: at(2_000), sample: .seconds(4))
        #expect(lifetime(&watch, from: 2_000, isAlive: false) == 500)
    }

    @Test("A live server gets three times the latency of its disk, within bounds")
    func slowDisk() {
        var watch = RequestWatch()
        #expect(lifetime(&watch, from: 1_000, isAlive: true) == 2_000)
        watch.hear(at: at(4_000), sample: .seconds(3))
        #expect(lifetime(&watch, from: 4_000, isAlive: true) == 9_000)
        watch.hear(at: at(20_000), sample: .seconds(19))
        #expect(lifetime(&watch, from: 20_000, isAlive: true) == 16_000)
        for _ in 0..<15 { watch.hear(at: at(37_000), sample: .milliseconds(1)) }
        #expect(lifetime(&watch, from: 37_000, isAlive: true) == 2_000)
    }

    @Test("A client that was stalled probes before it gives a server up")
    func stalledClient() {
        var watch = RequestWatch()
        watch.begin(1, timeouts, at: at(1_000))
        #expect(watch.check(at: at(2_000)) == ([], true))
        #expect(watch.check(at: at(2_100)) == ([], false))
        #expect(watch.check(at: at(2_200)) == ([1], false))
    }

    @Test("A queue of 1,000 requests that takes ten seconds times none out")
    func longQueue() {
        var watch = RequestWatch()
        for id in 1...1_000 as ClosedRange<UInt64> { watch.begin(id, timeouts, at: at(0)) }
        for id in 1...1_000 as ClosedRange<Int64> {
            watch.hear(at: at(id * 10), sample: .milliseconds(id * 10))
            watch.end(UInt64(id))
            if id % 10 == 0 { #expect(watch.check(at: at(id * 10 + 9)) == ([], false)) }
        }
    }
}

@Suite struct ConnectionSlotsTests {
    @Test("2,400 disks share 512 connections: none closes in use, and every request gets one")
    func model() {
        var random = SeededRandom(seed: 1)
        var slots = ConnectionSlots(capacity: 512)
        var (open, busy, waiting) = (Set<UInt64>(), [UInt64](), [UInt64]())
        var mostWaiting = 0
        for step in 0..<40_000 as Range<Int64> {
            if step < 20_000, random.chance(3, of: 5) {
                let id = UInt64(random.below(2_400))
                if open.contains(id) {
                    slots.markBusy(id)
                    if !busy.contains(id) { busy.append(id) }
                } else if !waiting.contains(id) {
                    slots.request(id)
                    waiting.append(id)
                }
            } else if !busy.isEmpty {
                slots.markIdle(busy.remove(at: random.below(busy.count)), at: at(step))
            }
            while let action = slots.next(at: at(step)) {
                switch action {
                case .open(let id):
                    #expect(waiting.removeFirst() == id && open.count < 512)
                    open.insert(id)
                    busy.append(id)
                case .close(let id): #expect(open.remove(id) == id && !busy.contains(id))
                }
            }
            if !waiting.isEmpty { #expect(busy.count == 512) }
            mostWaiting = max(mostWaiting, waiting.count)
        }
        #expect(mostWaiting > 0 && waiting.isEmpty && open.count == 512)
        while case .close(let id)? = slots.next(at: at(100_000)) { open.remove(id) }
        #expect(open.isEmpty)
    }

    @Test("The idle time counts from the last use")
    func idle() {
        var slots = ConnectionSlots(capacity: 2)
        slots.request(1)
        #expect(slots.next(at: at(0)) == .open(1))
        slots.markIdle(1, at: at(0))
        slots.markBusy(1)
        slots.markIdle(1, at: at(50_000))
        #expect(slots.next(at: at(109_000)) == nil)
        #expect(slots.next(at: at(110_000)) == .close(1))
    }
}

@Suite struct LeaderSearchTests {
    @Test("1,000 clients without a leader make few attempts, and not all at once")
    func storm() {
        var random = SeededRandom(seed: 1)
        var attempts = [Int](repeating: 0, count: 200)
        for _ in 0..<1_000 {
            var search = LeaderSearch()
            search.fail(isRedirect: false)
            var now = Instant.zero
            while now < at(2_000) {
                if let wait = search.admit(at: now, random: random.next()) {
                    #expect(wait <= .milliseconds(125))
                    now = now + wait
                } else {
                    attempts[Int(now.nanoseconds / 10_000_000)] += 1
                    search.fail(isRedirect: false)
                }
            }
        }
        #expect(attempts.reduce(0, +) <= 23_000)
        #expect(attempts[50...].allSatisfy { $0 <= 200 })
    }

    @Test("One redirect for each pause is followed at once, and a leader's reply ends the search")
    func redirect() {
        var search = LeaderSearch()
        search.fail(isRedirect: false)
        #expect(search.admit(at: at(1), random: 0) == nil)
        search.fail(isRedirect: true)
        #expect(search.admit(at: at(2), random: 0) == nil)
        search.fail(isRedirect: true)
        #expect(search.admit(at: at(3), random: 0) != nil)
        search.succeed()
        #expect(search.admit(at: at(3), random: 0) == nil && !search.isSearching)
    }
}
