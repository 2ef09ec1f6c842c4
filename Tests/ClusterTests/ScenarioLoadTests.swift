// Slow disks on real processes: where new data goes while one is, and copies while all are.

import Base
import Testing

@Suite(.serialized) struct ScenarioLoadTests {
    @Test(
        "LOAD: new files keep off a disk that is slow but not so slow that it has to leave",
        .enabled(if: Scenario.isChosen("LOAD")))
    func slowDisk() throws {
        try Scenario.run("LOAD") { scenario in
            let cell = scenario.cell
            try cell.makeLossy(cell.members.filter { $0.hasPrefix("chunkserver") })
            try cell.settled()
            let files = 40
            func share(_ round: String) throws -> Int {
                for file in 0..<files {
                    try writeFile(
                        "\(cell.mount)/\(round)-\(file)", noise(64 << 10, seed: UInt64(file)),
                        sync: true)
                }
                return try (0..<files).count { file in
                    let place = try cell.place(of: "/\(round)-\(file)")
                    return ([place.primary] + place.backups).contains("chunkserver-4")
                }
            }
            // A slow sync during its restart can make the disk look slow for a while.
            var (before, round) = (0, 0)
            try eventually("chunkserver-4 gets its share", limit: 120) {
                round += 1
                before = try share("even\(round)")
                return before >= files / 2
            }
            try cell.tellDisk(of: "chunkserver-4", "rate 5000000")
            try scenario.workload.progress(syncs: 20, limit: 60)
            let slow = try share("slow")
            print("    LOAD: chunkserver-4 got \(before) of \(files), and \(slow) when it was slow")
            #expect(slow * 2 < before)
            try cell.tellDisk(of: "chunkserver-4", "rate 0")
        }
    }

    @Test(
        "COPY: disks that writers keep busy make a lost copy again, and the writers go on",
        .enabled(if: Scenario.isChosen("COPY")))
    func busyDisks() throws {
        try Scenario.run("COPY", pause: 0) { scenario in
            let cell = scenario.cell
            let servers = cell.members.filter { $0.hasPrefix("chunkserver") }
            try cell.makeLossy(servers)
            try cell.settled()
            try scenario.copies(3, limit: 60)
            for server in servers { try cell.tellDisk(of: server, "rate 20000000") }
            try scenario.workload.progress(limit: 60)
            try cell.kill(try scenario.place().backups[0])
            // Writes go on when it has left the set: then it needs a copy.
            try scenario.workload.progress(limit: 60)
            try cell.up()
            let begin = now()
            try scenario.copies(3, limit: 60 * Scenario.slowness)
            print("    COPY: made after \(seconds(now() - begin))")
            try scenario.workload.progress(limit: 60)
            try scenario.expectStalls(write: 5, read: 5)
            for server in servers { try cell.tellDisk(of: server, "rate 0") }
        }
    }
}
