// Slow disks on real processes: where new data goes while one is, and copies while all are.

import Base
import Testing

@Suite(.serialized) struct ScenarioLoadTests {
    @Test(
        "avoid-slow-disk: new files avoid a disk that is not slow enough to be evicted",
        .enabled(if: Scenario.isChosen("avoid-slow-disk")))
    func slowDisk() throws {
        try Scenario.run("avoid-slow-disk") { scenario in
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
                let isOnDisk = try (0..<files).map { file in
                    let place = try cell.place(of: "/\(round)-\(file)")
                    return ([place.primary] + place.backups).contains("chunkserver-4")
                }
                print("    avoid-slow-disk: \(round) \(String(isOnDisk.map { $0 ? "x" : "." }))")
                return isOnDisk.count { $0 }
            }
            // A slow sync during its restart can make the disk look slow for a while.
            var (before, round) = (0, 0)
            try eventually("chunkserver-4 gets its share", limit: 120) {
                round += 1
                before = try share("even\(round)")
                return before >= files / 2
            }
            // With a limited rate, the delay would depend on the size of the workload's batches.
            try cell.tellDisk(of: "chunkserver-4", "delay sync 150")
            try scenario.workload.progress(syncs: 20, limit: 60)
            // The leader must first learn of the delay, and the mount must renew its reserved sets.
            try eventually("the placement reacts", limit: 120) {
                round += 1
                return try share("early\(round)") * 2 < before
            }
            let slow = try share("slow")
            #expect(slow * 2 < before)
            try cell.tellDisk(of: "chunkserver-4", "delay sync 0")
        }
    }

    @Test(
        "repair-under-load: busy disks rebuild a lost replica while writes continue",
        .enabled(if: Scenario.isChosen("repair-under-load")))
    func busyDisks() throws {
        try Scenario.run("repair-under-load", pause: 0) { scenario in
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
            print("    repair-under-load: made after \(seconds(now() - begin))")
            try scenario.workload.progress(limit: 60)
            try scenario.expectStalls(write: 5, read: 5)
            for server in servers { try cell.tellDisk(of: server, "rate 0") }
        }
    }
}
