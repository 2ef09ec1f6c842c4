// When the notifier sends a message, and what it contains.

import Base
import MartletAdmin
import Testing

private func finding(_ code: String, _ subjects: String..., isCritical: Bool = false)
    -> Observation.Finding
{
    .init(code: code, isCritical: isCritical, subjects: subjects, cause: "why", next: "what")
}

/// A sender in virtual time, with two receivers.
private struct Run {
    var ledger = MessageLedger()
    var receivers = [
        Receiver(number: 1, address: "mailto:a"), Receiver(number: 2, address: "mailto:b"),
    ]
    var broken: Set<UInt32> = []
    var seconds: Int64 = 0
    var attempts: [(second: Int64, bulletin: Bulletin, isSent: Bool)] = []

    var bytes: [UInt8] {
        var writer = ByteWriter()
        ledger.encode(into: &writer)
        return writer.bytes
    }

    mutating func failOver() throws {
        var reader = ByteReader(bytes)
        ledger = try MessageLedger(from: &reader)
    }

    /// Returns what the first receiver gets meanwhile.
    @discardableResult mutating func pass(
        _ length: Int64, _ findings: [Observation.Finding] = [], muted: [String] = [],
        step: Int64 = 5
    ) -> [String] {
        var observation = Observation(findings)
        observation.muted = muted
        let (first, end) = (attempts.count, seconds + length)
        while seconds < end {
            let now = Timestamp.zero + .seconds(1_000_000 + seconds)
            ledger.admit(receivers, now: now)
            ledger.observe(observation, now: now)
            for receiver in receivers {
                guard let bulletin = ledger.bulletin(for: receiver, now: now) else { continue }
                let isSent = !broken.contains(receiver.number)
                ledger.finish(bulletin, failure: isSent ? nil : "down", host: "h", now: now)
                attempts.append((seconds, bulletin, isSent))
            }
            seconds += step
        }
        return messages(to: 1, from: first)
    }

    func messages(to receiver: UInt32, from first: Int = 0) -> [String] {
        attempts[first...].filter { $0.isSent && $0.bulletin.receiver.number == receiver }.map {
            let extras = [$0.bulletin.isTest ? "test" : nil, $0.bulletin.isSummary ? "week" : nil]
            return ($0.bulletin.items.map { "\($0.code) \($0.kind)" } + extras.compactMap { $0 })
                .joined(separator: ", ")
        }
    }
}

@Suite struct MessageLedgerTests {
    private let disk = finding("DISK", "a/1")
    private let down = finding("DOWN", "b")
    private let blocked = finding("BLOCKED", isCritical: true)

    @Test("A finding has one message when it begins, for each further subject, and when it ends")
    func life() throws {
        var run = Run()
        #expect(run.pass(15, [down]) + run.pass(600) == [])
        #expect(run.pass(35, [disk]) == ["DISK began"])
        try run.failOver()
        let stored = run.bytes
        #expect(run.pass(600, [disk]) == [] && run.bytes == stored)
        #expect(run.pass(60, [finding("DISK", "a/1", "b/2")]) == ["DISK worsened"])
        let text = try #require(run.attempts.last).bulletin.body(
            of: CellID(high: 1, low: 2), from: "h")
        #expect(
            text.hasPrefix("WARNING DISK is worse (now also b/2)") && text.contains("next: what"))
        #expect(run.pass(600, [finding("DISK", "b/2")]) == [])
        #expect(run.pass(5, [finding("DISK", "b/2", isCritical: true)]) == ["DISK worsened"])
        #expect(run.pass(600) == ["DISK ended"])
        #expect(run.pass(60, [down], step: 15) == ["DOWN began"])
    }

    @Test("A critical finding leaves at once, with the warnings, which otherwise share a message")
    func batching() {
        var run = Run()
        #expect(run.pass(5, [down]) + run.pass(60, [down, disk]) == ["DOWN began, DISK began"])
        let all = [down, disk, finding("FULL"), blocked]
        #expect(run.pass(5, all) == ["BLOCKED began, FULL began"])
    }

    @Test(
        "A day of flapping causes few messages, and its end is told",
        arguments: [(5, 15), (60, 120), (120, 1_800)] as [(Int64, Int64)])
    func flapping(bad: Int64, good: Int64) {
        var run = Run()
        while run.seconds < (bad == 5 ? 3_600 : 86_400) {
            run.pass(bad, [down], step: min(bad, 30))
            run.pass(good, step: min(good, 60))
        }
        run.pass(5 * 3_600, step: 600)
        let messages = run.messages(to: 1)
        #expect(
            messages.count <= 8 && messages.first == "DOWN began" && messages.last == "DOWN ended")
    }

    @Test("A muted code neither ends nor begins again")
    func mutes() {
        var run = Run()
        run.pass(60, [disk])
        #expect(run.pass(600, muted: ["DISK"]) + run.pass(600, [disk]) == [])
    }

    @Test("A failing receiver is tried ever more rarely, delays no other, and misses nothing")
    func failures() {
        var run = Run()
        run.broken = [2]
        #expect(run.pass(100, [disk]) + run.pass(7_200, step: 10) == ["DISK began", "DISK ended"])
        #expect((10...16).contains(run.attempts.count { !$0.isSent }))
        #expect(run.ledger.deliveries.map(\.failure) == [nil, "down"])
        run.broken = []
        run.pass(905)
        #expect(run.messages(to: 2) == ["DISK passed"] && run.ledger.deliveries[1].failure == nil)
    }

    @Test("A new receiver learns the open findings only; tests and weekly messages come once")
    func others() {
        var run = Run()
        run.pass(60, [disk, down])
        run.pass(200, [disk])
        run.receivers.append(Receiver(number: 3, address: "mailto:c"))
        #expect(run.pass(5, [disk]) == [] && run.messages(to: 3) == ["DISK began"])
        run.receivers[0].tests = 1
        #expect(run.pass(15 * 86_400, [disk], step: 7_200) == ["test", "week", "week"])
        run.seconds -= 400 * 86_400
        #expect(run.pass(8 * 86_400, [disk], step: 7_200) == ["week"])
    }

    @Test("The ledger of a cell in which everything fails fits into its record")
    func size() throws {
        var run = Run()
        let all = (0..<56).map { code in
            Observation.Finding(
                code: "CODE_\(code)", isCritical: true,
                subjects: (0..<300).map { "\($0)" + String(repeating: "x", count: 99) },
                cause: String(repeating: "ä", count: 900), next: String(repeating: "n", count: 900))
        }
        #expect(run.pass(5, all).count == 1)
        try run.failOver()
        #expect(run.bytes.count < SenderRecord.ledgerLength)
    }

    @Test(
        "After any faults and failovers, each receiver comes to know the truth", arguments: 0..<12)
    func convergence(seed: UInt64) throws {
        var (random, run) = (SeededRandom(seed: seed), Run())
        var findings: [Observation.Finding] = []
        for _ in 0..<30 {
            findings = ["A", "B", "C"].filter { _ in random.chance(1, of: 2) }.map {
                finding($0, "\(random.below(3))", isCritical: random.chance(1, of: 6))
            }
            run.broken = random.chance(1, of: 4) ? [UInt32(1 + random.below(2))] : []
            if random.chance(1, of: 4) { try run.failOver() }
            run.pass(Int64(5 + random.below(300)), findings, step: 20)
        }
        run.broken = []
        run.pass(6 * 3_600, findings, step: 600)
        #expect(run.pass(86_400, findings, step: 3_600) == [])
        for receiver in run.receivers {
            var believed: Set<String> = []
            for attempt in run.attempts
            where attempt.isSent && attempt.bulletin.receiver == receiver {
                for item in attempt.bulletin.items {
                    #expect(
                        item.kind == .began || item.kind == .passed || believed.contains(item.code))
                    believed.remove(item.code)
                    if item.kind == .began || item.kind == .worsened { believed.insert(item.code) }
                }
            }
            #expect(believed == Set(findings.map(\.code)))
        }
    }
}
