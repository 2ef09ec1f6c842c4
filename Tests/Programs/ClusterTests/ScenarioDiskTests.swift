// Scenarios of disks that lose what was not synced, fail, rot or are slow.

import Base
import Glibc
import Testing

@Suite(.serialized) struct ScenarioDiskTests {
    /// Power is lost several times, each time with other remains of what was not synced.
    private func cutPower(
        _ name: String, rounds: Int, serviceUp: Double? = nil,
        _ members: (Scenario) throws -> [String]
    ) throws {
        try Scenario.run(name, pause: 20_000) { scenario in
            let cell = scenario.cell
            let victims = try members(scenario)
            try cell.makeLossy(victims, encrypts: true)
            var random = SeededRandom(seed: UInt64(getpid()))
            for round in 0..<rounds {
                try scenario.workload.progress(syncs: 3 + random.below(16), limit: 60)
                try cell.cutPower(of: victims, seed: round == 0 ? 0 : 1 + random.below(1 << 30))
                let dark = now()
                try cell.up()
                let up = now() - dark
                try scenario.workload.progress(limit: 60)
                print("    \(name): up after \(seconds(up)), writes after \(seconds(now() - dark))")
                if let serviceUp { #expect(now() - dark < serviceUp * Scenario.slowness) }
            }
        }
    }

    @Test(
        "power-cut: synced data survives when all servers lose their unsynced writes",
        .enabled(if: Scenario.isChosen("power-cut")))
    func power() throws {
        try cutPower("power-cut", rounds: 3, serviceUp: 15) {
            $0.cell.members.filter { $0 != "mount" }
        }
    }

    @Test(
        "many-power-cuts: synced data survives 50 power cuts at random moments",
        .enabled(if: Scenario.isChosen("many-power-cuts")))
    func powerAtManyMoments() throws {
        try cutPower("many-power-cuts", rounds: 50, serviceUp: 15) {
            $0.cell.members.filter { $0 != "mount" }
        }
    }

    @Test(
        "power-cut-primary: the other replicas continue, and synced data survives",
        .enabled(if: Scenario.isChosen("power-cut-primary")))
    func powerOfOne() throws {
        try cutPower("power-cut-primary", rounds: Scenario.isFull ? 10 : 3) {
            [try $0.place().primary]
        }
    }

    @Test(
        "disk-error: a failed write or flush stops the disk, and its replicas are rebuilt",
        .enabled(if: Scenario.isChosen("disk-error")),
        arguments: Scenario.isFull ? ["sync 2 5", "write 2 5"] : ["sync 2 5"])
    func failedFlush(failure: String) throws {
        try Scenario.run("disk-error") { scenario in
            let cell = scenario.cell
            let victim = try scenario.place().primary
            try cell.makeLossy([victim])
            try cell.settled()
            let pid = try cell.pid(victim)
            scenario.workload.resetStalls()
            try cell.tellDisk(of: victim, "fail \(failure)")
            scenario.halted = [victim]
            try eventually("\(victim) has stopped") { Cell.startTime(pid).isEmpty }
            try scenario.workload.progress(limit: 30)
            try scenario.expectStalls(write: 5, read: 5)
            try scenario.copies(3, without: [victim], limit: 60 * Scenario.slowness)
            let log = readText("\(cell.path)/\(victim)/log")
            #expect(log.contains("the disk stops"))
        }
    }

    @Test(
        "disk-error: a write that gets ENOSPC once is retried, and the disk continues (C20)",
        .enabled(if: Scenario.isChosen("disk-error") && Scenario.isFull))
    func refusedWrite() throws {
        try Scenario.run("disk-error") { scenario in
            let cell = scenario.cell
            let victim = try scenario.place().primary
            try cell.makeLossy([victim])
            try cell.settled()
            try cell.tellDisk(of: victim, "fail write 2 \(ENOSPC)")
            try eventually("\(victim) found no space") {
                readText("\(cell.path)/\(victim)/log").contains("the file system is full")
            }
            try scenario.workload.progress(limit: 30)
        }
    }

    @Test(
        "overbooked-disk: other disks take the sets of a thin device that runs out of space",
        .enabled(if: Scenario.isChosen("overbooked-disk")), arguments: [false, true])
    func lyingDevice(isCached: Bool) throws {
        if access("/dev/loop-control", R_OK | W_OK) != 0 {
            try Test.cancel("overbooked-disk: /dev/loop-control: errno \(errno)")
        }
        try Scenario.run("overbooked-disk") { scenario in
            let cell = scenario.cell
            let victim = try scenario.place().primary
            // Without the page cache a write fails; with it the flush does, and the next would not.
            try cell.makeOverbooked(victim, isCached: isCached)
            if isCached { try cell.tellDisk(of: victim, "deep 1") }
            try cell.settled()
            try scenario.copies(3, limit: 60)
            let pid = try cell.pid(victim)
            scenario.workload.resetStalls()
            try cell.fill(victim + "/device")
            scenario.halted = [victim]
            // It may be in no set that is written to: some file is in one that it is in. What finds
            // no space waits for some, and the set goes to others; any other fault stops the disk.
            let expected = ["the disk stops", "the file system is full"]
            let log = "\(cell.path)/\(victim)/log"
            func writeMore() throws {
                defer { unlink(cell.mount + "/more") }
                try writeFile(cell.mount + "/more", noise(1 << 20, seed: 24), sync: true)
            }
            try eventually("\(victim) has stopped, or found no space", limit: 60) {
                // Where its disk is full, and the masters have not heard of it.
                do { try writeMore() } catch let failure as TestFailure {
                    guard failure.description.hasSuffix("errno \(ENOSPC)") else { throw failure }
                }
                return Cell.startTime(pid).isEmpty || readText(log).contains(expected[1])
            }
            try scenario.workload.progress(limit: 30)
            try scenario.expectStalls(write: 5, read: 5)
            try scenario.copies(3, without: [victim], limit: 60 * Scenario.slowness)
            try writeMore()
            let told = readText(log).split(separator: "\n").filter { line in
                expected.contains { line.contains($0) }
            }
            #expect(told.count { $0.contains(expected[0]) } <= 1)
            print(told.joined(separator: "\n"))
            // The device takes everything now, and says so; what it lost, it lost.
            try cell.fill(victim + "/device", false)
            // Linux reports a failed background write to the next sync of the file, so that one may
            // fail. The server may remove files meanwhile, and lossyfs can still list those.
            let sync =
                #"for f in "$0"/*; do sync "$f" || sync "$f" || ! head -c0 "$f" || exit 1; done"#
            try run(["sh", "-c", sync, "\(cell.path)/\(victim)/disk/segments"])
            try run(["sh", "-c", "echo 1 >/proc/sys/vm/drop_caches"])
        }
    }

    @Test(
        "leader-disk-error: a failed flush stops the leader, and another master leads",
        .enabled(if: Scenario.isChosen("leader-disk-error")))
    func failedFlushOfMaster() throws {
        try Scenario.run("leader-disk-error", servers: 3, pause: 1_000, isStorm: true) { scenario in
            let cell = scenario.cell
            let victim = try cell.leader()
            try cell.makeLossy([victim])
            for turn in 1...2 {
                // The second time as a follower, or where it leads again, as the leader.
                let pid = try cell.pid(victim)
                scenario.workload.resetStalls()
                try cell.tellDisk(of: victim, "fail \(turn == 1 ? "sync" : "write") 2 5")
                scenario.halted = [victim]
                try eventually("\(victim) has stopped") { Cell.startTime(pid).isEmpty }
                try scenario.workload.progress(syncs: 20, limit: 30)
                try scenario.expectStalls(write: 3, read: 3)
                try cell.up()
                try scenario.workload.progress(syncs: 20, limit: 30)
            }
        }
    }

    @Test(
        "corrupt-replica: no client reads a damaged page, and the disk is drained",
        .enabled(if: Scenario.isChosen("corrupt-replica")))
    func rot() throws {
        try Scenario.run("corrupt-replica") { scenario in
            let cell = scenario.cell
            try cell.makeLossy(cell.members.filter { $0.hasPrefix("chunkserver") }, encrypts: true)
            // Enough that a hundredth of it is too much for a good disk.
            for file in 0..<32 as Range<UInt64> {
                try writeFile("\(cell.mount)/\(file)", noise(4 << 20, seed: file), sync: true)
            }
            try scenario.copies(3, limit: 60)
            let victim = try scenario.place().primary
            try cell.tellDisk(of: victim, "rot 100 \(getpid())")
            try scenario.workload.progress(syncs: 10, reads: 10, limit: 60)
            try scenario.expectStalls(write: 5, read: 5)
            try cell.martlet("scrub", "start")
            var status = ""
            do {
                try eventually("the scrub has found and repaired it", limit: 150) {
                    status = try cell.martlet("scrub", "status", "--json").output
                    let found = ["found", "met"].compactMap { number($0, in: status) }
                    return number("damaged", in: status) == 0 && found.reduce(0, +) > 0
                        && !status.contains("\"state\": \"running\"")
                        && !status.contains("\"state\": \"comparing\"")
                }
            } catch { throw TestFailure("\(error)\n\(status)") }
            let found = ["found", "met"].compactMap { number($0, in: status) }.reduce(0, +)
            print("    corrupt-replica: \(Int(found)) damaged records found or met")
            try eventually("\(victim) is drained", limit: 60 * Scenario.slowness) {
                let list = try cell.martlet("chunkserver", "list").output
                return list.split(separator: "\n").contains {
                    $0.hasPrefix(victim + " ") && $0.contains(" drained ")
                }
            }
            let health = try cell.attempt(["health"]).output
            #expect(health.contains("on \(victim) were found damaged"))
            for file in 0..<32 as Range<UInt64> {
                #expect(readBytes("\(cell.mount)/\(file)") == noise(4 << 20, seed: file))
            }
        }
    }

    @Test(
        "corrupt-only-replica: only damaged blocks return EIO, and health reports them",
        .enabled(if: Scenario.isChosen("corrupt-only-replica")))
    func rotOfTheLast() throws {
        try Cell.with(["--chunkservers", "1", "--goal", "1"]) { cell in
            let content = noise(16 << 20, seed: 26)
            try writeFile(cell.folder + "/local", content)
            try writeFile(cell.mount + "/file", content, sync: true)
            try cell.makeLossy(["chunkserver-1"], encrypts: true)
            func lost() throws -> [Int] {
                try run(["sh", "-c", "echo 1 >/proc/sys/vm/drop_caches"])
                let output = try cell.check(
                    "clients.print_lost_blocks", cell.folder + "/local", cell.mount + "/file"
                ).output
                return output.split(whereSeparator: \.isWhitespace).compactMap { Int($0) }
            }
            #expect(try lost() == [])
            try cell.tellDisk(of: "chunkserver-1", "rot 100 26")
            let places = try lost()
            print("    corrupt-only-replica: \(places.count) of \(content.count >> 16) blocks lost")
            #expect(places.count > 0 && places.count < 128)
            try cell.martlet("scrub", "start")
            try eventually("health tells which file, and fsck where") {
                let (health, check) = try (
                    cell.attempt(["health"]).output, cell.attempt(["fsck"]).output
                )
                return health.contains("DAMAGED_RECORDS") && health.contains("/file")
                    && places.contains { check.contains("/file: bytes \($0)-") }
            }
            #expect(readText("\(cell.path)/chunkserver-1/log").contains("the only replica"))
            #expect(try cell.attempt(["verify", "/"]).status == 4)
            // It was the cable: the bits are right again.
            try cell.tellDisk(of: "chunkserver-1", "rot 0 0")
            #expect(try lost() == [])
        }
    }

    @Test(
        "lost-disk-write: a read detects the loss, and the other replicas prevail",
        .enabled(if: Scenario.isChosen("lost-disk-write")),
        arguments: Scenario.isFull ? [false, true] : [false])
    func lostWrite(ofPrimary: Bool) throws {
        try Scenario.run("lost-disk-write") { scenario in
            let cell = scenario.cell
            let place = try scenario.place()
            let victim = ofPrimary ? place.primary : place.backups[0]
            try cell.makeLossy([victim])
            try cell.settled()
            for _ in 0..<5 {
                try cell.tellDisk(of: victim, "fail write 3 0")
                try scenario.workload.progress(limit: 60)
            }
            try cell.martlet("scrub", "start")
            try scenario.workload.progress(syncs: 10, reads: 10, limit: 60)
            try scenario.expectStalls(write: 5, read: 5)
            // And as what is found at a start.
            try cell.tellDisk(of: victim, "fail write 3 0")
            try scenario.workload.progress(limit: 60)
            try cell.kill(victim)
            try cell.up()
            try scenario.workload.progress(limit: 60)
            // A start does not read what a checkpoint covers, and the scrub may have passed before
            // the write was lost. The first read then finds the damage and triggers its repair.
            try eventually("the lost writes are repaired", limit: 120) {
                try cell.attempt(["verify", "/"]).status == 0
            }
        }
    }

    @Test(
        "slow-backup: a disk that writes 1 MB/s leaves the set, and writes are fast again",
        .enabled(if: Scenario.isChosen("slow-backup")))
    func slow() throws {
        try Scenario.run("slow-backup", pause: 0) { scenario in
            let cell = scenario.cell
            try cell.makeLossy(cell.members.filter { $0.hasPrefix("chunkserver") })
            try cell.settled()
            try scenario.copies(3, limit: 60)
            let victim = try scenario.place().backups[0]
            let epoch = try scenario.place().epoch
            try cell.tellDisk(of: victim, "rate 1000000")
            let begin = now()
            try eventually("\(victim) has left", limit: 10 * Scenario.slowness) {
                let place = try scenario.place()
                return place.epoch > epoch && !place.backups.contains(victim)
            }
            print("    slow-backup: gone after \(seconds(now() - begin))")
            try scenario.workload.progress(limit: 60)
            scenario.workload.resetStalls()
            try scenario.workload.progress(syncs: 10, limit: 60)
            try scenario.expectStalls(write: 1, read: 5)
            try cell.tellDisk(of: victim, "rate 0")
        }
    }

    @Test(
        "slow-leader-disk: a leader whose flushes take 5 s transfers the leadership",
        .enabled(if: Scenario.isChosen("slow-leader-disk")))
    func stuckLeader() throws {
        try Scenario.run("slow-leader-disk", servers: 3, pause: 1_000, isStorm: true) { scenario in
            let cell = scenario.cell
            try cell.makeLossy(["master-1", "master-2", "master-3"])
            let victim = try cell.leader()
            scenario.workload.resetStalls()
            try cell.tellDisk(of: victim, "delay sync 5000")
            try scenario.workload.progress(syncs: 40, reads: 40, limit: 30)
            try scenario.expectStalls(write: 2, read: 2)
            #expect(try cell.leader() != victim)
            try cell.tellDisk(of: victim, "delay sync 0")
            try scenario.workload.progress(syncs: 40, reads: 40, limit: 30)
        }
    }
}
