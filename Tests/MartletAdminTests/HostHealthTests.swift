// Health findings and notes about releases and hosts.

import Base
import MartletAdmin
import MartletKit
import Testing
import Wire

@Suite struct HostHealthTests {
    private func report(_ hosts: HostFacts?, down: [UInt64] = []) throws -> HealthReport {
        var overview = SampleCell(down: Set(down)).overview
        overview.hosts = hosts
        overview.listening = ["host-4:7421"]
        return try HealthReport(overview, OlderLeader())
    }

    @Test("A cell in the middle of an upgrade is healthy, and names what is left to upgrade")
    func upgrade() throws {
        let mixed = try report(
            HostFacts(releases: [
                OlderRelease(role: .master, node: 2, version: 7),
                OlderRelease(role: .chunkServer, node: 3, version: 6),
                OlderRelease(role: .client, node: 8, version: 7, origin: "mount a:/mnt"),
            ]))
        #expect(mixed.level == .ok)
        #expect(mixed.text.hasSuffix("older release master 2; server-3; client 8 (mount a:/mnt)"))
        #expect(mixed.json.encoded().contains(#""name": "server-3", "protocol": 6"#))
        #expect(try report(nil).text.contains("older release the leader"))
        #expect(try !report(HostFacts()).text.contains("older release"))
    }

    @Test("The remedy for a refused release is an upgrade, and not a repair of the network")
    func refused() throws {
        let releases = [(PeerRole.chunkServer, 4), (.client, 0)].map { (role, node: UInt64) in
            OlderRelease(role: role, node: node, version: 5, origin: "10.0.0.4", isRefused: true)
        }
        let text = try report(HostFacts(releases: releases), down: [4]).text
        #expect(text.hasPrefix("MARTLET WARNING: SERVER_DOWN, RELEASE_REFUSED\n"))
        #expect(text.contains("server-4 has protocol 5") && text.contains("a client on 10.0.0.4"))
        #expect(text.contains("upgrade martlet") && !text.contains("MTU"))
    }
}
