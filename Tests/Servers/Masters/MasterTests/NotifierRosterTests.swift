// How the leader chooses the notifier that sends.

import Base
import Master
import MasterState
import Testing
import Wire

@Suite struct NotifierRosterTests {
    private struct Hosts {
        var roster: NotifierRoster
        var versions: [UInt64: UInt64] = [:]

        init(lastSender: UInt64) {
            roster = NotifierRoster(term: 1, sender: lastSender, now: .zero)
        }

        @discardableResult mutating func checkIn(
            _ id: UInt64, at second: Int64, missing: String = "", stepsBack: Bool = false
        ) -> NotifierOrders {
            let info = NotifierInfo(id: id, host: "h", address: "h\(id):1", missing: missing)
            let orders = roster.answer(
                NotifierCheckIn(notifier: info, version: versions[id] ?? 0, stepsBack: stepsBack),
                MasterState().notifications, mutes: [], now: .zero + .seconds(second))
            versions[id] = orders.version
            return orders
        }
        mutating func senders(_ ids: [UInt64], at second: Int64) -> [UInt64] {
            ids.filter { checkIn($0, at: second).record != nil }
        }
    }

    @Test("The sender survives a new leader, and gives way if it stops, fails or lacks a program")
    func succession() {
        var hosts = Hosts(lastSender: 2)
        #expect(hosts.senders([1, 2, 3], at: 1) == [2])
        #expect(hosts.senders([1, 3], at: 15) == [])
        #expect(hosts.senders([1, 3], at: 21) == [1])
        hosts.checkIn(1, at: 22, stepsBack: true)
        #expect(hosts.senders([1, 2, 3], at: 23) == [3])
        #expect(hosts.checkIn(3, at: 24, missing: "sendmail").record == nil)
        #expect(hosts.senders([1, 2], at: 25) == [1])

        var orphans = Hosts(lastSender: 9)
        #expect(orphans.senders([1], at: 9) == [] && orphans.senders([1], at: 10) == [1])
    }

    @Test("Hundreds of notifiers check in rarely, and get the ranking only when it has changed")
    func load() {
        var hosts = Hosts(lastSender: 0)
        #expect(hosts.checkIn(1, at: 0).brief?.ahead == nil)
        for second: Int64 in [10, 20] { #expect(hosts.senders(Array(1...300), at: second) == [1]) }
        let quiet = hosts.checkIn(300, at: 25)
        #expect(quiet.brief == nil && quiet.pause == .seconds(10))
        hosts.checkIn(1, at: 26, stepsBack: true)
        #expect(hosts.checkIn(4, at: 26).brief?.ahead == ["h2:1", "h3:1"])
    }
}
