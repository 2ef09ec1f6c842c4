// The columns of a group survive the loss of a rack, if the cell's racks allow that (E19).

import Base
import Placement
import Testing

/// Hosts with two disks each, for the code 4+2.
private struct RackedCell {
    let groupClass = GroupClass(ErasureCode(data: 4, parity: 2)!)
    let view: ClusterView
    let hosts: HostMap
    /// The rack of each host.
    private let names: [String]

    init(racks names: [String]) {
        let ids = (0..<UInt64(2 * names.count)).map {
            (id: ServerID(rawValue: $0), host: Int($0) / 2)
        }
        self.names = names
        view = ClusterView(
            servers: ids.map {
                ClusterView.Server(id: $0.id, host: "\($0.host)", rack: names[$0.host], isUp: true)
            },
            disks: ids.map {
                ClusterView.Disk(
                    id: DiskID(rawValue: $0.id.rawValue), server: $0.id, capacity: 1 << 40, used: 0)
            }, sets: [])
        hosts = HostMap(
            ids.map { ($0.id, PeerAddress(network: "\($0.host):1", socket: "", machine: "")) },
            countsServers: false)
    }

    var racks: [UInt32] { ColumnSearch.racks(for: groupClass, in: view, hosts: hosts) }
    var search: ColumnSearch { ColumnSearch(groupClass, in: view, hosts: hosts, racks: racks) }

    func rack(of disk: DiskID) -> String { names[Int(disk.rawValue) / 2] }
}

struct ColumnRackTests {
    private let uneven = RackedCell(racks: ["a", "a", "a", "b", "b", "c"])

    @Test("Racks of three, two and one hosts get two shards of 4+2 each")
    func groups() throws {
        #expect(uneven.racks == [1, 1, 1, 2, 2, 3])
        var random = SeededRandom(seed: 1)
        for first in uneven.view.disks.map(\.id) {
            let found = uneven.search.group(including: first, random: &random) { _ in true }
            #expect(
                try #require(found).map(uneven.rack).sorted() == ["a", "a", "b", "b", "c", "c"])
        }
    }

    @Test("A column does not leave a shared host for a rack that has two already")
    func substitutes() {
        let others = [0, 2, 6, 8, 10].map { DiskID(rawValue: $0) }
        let (shared, unused) = (DiskID(rawValue: 11), DiskID(rawValue: 4))
        let search = uneven.search
        #expect(!search.isSubstitute(unused, for: shared, beside: others))
        #expect(search.isSubstitute(shared, for: unused, beside: others))
        let better = [shared, unused].map {
            search.hasBetterHost(than: search.crowding(of: $0, beside: others), beside: others)
        }
        #expect(better == [false, true])
        let plain = ColumnSearch(uneven.groupClass, in: uneven.view, hosts: uneven.hosts)
        #expect(plain.isSubstitute(unused, for: shared, beside: others))
    }

    @Test(
        "Without three racks, each host gets one shard",
        arguments: [["a", "a", "a", "a", "a", "b"], ["", "", "", "", "", ""]])
    func tooFewRacks(names: [String]) throws {
        let cell = RackedCell(racks: names)
        #expect(cell.racks.isEmpty)
        var random = SeededRandom(seed: 1)
        let found = cell.search.group(including: DiskID(rawValue: 0), random: &random) { _ in true }
        #expect(try #require(found).map { $0.rawValue / 2 }.sorted() == [0, 1, 2, 3, 4, 5])
    }
}
