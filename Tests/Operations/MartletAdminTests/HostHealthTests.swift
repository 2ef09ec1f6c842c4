// Health findings and notes about releases and hosts.

import Base
import MartletAdmin
import MartletKit
import Testing
import Wire

@Suite struct HostHealthTests {
    private func report(_ hosts: HostFacts, down: [UInt64] = []) throws -> HealthReport {
        var overview = SampleCell(down: Set(down)).overview
        overview.hosts = hosts
        overview.listening = ["host-4:7421"]
        return try HealthReport(overview, UnaskedLeader())
    }

    @Test("A cell in the middle of an upgrade is healthy, and names what is left to upgrade")
    func upgrade() throws {
        let mixed = try report(
            HostFacts(releases: [
                OlderRelease(role: .master, node: 1, version: 8),
                OlderRelease(role: .chunkServer, node: 203, version: 8),
                OlderRelease(role: .client, node: 8, version: 8, origin: "mount a:/mnt"),
            ]))
        #expect(mixed.level == .ok)
        let master = "master 1 at \(SampleCell.address(9).network)"
        #expect(mixed.text.hasSuffix("older release \(master); server-3; client 8 (mount a:/mnt)"))
        #expect(mixed.json.encoded().contains(#""name": "server-3", "protocol": 8"#))
        #expect(try !report(HostFacts()).text.contains("older release"))
    }

    @Test("The remedy for a refused release is an upgrade, and not a repair of the network")
    func refused() throws {
        let releases = [(PeerRole.chunkServer, 204), (.master, 2)].map { (role, node: UInt64) in
            OlderRelease(role: role, node: node, version: 8, origin: "10.0.0.4", isRefused: true)
        }
        let text = try report(HostFacts(releases: releases), down: [4]).text
        #expect(text.hasPrefix("MARTLET WARNING: SERVER_DOWN, RELEASE_REFUSED\n"))
        #expect(text.contains("server-4, which has protocol 8") && text.contains("master 2, which"))
        #expect(text.contains("upgrade martlet") && !text.contains("MTU"))
    }

    private func fault(
        _ server: UInt64, skew: Int64 = 0, lacksInodes: Bool = false, unused: [String] = []
    ) -> HostFault {
        let report = HostReport(wall: .zero, lacksInodes: lacksInodes, unusedDisks: unused)
        return HostFault(role: .chunkServer, node: 200 + server, report: report, skew: skew)
    }

    @Test("A leader that stays above 70 % is reported, with a remedy")
    func busyLeader() throws {
        #expect(try report(HostFacts(busyPercent: 70)).level == .ok)
        let busy = try report(HostFacts(busyPercent: 71))
        #expect(busy.level == .warning && busy.text.contains("martlet top"))
        #expect(busy.text.contains("LEADER_BUSY: master 1, the leader, was busy for at least 71 %"))
    }

    @Test("A master's hanging disk is named")
    func hangingDisk() throws {
        let host = HostReport(wall: .zero, lacksInodes: false, unusedDisks: [], logHangs: true)
        let hosts = HostFacts(faults: [HostFault(role: .master, node: 2, report: host, skew: 0)])
        let text = try report(hosts).text
        #expect(text.hasPrefix("MARTLET WARNING: MASTER_DISK_HANGS\n"))
        #expect(text.contains("master 2 cannot write its log") && text.contains("iostat"))
        // Master 1 is the sample's only voter.
        let most = HostFacts(faults: [HostFault(role: .master, node: 1, report: host, skew: 0)])
        #expect(try report(most).text.hasPrefix("MARTLET CRITICAL: MASTER_DISK_HANGS\n"))
    }

    @Test("The wrong clock is the one that differs from most others")
    func clocks() throws {
        let one = try report(HostFacts(faults: [fault(2, skew: -7_200)])).text
        #expect(one.contains("CLOCK_SKEW: server-2 has a clock that is 2 h behind the leader's"))
        let most = try report(HostFacts(faults: (1...3).map { fault($0, skew: -7_200) })).text
        #expect(
            most.contains("master 1, the leader, has a clock that is 2 h ahead of most servers"))
    }

    @Test("Missing inodes and unused disks are named, and a path cannot forge a line")
    func disks() throws {
        let faults = [fault(1, lacksInodes: true), fault(2, unused: ["/a\nMARTLET OK"])]
        let text = try report(HostFacts(faults: faults)).text
        #expect(text.hasPrefix("MARTLET WARNING: DISK_UNUSED, NO_INODES\n"))
        #expect(text.contains("server-1 cannot create files") && !text.contains("\nMARTLET OK"))
    }

    @Test("A full disk is blamed on other files only if they have taken its space")
    func otherFiles() throws {
        func text(other: UInt64, free: UInt64) throws -> String {
            var cell = SampleCell()
            cell.full = [2]
            cell.space = DiskSpace(fileSystem: 7, free: free)
            var overview = cell.overview
            let own: UInt64 = 1 << 40
            overview.otherFiles = overview.findOtherFiles { _ in
                [Measure(.fileSystemUsed, own + other), Measure(.diskAllocated, own)]
            }
            return try HealthReport(overview, UnaskedLeader()).text
        }
        let filled = try text(other: 1 << 42, free: 0)
        #expect(filled.contains("DISK_FULL: server-2 full") && filled.contains("du -x"))
        #expect(filled.contains("other files use") && filled.contains("file system of server-2"))
        #expect(try !text(other: 1 << 30, free: 0).contains("other files"))
        // The disk has reached its own --capacity.
        #expect(try !text(other: 1 << 42, free: 1 << 41).contains("other files"))
    }
}
