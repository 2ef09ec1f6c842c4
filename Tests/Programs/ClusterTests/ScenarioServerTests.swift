// Scenarios of dead, stopped and outdated chunk servers.

import Base
import Glibc
import Testing

@Suite(.serialized) struct ScenarioServerTests {
    @Test(
        "kill-primary: writes stall briefly, and another server gets the replica",
        .enabled(if: Scenario.isChosen("kill-primary")))
    func primary() throws {
        try Scenario.run("kill-primary") { scenario in
            let place = try scenario.place()
            try scenario.cell.kill(place.primary)
            try scenario.workload.progress(limit: 30)
            try scenario.expectStalls(write: 5, read: 5)
            try scenario.copies(3, without: [place.primary], limit: 60 * Scenario.slowness)
        }
    }

    @Test(
        "kill-backup: writes stall briefly, and another server gets the replica",
        .enabled(if: Scenario.isChosen("kill-backup")))
    func backup() throws {
        try Scenario.run("kill-backup") { scenario in
            let victim = try scenario.place().backups[0]
            try scenario.cell.kill(victim)
            try scenario.workload.progress(limit: 30)
            try scenario.expectStalls(write: 3, read: 5)
            try scenario.copies(3, without: [victim], limit: 60 * Scenario.slowness)
        }
    }

    @Test(
        "kill-two-replicas: writes wait for a second replica, and none fails",
        .enabled(if: Scenario.isChosen("kill-two-replicas")))
    func primaryAndBackup() throws {
        try Scenario.run("kill-two-replicas") { scenario in
            let place = try scenario.place()
            try scenario.cell.kill(place.primary, place.backups[0])
            try scenario.workload.progress(limit: 30 * Scenario.slowness)
            // The survivor answers reads when it is known to be alone.
            try scenario.expectStalls(write: 30, read: 30)
            let dead: Set = [place.primary, place.backups[0]]
            try scenario.copies(2, without: dead, limit: 30 * Scenario.slowness)
        }
    }

    @Test(
        "kill-all-servers: writes wait, and continue after the chunk servers restart",
        .enabled(if: Scenario.isChosen("kill-all-servers")))
    func allServers() throws {
        try Scenario.run("kill-all-servers") { scenario in
            let cell = scenario.cell
            let servers = cell.members.filter { $0.hasPrefix("chunkserver-") }
            for server in servers { Glibc.kill(try cell.pid(server), SIGSTOP) }
            for server in servers { try cell.kill(server) }
            try scenario.workload.awaitStall(seconds: 10)
            try cell.up()
            let back = now()
            try scenario.workload.progress(limit: 10 * Scenario.slowness)
            print("    kill-all-servers: resumed \(seconds(now() - back)) after the restart")
        }
    }

    @Test(
        "kill-servers-in-turn: calls stall briefly, and none fails",
        .enabled(if: Scenario.isChosen("kill-servers-in-turn")))
    func restarts() throws {
        try Scenario.run("kill-servers-in-turn") { scenario in
            var random = SeededRandom(seed: UInt64(getpid()))
            for round in 0..<(Scenario.isFull ? 20 : 8) {
                let place = try scenario.place()
                let all = [place.primary] + place.backups
                try scenario.cell.kill(round % 2 == 0 ? all[0] : all[random.below(all.count)])
                try scenario.cell.up()
                try scenario.workload.progress(limit: 30)
                try scenario.expectStalls(write: 5, read: 5)
                if !Scenario.isFull || round % 5 == 4 { try scenario.cell.settled() }
            }
        }
    }

    @Test(
        "pause-primary: a SIGSTOP of 2 s causes only a short stall",
        .enabled(if: Scenario.isChosen("pause-primary")))
    func shortPause() throws {
        try Scenario.run("pause-primary") { scenario in
            let place = try scenario.place()
            try scenario.cell.signal(place.primary, SIGSTOP)
            try scenario.workload.endure(seconds: 2)
            try scenario.cell.signal(place.primary, SIGCONT)
            try scenario.workload.progress(limit: 30)
            try scenario.expectStalls(write: 4, read: 4)
        }
    }

    /// Stops a member of a cell without a spare server for a minute, and lets it go on.
    private func pause(_ scenario: Scenario, _ victim: String, stall: Double) throws {
        let before = try scenario.place()
        try scenario.cell.signal(victim, SIGSTOP)
        try scenario.workload.progress(limit: 30)
        try scenario.expectStalls(write: stall, read: 5)
        let during = try scenario.place()
        #expect(during.epoch > before.epoch)
        #expect(!([during.primary] + during.backups).contains(victim))
        try scenario.workload.endure(seconds: Scenario.isFull ? 55 : 20)
        // What it served before it was stopped it must not serve now: the reader would see it.
        try scenario.cell.signal(victim, SIGCONT)
        try scenario.copies(3, limit: 30 * Scenario.slowness)
        #expect(try scenario.place().primary == during.primary)
        try scenario.expectStalls(write: 5, read: 5)
    }

    @Test(
        "freeze-primary: a backup takes over, and the resumed primary serves no stale data",
        .enabled(if: Scenario.isChosen("freeze-primary")))
    func longPauseOfPrimary() throws {
        try Scenario.run("freeze-primary", servers: 3) { scenario in
            try pause(scenario, try scenario.place().primary, stall: 5)
        }
    }

    @Test(
        "freeze-backup: the backup is evicted, and is backfilled after it resumes",
        .enabled(if: Scenario.isChosen("freeze-backup")))
    func longPauseOfBackup() throws {
        try Scenario.run("freeze-backup", servers: 3) { scenario in
            try pause(scenario, try scenario.place().backups[0], stall: 3)
        }
    }

    @Test(
        "stale-disk: an old disk image is never served, and causes no deletion elsewhere",
        .enabled(if: Scenario.isChosen("stale-disk")), arguments: Scenario.isFull ? [0, 2] : [0])
    func oldImage(restarts: Int) throws {
        // As often as it was restarted since, the image is behind: with none, the next start of
        // the image has the number of the run before it.
        try Scenario.run("stale-disk", servers: 3) { scenario in
            let cell = scenario.cell
            let victim = try scenario.place().primary
            let disk = "\(cell.path)/\(victim)/disk"
            let image = "\(cell.path)/\(victim)/image"
            try cell.kill(victim)
            try run(["cp", "-a", disk, image])
            for _ in 0..<(1 + restarts) {
                try cell.up()
                try cell.settled()
                try scenario.copies(3, limit: 60)
                try scenario.workload.progress(syncs: 10, limit: 60)
                try cell.kill(victim)
                try scenario.workload.progress(limit: 30)
            }
            try run(["rm", "-rf", disk])
            try run(["mv", image, disk])
            // `up` would wait for a server that is refused.
            _ = try cell.attempt(["up", cell.path, "--deadline", "10"])
            func health() throws -> String { try cell.attempt(["health"]).output }
            try eventually("health tells that it is refused") {
                try health().contains("SERVER_REFUSED: \(victim)")
            }
            #expect(try cell.martlet("chunkserver", "list").output.contains(" refused "))
            try scenario.workload.progress(syncs: 20, reads: 20, limit: 60)
            let place = try scenario.place()
            #expect(!([place.primary] + place.backups).contains(victim))
            // It stays away until it gets an empty disk; the old one is forgotten then.
            if cell.members.contains(victim) { try cell.kill(victim) }
            try run(["rm", "-rf", disk])
            try cell.up()
            try scenario.copies(3, limit: 60 * Scenario.slowness)
            try eventually("the old disk is forgotten, and health is good", limit: 60) {
                let list = try cell.martlet("chunkserver", "list").output
                return try !list.contains(" lost ") && health().hasPrefix("MARTLET OK")
            }
        }
    }

    @Test(
        "full-servers: writes fail with ENOSPC, never silently, and deleting frees space",
        .enabled(if: Scenario.isChosen("full-servers")))
    func fullDisks() throws {
        let options = ["--chunkservers", "4", "--capacity", "160MiB", "--segment-size", "4MiB"]
        try Cell.with(options, repairDelay: 10) { cell in
            var written = 0
            var code: Int32 = 0
            while code == 0, written < 100 {
                do {
                    try writeFile(
                        "\(cell.mount)/fill-\(written)", noise(4 << 20, seed: UInt64(written)),
                        sync: true)
                    written += 1
                } catch { code = "\(error)".contains("errno \(ENOSPC)") ? ENOSPC : -1 }
            }
            #expect(code == ENOSPC)
            // Three copies on four disks of 160 MiB are 213 MiB at most; logs keep room ahead.
            #expect(written * 4 > 213 / 2)
            for number in 0..<written {
                let content = readBytes("\(cell.mount)/fill-\(number)")
                #expect(content == noise(4 << 20, seed: UInt64(number)), "fill-\(number)")
            }
            for name in names(in: cell.mount) { #expect(unlink("\(cell.mount)/\(name)") == 0) }
            try eventually("there is room again", limit: 60) {
                (try? writeFile(cell.mount + "/again", noise(8 << 20, seed: 1), sync: true)) != nil
            }
        }
    }
}
