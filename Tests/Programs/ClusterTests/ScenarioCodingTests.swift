// Coded volumes with real processes: applications, a full cell, lost masters, accidents, media.

import Glibc
import Testing

extension Cell {
    /// Three chunk servers with three disks each, and the volume /v.
    fileprivate static func withVolume(_ options: [String] = [], _ body: (Cell) throws -> Void)
        throws
    {
        try with(["--masters", "1", "--disks", "3"] + options, repairDelay: 3) { cell in
            try cell.shell("m volume create /v --keep-deleted 0; mkdir want")
            try body(cell)
        }
    }

    /// Adds files to /v, and to the local directory `want`.
    fileprivate func addFiles(_ numbers: Range<Int>, of size: String = "7000001") throws {
        for number in numbers {
            try shell("head -c \(size) /dev/urandom > want/\(number); m put want/\(number) /v")
        }
    }

    fileprivate func expectFiles() throws {
        try shell("rm -rf got; m get -r /v got; diff -r want got")
    }

    fileprivate func figure(_ name: String) throws -> Double {
        // The lists of members come first, and have fields of the same names.
        let totals = try martlet("status", "--json").output.split(separator: "\"redundancy\"")
        return try #require(number(name, in: totals[1]))
    }

    fileprivate func convert(to code: String) throws {
        try martlet("volume", "set", "/v", "--code", code, "--yes")
        try martlet("volume", "wait", "/v", "--deadline", "400", limit: 420)
        try expectFiles()
    }

    /// The server starts again with an empty disk in its place.
    fileprivate func destroyDisk(_ disk: String, of server: String) throws {
        try kill(server)
        try shell("rm -r \(path)/\(server)/\(disk)")
        _ = try attempt(["up", path, "--deadline", "5"])
    }

    fileprivate func awaitRebuilds() throws {
        try eventually("the shards are rebuilt, and the lost disks have left", limit: 180) {
            try figure("groups_lacking") == 0
                && !martlet("chunkserver", "list").output.contains(" lost ")
        }
    }

    fileprivate func recoverMasters() throws {
        try killMasters()
        try shell("m meta recover dump --force; rm -r \(path)/master-1/disk; m meta load dump")
        _ = try attempt(["up", path, "--deadline", "10"])
        try awaitFinding("SETS_HELD")
        #expect(try !attempt(["health"]).output.contains("SHARDS_MISSING"))
        try martlet("meta", "adopt", "--without-missing", "--deadline", "90")
        try expectFiles()
        try eventually("the leftovers are discarded", limit: 60) {
            try attempt(["meta", "discard", "--yes", "--ignore-archive"]).status == 0
        }
    }
}

/// fio and an S3 client, whose files become cold between their rounds. If MARTLET_FSX names the
/// fsx of xfstests, it runs during the rounds and is stopped between them.
private struct Applications {
    private static let fio =
        "fio --name=job --filename=mnt/v/fio --size=48M --verify=crc32c --verify_fatal=1 "
        + "--verify_state_save=0 --bs=16k --end_fsync=1 --output=fio.log"
    private let cell: Cell
    private let aws: String
    private var fsx: Running?

    init(_ cell: Cell) throws {
        self.cell = cell
        let exports = try cell.shell("m up \(cell.path) --s3 27490 2>&1 | grep -o 'export .*'")
        aws = exports + "\(sources)/.build/s3-clients/bin/aws"
        try cell.shell(
            """
            m volume create /s3 --code 4+2 --cold-after 10s --yes
            m volume set /v --code 4+2 --cold-after 10s --yes
            \(aws) s3 mb s3://bucket
            """)
        guard let program = getenv("MARTLET_FSX").map({ String(cString: $0) }) else { return }
        fsx = try Running([
            program, "-q", "-S", "1", "-c", "50", "-l", "30000000", "-P", cell.folder,
            cell.mount + "/v/fsx",
        ])
    }

    /// Checks the files of the last round, and changes them while `event` happens.
    func round(_ number: Int, _ event: () throws -> Void) throws {
        fsx?.signal(SIGCONT)
        if number > 0 {
            try cell.shell(
                """
                \(Self.fio) --rw=write --verify_only
                \(aws) s3 cp s3://bucket/object - | cmp - object
                \(aws) s3api head-object --bucket bucket --key object | cmp - head
                """)
        }
        let script =
            number == 0
            ? "\(Self.fio) --rw=write" : "\(Self.fio) --rw=randwrite --io_size=\(number * 5)M"
        let fio = try Running(["sh", "-c", "cd \(cell.folder); " + script])
        try event()
        try cell.shell(
            """
            head -c 20000001 /dev/urandom > object
            \(aws) s3 cp object s3://bucket/object
            \(aws) s3api head-object --bucket bucket --key object > head
            """)
        try fio.succeed(limit: 300)
        fsx?.signal(SIGSTOP)
        try eventually("the files are coded", limit: 120) {
            try ["/v/fio", "/s3/bucket/object"].allSatisfy {
                try cell.martlet("info", $0).output.contains("shards")
            }
        }
        guard let fsx else { return }
        if !fsx.isRunning { throw TestFailure("fsx: \(try fsx.wait())") }
        print(
            "    fsx file is coded:", try cell.martlet("info", "/v/fsx").output.contains("shards"))
    }

    func stop() throws {
        fsx?.signal(SIGKILL)
        _ = try fsx?.wait()
    }
}

@Suite(.serialized) struct ScenarioCodingTests {
    @Test(
        "Applications use coded files beside snapshots, a restart and two lost disks",
        .enabled(if: Scenario.isChosen("coded-load")))
    func load() throws {
        try Cell.withVolume { cell in
            let applications = try Applications(cell)
            defer { try? applications.stop() }
            try applications.round(0) {}
            try applications.round(1) {
                try cell.shell("m snapshot create /v one; m clone /v/.snapshots/one/fio /v/clone")
                try cell.shell("m mount --restart mnt; m cat /v/clone > clone")
            }
            try applications.round(2) {
                try cell.shell("m snapshot create /v two; m snapshot remove /v one")
                try cell.destroyDisk("disk-2", of: "chunkserver-1")
                try cell.destroyDisk("disk-3", of: "chunkserver-2")
            }
            try cell.awaitRebuilds()
            try applications.round(3) { try cell.martlet("snapshot", "remove", "/v", "two") }
            try cell.shell("m cat /v/fio > fio")
            for server in (1...3).map({ "chunkserver-\($0)" }) {
                try cell.awaitHealth()
                try cell.martlet("chunkserver", "can-stop", server)
                try cell.kill(server)
                try cell.shell("m cat /v/fio | cmp - fio; m cat /v/clone | cmp - clone")
                try cell.up()
            }
            try cell.awaitHealth()
            try cell.martlet("verify", "/")
        }
    }

    @Test(
        "A nearly full cell converts, changes its code when it grows, and converts back",
        .enabled(if: Scenario.isChosen("coded-full-cell")))
    func fullCell() throws {
        try Cell.withVolume(["--capacity", "256MiB"]) { cell in
            func disks() throws -> (used: Double, capacity: Double) {
                try (cell.figure("used"), cell.figure("capacity"))
            }
            var count = 0
            while case let now = try disks(), now.used < now.capacity * 0.96 {
                let isNear = now.used > now.capacity * 0.85
                // A set with a full disk refuses a file while others still have room.
                if (try? cell.addFiles(count..<count + 1, of: isNear ? "1200001" : "7000001"))
                    == nil
                {
                    try cell.shell("rm want/\(count)")
                }
                count += 1
                try #require(count < 1_000)
            }
            let before = try disks().used
            try cell.convert(to: "4+2")
            try eventually("half of the space is free") { try disks().used < before * 0.55 }
            // The way back does not fit now, so it pauses and leaves room for writers.
            try cell.shell("head -c 130M /dev/urandom | split -b 2M - mnt/part; m sync mnt")
            try cell.martlet("volume", "set", "/v", "--code", "none")
            try cell.expect("m volume wait /v --deadline 50", 124, "too few disks have room")
            try eventually("room is left") { try disks().used < before }
            try cell.shell("rm mnt/part*")
            try cell.convert(to: "4+2")
            try cell.up(["--chunkservers", "4"])
            try cell.convert(to: "5+3")
            #expect(try cell.martlet("info", "/v/0").output.contains("5+3"))
            try cell.convert(to: "none")
            #expect(try cell.figure("coded_bytes") == 0)
        }
    }

    @Test(
        "The archive restores every file if the masters are lost in an encoding or a rebuild",
        .enabled(if: Scenario.isChosen("coded-recovery")))
    func recovery() throws {
        try Cell.withVolume { cell in
            try cell.addFiles(0..<12, of: "30000001")
            try cell.shell("m umount mnt; m volume set /v --code 4+2 --yes")
            try cell.awaitArchive()
            try cell.addFiles(12..<24, of: "30000001")
            try cell.awaitArchive()
            try cell.shell("m volume set /v --code 2+1 --yes")
            try eventually("some files have the new code") {
                try cell.martlet("info", "/v/1").output.contains("2+1")
            }
            try cell.recoverMasters()
            try cell.convert(to: "4+2")
            try cell.awaitArchive()
            try cell.destroyDisk("disk-2", of: "chunkserver-1")
            try eventually("a rebuild has begun") {
                try cell.martlet("events").output.contains("began to rebuild")
            }
            try cell.recoverMasters()
            try cell.awaitRebuilds()
            try cell.shell("m fsck --repair || test $? = 1; m verify /")
        }
    }

    @Test(
        "Stripes survive lost system disks, a clone and a moved disk; a large loss names files",
        .enabled(if: Scenario.isChosen("coded-accidents")))
    func accidents() throws {
        try Cell.withVolume { cell in
            try cell.addFiles(0..<12)
            try cell.martlet("umount", cell.mount)
            try cell.convert(to: "4+2")
            try cell.kill("chunkserver-1", "chunkserver-2", "chunkserver-3")
            try cell.shell("rm \(cell.path)/chunkserver-?/server-id")
            try cell.up()
            try cell.expectFiles()
            try cloneAndMove(cell)
            try loseTwoServers(cell)
        }
    }

    @Test(
        "A move leaves room on its medium, and a relabelled disk keeps no replica",
        .enabled(if: Scenario.isChosen("media")))
    func media() throws {
        try Cell.withVolume(["--capacity", "256MiB"]) { cell in
            try cell.shell(
                """
                m chunkserver media chunkserver-{1,2,3} ssd
                m chunkserver media chunkserver-{1,2,3}/3 hdd
                m volume set /v --media ssd; m volume create /h --media hdd
                """)
            try cell.expect("m volume set /h --goal 4", 9, "needs 4 hdd disks")
            // The moves that have begun must be small beside the last 15 % of these disks.
            try cell.shell("head -c 200M /dev/urandom | split -b 250k - mnt/v/part; m sync mnt")
            try cell.addFiles(0..<1, of: "4000001")
            try cell.martlet("volume", "set", "/v", "--media", "hdd")
            try cell.expect("m volume wait /v --deadline 20", 124, "too few disks have room")
            #expect(try cell.martlet("volume", "list").output.contains("too few disks have room"))
            try cell.shell("m put want/0 /h; rm mnt/v/part*; m volume wait /v")
            try cell.shell("m chunkserver media chunkserver-{1,2,3}/1 hdd")
            try cell.shell("m chunkserver media chunkserver-{1,2,3}/3 ssd")
            try eventually("the data has left the former hard disks", limit: 60) {
                try !cell.martlet("info", "/v/0").output.contains(/chunkserver-\d\/[23]/)
                    && cell.figure("stored") < 30e6
            }
            try cell.expectFiles()
            try cell.awaitHealth()
            // `df` counts the medium, or all disks if the cell has none of that medium.
            let ratio = "echo $(( ($(stat -fc %b mnt) + 9) / $(stat -fc %b mnt/h) ))"
            try eventually("df counts three of nine disks") { try cell.shell(ratio) == "3\n" }
            try cell.shell("m chunkserver media chunkserver-{1,2,3} ssd")
            try eventually("df counts all disks") { try cell.shell(ratio) == "1\n" }
        }
    }

    private func cloneAndMove(_ cell: Cell) throws {
        let (first, second) = (cell.path + "/chunkserver-1", cell.path + "/chunkserver-2")
        try cell.whileStopped(["chunkserver-1"]) { try cell.shell("cp -a \(first) clone") }
        let clone = try cell.serve("clone").wait()
        #expect(clone.status == 10 && clone.errors.contains("is in use by"), "\(clone.errors)")
        // The second server may then have three shards of a stripe.
        try cell.kill("chunkserver-1", "chunkserver-2")
        try cell.shell("rm -r clone; mv \(first)/disk-3 moved; mv \(second)/disk-3 \(first)/")
        try cell.shell("mv moved \(second)/disk-3")
        try cell.up()
        try cell.expectFiles()
        for server in (1...3).map({ "chunkserver-\($0)" }) {
            try eventually("\(server) can stop", limit: 120) {
                try cell.attempt(["chunkserver", "can-stop", server]).status == 0
            }
        }
    }

    private func loseTwoServers(_ cell: Cell) throws {
        try cell.awaitRebuilds()
        try cell.kill("chunkserver-1", "chunkserver-2")
        try cell.shell("rm -r \(cell.path)/chunkserver-[12]/disk*")
        _ = try cell.attempt(["up", cell.path, "--deadline", "5"])
        try cell.awaitFinding("SHARDS_MISSING", "cannot be read in full", "accept-loss --all")
        try cell.expect("m set accept-loss --all", 9, "shards")
        try cell.shell("m set accept-loss --all --yes")
        try cell.awaitFinding("DATA_LOST", "12 files")
        try cell.expect("m fsck", 4, "/v/11")
        try cell.expect("m cat /v/0 > part", 1, "Input/output error")
        try cell.shell("cmp -n $(stat -c %s part) part want/0; m put --force want/* /v")
        try cell.expectFiles()
        try eventually("the cell is healthy", limit: 120) {
            try cell.attempt(["health"]).status == 0
        }
    }
}
