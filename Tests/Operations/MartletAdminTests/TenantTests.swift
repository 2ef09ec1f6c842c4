// The table of tenants, and the rates from which it is built.

import Base
import MartletAdmin
import MartletKit
import Testing
import Wire

@Suite struct TenantTests {
    /// Volume N has N KiB and key N. Volume 1 also has key 5000, and the last volume has no key.
    private func table(_ selection: TenantSelection, volumes count: UInt32 = 20) -> TenantTable {
        let volumes = (1...count).map { number in
            let volume = Volume(id: VolumeID(rawValue: number), root: .root, parent: .none)
            var status = VolumeStatus(volume, path: Array("/v\(number)".utf8))
            status.used.bytes = UInt64(number) << 10
            if number == 3 { (status.metadata.history, status.snapshotBytes) = (2_048, 1_024) }
            return status
        }
        var keys = (0..<count).map {
            KeyUse(id: UInt64($0), name: "k\($0)", volume: VolumeID(rawValue: $0), requests: 0)
        }
        let long = String(repeating: "x", count: 60) + "\u{1B}"
        keys.append(KeyUse(id: 5_000, name: long, volume: VolumeID(rawValue: 1), requests: 0))
        let load: [UInt64: TenantLoad] = [
            0: TenantLoad(bytes: 10), 1: TenantLoad(metadataRequests: 20),
            2: TenantLoad(metadataRequests: 15, dataRequests: 15),
            5_000: TenantLoad(dataRequests: 25),
        ]
        return TenantTable(keys: keys, load: load, volumes: volumes, selection)
    }

    @Test(
        "Tenants are grouped, sorted and filtered",
        arguments: [
            ("key,requests,", "k2 /v2 30 "), ("volume,requests,", "2 keys /v1 45 "),
            ("key,traffic,", "(cell key) - "), ("key,stored,", "- /v20 "),
            ("key,metadata,", "k3 /v3 0.0 0 B 4.0 KiB 2.0 KiB"), ("key,name,/v17", "k17 /v17 "),
            ("volume,name,xx", "2 keys /v1 "),
        ])
    func firstRow(selection: String, expected: String) throws {
        let lines = table(try TenantSelection(parsing: selection)).lines(width: 80, height: 10)
        let row = lines[1].split(separator: " ").joined(separator: " ")
        #expect(row.hasPrefix(expected))
        #expect(lines.allSatisfy { $0.count <= 80 && !$0.contains("\u{1B}") })
    }

    @Test("A newline in a path does not end the row")
    func newline() {
        let volume = Volume(id: VolumeID(rawValue: 1), root: .root, parent: .none)
        let status = VolumeStatus(volume, path: Array("/a\nb".utf8))
        let lines = TenantTable(keys: [], load: [:], volumes: [status], TenantSelection())
            .lines(width: 80, height: 10)
        #expect(lines.count == 2 && lines[1].contains(#"/a\nb"#))
    }

    @Test("The table of 4,096 volumes fits the screen, and its JSON keeps to the limit")
    func bounds() {
        let table = self.table(TenantSelection(order: .stored, limit: 50), volumes: 4_096)
        let lines = table.lines(width: 80, height: 24)
        #expect(lines.count == 24 && lines.last == "… 4076 more")
        #expect(lines[1].contains("/v4096 ") && lines[22].contains("/v4075 "))
        let json = table.json.encoded()
        #expect(json.ranges(of: "stored_bytes").count == 50 && json.contains("count\": 4098"))
        #expect(throws: MartletError.self) { try TenantSelection(parsing: "key,size,") }
    }

    @Test("A disk reports the key that is busy now, and its history does not count as load")
    func busiest() {
        var use = ClientUse()
        func add(_ count: Int, _ key: UInt64) { for _ in 0..<count { use.add(.none, key: key) } }
        func rate(since old: [Measure]) -> Double? {
            MeasureChange(old: old, new: use.diskKeyMeasures, seconds: 2)
                .rates(.diskKeyRequests, by: "key_id", limit: ClientUse.reported.keys)
                .first { $0.0 == "ff" }?.1
        }
        add(300, 0xFF)
        for key in 1...40 as ClosedRange<UInt64> { add(1_000, key) }
        let without = use.diskKeyMeasures
        add(100, 0xFF)
        #expect(rate(since: without) == nil)
        let with = use.diskKeyMeasures
        add(100, 0xFF)
        #expect(rate(since: with) == 50 && with.count == 2 * ClientUse.reported.keys)
    }
}
