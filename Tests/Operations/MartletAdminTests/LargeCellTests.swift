// Reports fetch only the sets that they show, and equal the reports made from the whole map.

import Base
import MartletAdmin
import MartletKit
import Placement
import Supervisor
import Testing
import Wire

/// Thirty servers and 1,500 sets. Server 1 is down, and its 150 sets are under-replicated. Set 10
/// has a stray replica, and set 11 is not serving.
private final class LargeCell: SetSource {
    private static let servers: UInt64 = 30
    private static let pageLength = 100
    private let sample = SampleCell(down: [1], serverCount: servers)
    private let sets = (1...1_500).map(LargeCell.set)
    private(set) var requests = 0
    private(set) var transferred = 0

    var whole: CellOverview { sample.overview(.all(sets)) }
    var summarized: CellOverview { sample.overview(.summary(SetSummary(of: sets, goal: 3))) }

    private static func set(_ id: UInt64) -> SetStatus {
        let members = (id..<id + 3).map { $0 % servers + 1 }.filter { $0 != 1 }.sorted()
        let repair = TaskStatus(
            kind: .repair, from: nil, to: DiskID(rawValue: 120), percent: 5, waits: .noPlace([]))
        var set = SampleCell(members: members, task: members.count < 3 ? repair : nil).set
        set.configuration.set = SetID(rawValue: id)
        set.isServing = id != 11
        if id == 10 {
            set.copies.append(set.copies[0])
            set.copies[3].disk = DiskID(rawValue: 125)
        }
        return set
    }

    func reply(to query: CellQuery, _ what: String) throws(MartletError) -> CellReply {
        requests += 1
        switch query {
        case .sets(let selection, let last):
            let (page, next) = page(after: last) { set in
                switch selection {
                case .named(let ids): ids.contains(set.id)
                case .disk(let disk):
                    set.configuration.members.contains(disk) || set.task?.to == disk
                case .irregular: set.task != nil || [10, 11].contains(set.id.rawValue)
                }
            }
            transferred += page.count
            return .sets(page, next: next)
        case .faults(let last):
            let check = CellCheck(goal: 3, in: summarized.view)
            let (page, next) = page(after: last) { check.fault(of: $0) != nil }
            return .faults(page.compactMap(check.fault), next: next)
        default: throw MartletError(.failed, "unexpected query: \(query)")
        }
    }
    private func page(after last: SetID, _ isWanted: (SetStatus) -> Bool) -> ([SetStatus], SetID?) {
        let rest = sets.filter { $0.id > last && isWanted($0) }
        let page = Array(rest.prefix(Self.pageLength))
        return (page, page.count < rest.count ? page.last?.id : nil)
    }

    func map(after last: SetID) throws(MartletError) -> SetMap {
        throw MartletError(.failed, "the map was requested")
    }
}

private func expectSame(_ report: some Report, _ expected: some Report) {
    #expect(report.text { $0 } == expected.text { $0 })
    #expect(report.json.encoded() == expected.json.encoded())
}

@Suite struct LargeCellTests {
    private let cell = LargeCell()

    @Test("Status and the server list need no sets")
    func totals() {
        let (overview, whole) = (cell.summarized, cell.whole)
        expectSame(StatusReport(overview), StatusReport(whole))
        expectSame(ChunkServerReport(overview), ChunkServerReport(whole))
        let text = StatusReport(overview).text
        #expect(text.contains("1.5 TiB compressed") && text.contains("1.0 GiB of stray replicas"))
        #expect(ChunkServerReport(overview).json["chunkservers"]?.items?[1]["sets"]?.number == 150)
    }

    @Test("Health fetches the faults in pages, and the first set of each finding")
    func health() throws {
        let report = try HealthReport(cell.summarized, cell)
        #expect(cell.requests == 3 && cell.transferred == 2)
        expectSame(report, try HealthReport(cell.whole, UnaskedLeader()))
        #expect(report.text.contains("set 28, set 29, set 30, set 58 and 146 more: fewer than 3"))
        #expect(report.text.contains("set 11: waiting for its primary, server-12"))
    }

    @Test(
        "Explain fetches one set, or the sets of one server",
        arguments: [("28", 1, 1), ("server-2", 2, 150), ("server-20", 3, 300)])
    func explain(subject: String, requests: Int, transferred: Int) throws {
        let report = try ExplainReport(subject, cell.summarized, cell)
        #expect(cell.requests == requests && cell.transferred == transferred)
        expectSame(report, try ExplainReport(subject, cell.whole, UnaskedLeader()))
    }

    @Test("The stop check fetches the sets of the stopped servers")
    func stopping() throws {
        let servers = try cell.summarized.servers(named: ["server-3", "server-2"])
        let report = try StopReport(cell.summarized, stopping: servers, cell)
        #expect(cell.requests == 4 && cell.transferred == 300)
        let expected = try StopReport(cell.whole, stopping: servers, UnaskedLeader())
        #expect(report.json.encoded() == expected.json.encoded())
        #expect(report.problem?.contains("(150 sets are affected)") == true)
    }

}
