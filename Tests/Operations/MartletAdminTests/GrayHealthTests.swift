// Health findings for servers, disks and clients that work only in part.

import Base
import MartletAdmin
import Testing
import Wire

@Suite struct GrayHealthTests {
    @Test("Slow disks, flapping servers, deaf masters and relayed clients are named")
    func findings() throws {
        var overview = SampleCell().overview
        let client = ClientDetail(session: SessionID(rawValue: 8), label: "mount")
        let relayed = RelayedClient(client: client, follower: MasterID(rawValue: 2))
        overview.gray = GrayFaults(
            masters: [MasterID(rawValue: 3)],
            disks: [
                ImpairedDisk(
                    disk: DiskID(rawValue: 101), cause: .slow, outages: 0, pauseSeconds: 0),
                ImpairedDisk(
                    disk: DiskID(rawValue: 104), cause: .flapping, outages: 5, pauseSeconds: 40),
            ], clients: [relayed])
        let text = try HealthReport(overview, UnaskedLeader()).text
        for part in [
            "DISK_SLOW: server-1 delays writes", "LINK_BROKEN: master 3 does not hear the leader",
            "SERVER_FLAPPING: server-4 has lost its connection 5 times, and gets no new data",
            "CLIENT_CANNOT_REACH: client 8 (mount) cannot reach the leader",
        ] { #expect(text.contains(part)) }
    }

    @Test("The advice is to start a server only if nothing listens at its address")
    func advice() throws {
        var overview = SampleCell(down: [4]).overview
        #expect(try HealthReport(overview, UnaskedLeader()).text.contains("start the server"))
        overview.listening = ["host-4:7421"]
        let text = try HealthReport(overview, UnaskedLeader()).text
        #expect(text.contains("MTU") && !text.contains("start the server"))
    }

    @Test("A server in whose place another one runs has lost its disk, and is not down")
    func replaced() throws {
        let cell = SampleCell(down: [4], serverCount: 5, places: [5: 4])
        let text = try HealthReport(cell.overview, UnaskedLeader()).text
        #expect(text.hasPrefix("MARTLET WARNING: DISK_LOST\n"))
    }
}
