// Scenarios of dead and stopped masters, and of their disks, during a storm of changes of names,
// and of disks that are full.

import Base
import Glibc
import Testing

@Suite(.serialized) struct ScenarioMasterTests {
    @Test(
        "kill-leader: calls stall briefly, and each change happens once",
        .enabled(if: Scenario.isChosen("kill-leader")))
    func leader() throws {
        try Scenario.run("kill-leader", servers: 3, pause: 1_000, isStorm: true) { scenario in
            for _ in 0..<(Scenario.isFull ? 10 : 4) {
                try scenario.cell.kill(try scenario.cell.leader())
                try scenario.workload.progress(syncs: 10, limit: 30)
                try scenario.expectStalls(write: 3, read: 3)
                try scenario.cell.up()
                try scenario.workload.progress(syncs: 10, limit: 30)
            }
        }
    }

    @Test(
        "freeze-leader: another master leads, and the resumed leader gives no stale reply",
        .enabled(if: Scenario.isChosen("freeze-leader")))
    func pause() throws {
        try Scenario.run("freeze-leader", servers: 3, pause: 1_000, isStorm: true) { scenario in
            let leader = try scenario.cell.leader()
            try scenario.cell.signal(leader, SIGSTOP)
            try scenario.workload.progress(syncs: 10, limit: 30)
            try scenario.expectStalls(write: 3, read: 3)
            try scenario.workload.endure(seconds: 8)
            try scenario.cell.signal(leader, SIGCONT)
            try scenario.workload.progress(syncs: 40, reads: 40, limit: 30)
            try scenario.expectStalls(write: 3, read: 3)
        }
    }

    @Test(
        "kill-two-masters: fsync waits, and succeeds after the masters restart",
        .enabled(if: Scenario.isChosen("kill-two-masters")))
    func majority() throws {
        try Scenario.run("kill-two-masters", servers: 3, pause: 1_000, isStorm: true) { scenario in
            let leader = try scenario.cell.leader()
            let other = leader == "master-1" ? "master-2" : "master-1"
            try scenario.cell.kill(leader, other)
            // The storm may continue, because unsynced changes in delegated directories are local.
            let synced = try Running([
                "dd", "if=/dev/zero", "of=\(scenario.writing)/synced", "count=1", "conv=fsync",
            ])
            try synced.waitUntilBlocked()
            try throughout(seconds: 5, "fsync waits") { synced.isRunning }
            try scenario.cell.up()
            let back = now()
            #expect(try synced.wait(limit: 10 * Scenario.slowness).status == 0)
            try scenario.workload.progress(limit: 10 * Scenario.slowness)
            print("    kill-two-masters: resumed \(seconds(now() - back)) after the restart")
        }
    }

    @Test(
        "corrupt-master-log: the master reports the damage, fetches the log and votes again",
        .enabled(if: Scenario.isChosen("corrupt-master-log")))
    func rot() throws {
        try Scenario.run("corrupt-master-log", servers: 3, pause: 1_000, isStorm: true) {
            scenario in
            let lost = try follower(scenario.cell)
            try scenario.workload.progress(syncs: 40, limit: 30)
            try scenario.cell.kill(lost)
            try damageLog(in: "\(scenario.cell.path)/\(lost)/disk/segments")
            try votesAgain(lost, scenario)
            #expect(readText("\(scenario.cell.path)/\(lost)/log").contains("the log lost records"))
        }
    }

    @Test(
        "corrupt-two-logs: two masters repair each other's logs",
        .enabled(if: Scenario.isChosen("corrupt-two-logs")))
    func rotOnMost() throws {
        try Scenario.run("corrupt-two-logs", servers: 3, pause: 1_000, isStorm: true) { scenario in
            let cell = scenario.cell
            let leader = try cell.leader()
            _ = try follower(cell)
            try scenario.workload.progress(syncs: 40, limit: 30)
            let before = try configuration(cell)
            let masters = ["master-1", "master-2", "master-3"]
            try cell.kill(masters[0], masters[1], masters[2])
            let lost = masters.filter { $0 != leader }
            for (index, master) in lost.enumerated() {
                let folder = "\(cell.path)/\(master)/disk/segments"
                try damageEntry(of: try newestSegment(in: folder), at: Double(index + 1) / 3)
            }
            try cell.up()
            try scenario.workload.progress(syncs: 10, limit: 30)
            for master in lost {
                let log = readText("\(cell.path)/\(master)/log")
                #expect(log.contains("fetching 1 damaged log entries from other masters"))
                #expect(log.contains("log is repaired"))
                #expect(!log.contains("discarded the damaged log"))
            }
            try showVote(lost[0], scenario)
            #expect(try configuration(cell) == before)
        }
    }

    @Test(
        "empty-master-disk: the master has no vote until its new disk is admitted",
        .enabled(if: Scenario.isChosen("empty-master-disk")))
    func wiped() throws {
        try Scenario.run("empty-master-disk", servers: 3, pause: 1_000, isStorm: true) { scenario in
            let lost = try follower(scenario.cell)
            try scenario.cell.kill(lost)
            try run(["rm", "-r", "\(scenario.cell.path)/\(lost)/disk"])
            try votesAgain(lost, scenario)
            #expect(readText("\(scenario.cell.path)/\(lost)/log").contains("has a new disk"))
        }
    }

    @Test(
        "torn-master-log: the master discards the incomplete last group without an alarm",
        .enabled(if: Scenario.isChosen("torn-master-log")))
    func torn() throws {
        try Scenario.run("torn-master-log", servers: 3, pause: 1_000, isStorm: true) { scenario in
            let lost = try follower(scenario.cell)
            try scenario.workload.progress(syncs: 40, limit: 30)
            try scenario.cell.kill(lost)
            let folder = "\(scenario.cell.path)/\(lost)/disk/segments"
            let torn = try newestSegment(in: folder)
            let last = try tearLastGroup(of: torn)
            try votesOn(lost, scenario)
            let next = try newestSegment(in: folder)
            #expect(next.number(at: 56, bytes: 8) == torn.generation)
            #expect(next.number(at: 68, bytes: 8) < last, "the log goes on before it")
            #expect(!readText("\(scenario.cell.path)/\(lost)/log").contains("lost records"))
        }
    }

    @Test(
        "corrupt-checkpoint: the master starts from the older checkpoint and the log",
        .enabled(if: Scenario.isChosen("corrupt-checkpoint")))
    func checkpoint() throws {
        let options = ["--checkpoint-entries", "500"]
        try Scenario.run(
            "corrupt-checkpoint", servers: 3, options: options, pause: 1_000, isStorm: true
        ) {
            scenario in
            let cell = scenario.cell
            let lost = try follower(cell)
            let (disk, log) = ("\(cell.path)/\(lost)/disk", "\(cell.path)/\(lost)/log")
            func written() -> Int {
                readText(log).split(separator: "\n").count { $0.contains("wrote the checkpoint") }
            }
            // It is killed right after one: the next one must not have begun.
            try eventually("two checkpoints", limit: 60) { written() >= 2 }
            let count = written()
            try eventually("another checkpoint", limit: 60) { written() > count }
            try cell.kill(lost)
            let files = try ["checkpoint-0", "checkpoint-1"].map {
                try DiskContent("\(disk)/\($0)", magic: "MLSN")
            }
            let newest = try #require(
                files.max { $0.number(at: 24, bytes: 8) < $1.number(at: 24, bytes: 8) })
            try newest.overwrite(at: (1 << 20) + 100, [0xA5, 0x5A, 0xA5, 0x5A])
            try votesOn(lost, scenario)
            #expect(readText(log).contains("is damaged; falling back"))
        }
    }

    @Test(
        "full-masters: changes fail with ENOSPC only if all masters are full; reads continue",
        .enabled(if: Scenario.isChosen("full-masters")))
    func full() throws {
        try Cell.with { cell in
            let masters = ["master-1", "master-2", "master-3"]
            let (file, content) = (cell.mount + "/file", noise(4 << 20, seed: 36))
            try writeFile(file, content, sync: true)
            try cell.makeSmall(masters, mebibytes: 96)
            /// Long changes until one fails; the errno, 0 for none.
            func change(_ count: Int) throws -> Int32 {
                try cell.start(program: "clients.make_large_changes", file, "\(count)").wait()
                    .status
            }
            let first = try cell.leader()
            try cell.fillDisk(of: first)
            #expect(try change(1_000) == 0)
            #expect(try cell.leader() != first)
            for master in masters where master != first { try cell.fillDisk(of: master) }
            #expect(try change(10_000) == ENOSPC)
            #expect(mkdir(cell.mount + "/folder", 0o755) == -1 && errno == ENOSPC)
            // One starts without any space, and takes part all the same.
            try cell.kill(try cell.leader())
            try cell.up()
            try run(["sh", "-c", "echo 3 >/proc/sys/vm/drop_caches"])
            #expect(readBytes(file) == content)
            #expect(names(in: cell.mount) == ["file"])
            #expect(try change(1) == ENOSPC)
            try cell.expectExit(2, ["health"], saying: "MASTERS_FULL")
            for master in masters { try cell.fillDisk(of: master, false) }
            try eventually("changes go on") { try change(1) == 0 }
            #expect(try change(200) == 0)
            try cell.awaitCleanCheck()
            // Disks of this size always cause a warning.
            let report = try cell.attempt(["health"]).output
            #expect(
                report.contains("MASTER_DISK_NEARLY_FULL") && !report.contains("_DOWN"), "\(report)"
            )
        }
    }

    @Test(
        "clock-skew: an hour's error on each master in turn neither stalls nor reverses time",
        .enabled(if: Scenario.isChosen("clock-skew")))
    func wallClocks() throws {
        try Scenario.run("clock-skew", servers: 3, options: ["--wall-error"], pause: 20_000) {
            scenario in
            let cell = scenario.cell
            // It stays open: where its session expires, it takes no more.
            let file = open(cell.mount + "/open", O_RDWR | O_CREAT | O_CLOEXEC, 0o644)
            defer { close(file) }
            // Written bytes have the time by what their client heard last, names by the log.
            var latest: [Int64] = [0, 0]
            func look(_ made: String) throws {
                let bytes = Array(made.utf8)
                guard pwrite(file, bytes, bytes.count, 0) == bytes.count, fsync(file) == 0,
                    mkdir(made, 0o755) == 0
                else { throw TestFailure("\(made): errno \(errno)") }
                var (written, folder) = (stat(), stat())
                guard fstat(file, &written) == 0, stat(made, &folder) == 0 else {
                    throw TestFailure("\(made): errno \(errno)")
                }
                for (kind, time) in [written.st_mtim, folder.st_mtim].enumerated() {
                    let next = Int64(time.tv_sec) * 1_000_000_000 + Int64(time.tv_nsec)
                    #expect(next >= latest[kind], "\(made): back by \(latest[kind] - next) ns")
                    latest[kind] = next
                }
            }
            func elect(_ master: String) throws {
                guard try cell.leader() != master else { return }
                try cell.martlet("master", "transfer", String(master.suffix(1)))
            }
            let start = time(nil)
            for master in ["master-1", "master-2", "master-3"] {
                let clock = "\(cell.path)/\(master)/wall-error"
                // Clocks are reported every 5 s, and two wrong ones would be a majority (M23).
                try elect(master)
                try eventually("\(master) knows that the other clocks are right") {
                    let health = try cell.attempt(["health"]).output
                    return health.contains("redundancy") && !health.contains("CLOCK_SKEW")
                }
                try elect(master == "master-1" ? "master-2" : "master-1")
                try writeFile(clock, Array("3600".utf8))
                try elect(master)
                for error in [3_600, -3_600] {
                    try writeFile(clock, Array("\(error)".utf8))
                    for number in 0..<20 {
                        try look("\(cell.mount)/\(master)-\(error)-\(number)")
                        try scenario.workload.progress(syncs: 2, reads: 0, limit: 30)
                    }
                    try scenario.workload.progress(syncs: 10, limit: 30)
                    try scenario.expectStalls(write: 1, read: 1)
                }
                try eventually("health names the clock") {
                    try cell.attempt(["health"]).output
                        .contains("CLOCK_SKEW: master \(master.suffix(1)), the leader")
                }
                unlink(clock)
            }
            #expect(
                latest[1] / 1_000_000_000 < Int64(start) + 3_000, "one clock has shifted the cell")
        }
    }

    @Test(
        "shifted-cell: file times follow the clocks after all of them were 30 h ahead",
        .enabled(if: Scenario.isChosen("shifted-cell")))
    func shiftedCell() throws {
        try Scenario.run("shifted-cell", servers: 3, options: ["--wall-error"], pause: 20_000) {
            scenario in
            let cell = scenario.cell
            for error in [108_000, 0] {
                for master in 1...3 {
                    try writeFile(
                        "\(cell.path)/master-\(master)/wall-error", Array("\(error)".utf8))
                }
                try eventually("new and changed files are \(error) s ahead", limit: 60) {
                    try cell.shell("mkdir -p mnt/d; cd mnt/d; rm -f new; echo a >> old; : > new")
                    return ["d", "d/old", "d/new"].allSatisfy { name in
                        var found = stat()
                        return stat("\(cell.mount)/\(name)", &found) == 0
                            && abs(found.st_mtim.tv_sec - time(nil) - error) < 3_600
                    }
                }
                try cell.shell("m cat /d/old > got; cmp got mnt/d/old")
                try scenario.workload.progress(syncs: 10, limit: 30)
            }
            #expect(try cell.martlet("events").output.contains("date was set back"))
        }
    }

    private func follower(_ cell: Cell) throws -> String {
        try eventually("every vote has a disk") {
            try number("configuration", in: cell.martlet("master", "list", "--json").output)! >= 2
        }
        return try cell.leader() == "master-1" ? "master-2" : "master-1"
    }

    /// Starts it, without a stall, and shows that its vote counts: another one is killed.
    private func votesAgain(_ lost: String, _ scenario: Scenario) throws {
        let cell = scenario.cell
        let before = try configuration(cell)
        try cell.up()
        try eventually("\(lost) votes from its disk as it is now") {
            try configuration(cell) > before
                && !cell.martlet("master", "list").output.contains("other disk")
        }
        try showVote(lost, scenario)
    }

    private func configuration(_ cell: Cell) throws -> Double {
        number("configuration", in: try cell.martlet("master", "list", "--json").output) ?? 0
    }

    /// Starts it, and shows that its vote counts as before.
    private func votesOn(_ lost: String, _ scenario: Scenario) throws {
        let before = try configuration(scenario.cell)
        try scenario.cell.up()
        try showVote(lost, scenario)
        #expect(try configuration(scenario.cell) == before)
    }

    /// All went on without a stall, and goes on without another one.
    private func showVote(_ lost: String, _ scenario: Scenario) throws {
        let cell = scenario.cell
        try scenario.workload.progress(syncs: 10, limit: 30)
        try scenario.expectStalls(write: 2, read: 2)
        let third = ["master-1", "master-2", "master-3"].first {
            $0 != lost && $0 != (try? cell.leader())
        }
        try cell.kill(third!)
        try scenario.workload.progress(syncs: 10, limit: 30)
        try cell.up()
        try scenario.workload.progress(syncs: 10, limit: 30)
        try scenario.expectStalls(write: 3, read: 3)
    }

    /// Flips bytes in the middle of what is written of the log.
    private func damageLog(in folder: String) throws {
        let segment = try newestSegment(in: folder)
        let middle = segment.end / 2
        guard middle > 32 << 10 else { throw TestFailure("\(folder): next to no log") }
        let damaged = segment.bytes[middle..<(middle + (16 << 10))].map { $0 ^ 0x10 }
        try segment.overwrite(at: middle, damaged)
    }

    /// Flips a byte of what one entry says.
    private func damageEntry(of segment: DiskContent, at part: Double) throws {
        let start = Int(Double(segment.end) * part) / 64 * 64
        let record = stride(from: start, to: segment.end, by: 64).first { record in
            segment.bytes[record..<(record + 6)] == [0x4D, 0x4C, 0x52, 0x52, 1, 1]
                && segment.number(at: record + 24, bytes: 8) == segment.generation
                && segment.bytes[record + 64] == 2
        }
        guard let record else { throw TestFailure("\(segment.path): no entry") }
        let payload = record + 64 + Int(segment.number(at: record + 8, bytes: 4))
        try segment.overwrite(at: payload, [segment.bytes[payload] ^ 0x10])
    }

    private func newestSegment(in folder: String) throws -> DiskContent {
        let all = names(in: folder).compactMap {
            try? DiskContent("\(folder)/\($0)", magic: "MLSG")
        }
        guard let newest = all.max(by: { $0.generation < $1.generation }) else {
            throw TestFailure("no log in \(folder)")
        }
        return newest
    }

    /// As if the power had failed in the middle of the last group with records; the number of its
    /// last one.
    private func tearLastGroup(of segment: DiskContent) throws -> UInt64 {
        let pages = stride(from: segment.end / 4_096 * 4_096, to: 0, by: -4_096)
        let last = pages.first { page in
            segment.bytes[page..<(page + 6)] == [0x4D, 0x4C, 0x52, 0x52, 1, 255]
                && segment.number(at: page + 24, bytes: 8) == segment.generation
                && segment.number(at: page + 68, bytes: 4) > 0
        }
        guard let last else { throw TestFailure("\(segment.path): no group") }
        let length = Int(segment.number(at: last + 64, bytes: 4))
        let group = segment.bytes[last..<(last + length)]
        let middle = ((group.lastIndex { $0 != 0 } ?? last) + last) / 2
        try segment.overwrite(
            at: middle, [UInt8](repeating: 0, count: segment.end + 1 - middle))
        let count = segment.number(at: last + 68, bytes: 4)
        return segment.number(at: last + 16, bytes: 8) + count - 1
    }
}

/// A file of a disk as FORMATS.md has it.
private struct DiskContent {
    let path: String
    let bytes: [UInt8]

    init(_ path: String, magic: String) throws {
        self.path = path
        bytes = readBytes(path)
        guard bytes.starts(with: magic.utf8) else { throw TestFailure("\(path): no \(magic)") }
    }

    func number(at offset: Int, bytes count: Int) -> UInt64 {
        bytes[offset..<(offset + count)].reversed().reduce(0) { $0 << 8 | UInt64($1) }
    }
    /// Of a segment.
    var generation: UInt64 { number(at: 32, bytes: 8) }
    /// Its last byte that is not zero.
    var end: Int { bytes.lastIndex { $0 != 0 } ?? 0 }

    func overwrite(at offset: Int, _ content: [UInt8]) throws {
        let file = open(path, O_WRONLY | O_CLOEXEC)
        defer { close(file) }
        guard pwrite(file, content, content.count, off_t(offset)) == content.count,
            fsync(file) == 0
        else { throw TestFailure("\(path): errno \(errno)") }
    }
}
