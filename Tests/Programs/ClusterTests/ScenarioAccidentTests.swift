// Accidents of operators with real processes. Each test follows the advice of `health` back to OK.

import Glibc
import Testing

extension Cell {
    /// A cell with a goal of 1 and the file /data. `body` also gets the server that has the file.
    fileprivate static func withOneReplica(_ body: (Cell, String) throws -> Void) throws {
        try with(["--goal", "1", "--masters", "1"], mounted: false, repairDelay: 2) { cell in
            try writeFile(cell.folder + "/data", noise(300_000, seed: 60))
            try cell.shell("m put data /data")
            try body(cell, cell.place(of: "/data").primary)
        }
    }

    /// Gives up the server with the only replica of a file.
    fileprivate func loseReplica(of path: String) throws {
        try kill(try place(of: path).primary)
        try awaitFinding("SET_UNAVAILABLE")
        try shell("m set accept-loss --all --yes")
    }

    fileprivate func expectData() throws { try shell("m cat /data | cmp - data") }

    func awaitFinding(_ words: String...) throws {
        try eventually("health reports \(words)", limit: 60) {
            let text = try attempt(["health"]).output
            return words.allSatisfy { text.contains($0) }
        }
    }

    /// Waits until a server has stored a position in the log that follows all changes so far. The
    /// first new mark may have been on its way already.
    fileprivate func awaitLogMark(on server: String) throws {
        let file = "\(path)/\(server)/witness"
        for round in 1...2 {
            let old = readBytes(file)
            try martlet("mkdir", "/mark-\(round)")
            try eventually("\(server) has a new log mark") { readBytes(file) != old }
        }
    }

    /// Starts the stopped members, without waiting for sets that cannot serve.
    fileprivate func startMembers() throws { _ = try attempt(["up", path, "--deadline", "0.1"]) }

    func serve(_ directory: String, _ options: String...) throws -> Running {
        try start(
            [
                "chunkserver", "serve", "--dir", "\(folder)/\(directory)", "--listen",
                "127.0.0.1:0",
                "--key", path + "/cell.key", "--masters", "1=\(address(of: "master-1") ?? "")",
                "--segment-size", "8MiB",
            ] + options)
    }
}

@Suite(.serialized) struct ScenarioAccidentTests {
    @Test(
        "A total loss is confirmed, and names its files",
        .enabled(if: Scenario.isChosen("total-loss")))
    func totalLoss() throws {
        try Cell.withOneReplica { cell, server in
            try cell.kill(server)
            try cell.awaitFinding("SET_UNAVAILABLE", "martlet set accept-loss --all")
            try cell.expect("m chunkserver remove \(server) --force", 9, "accept-loss --all")
            try cell.expect("m set accept-loss --all", 9, "lost: all 1 chunks")
            try cell.shell("m set accept-loss --all --yes; m chunkserver remove \(server) --force")
            try cell.awaitFinding("DATA_LOST", "/data")
            try cell.expect("m fsck", 4, "/data")
            let read = try cell.attempt(["cat", "/data"])
            #expect(read.status != 0 && read.output.isEmpty)
            try cell.shell("m put --force data /data")
            try cell.awaitHealth()
            try cell.expectData()
        }
    }

    @Test(
        "A mirror continues from a snapshot that has lost data",
        .enabled(if: Scenario.isChosen("lost-base")))
    func lostBase() throws {
        try Cell.withOneReplica { cell, _ in
            let replicate = "m volume replicate /v --to \(cell.path):/w"
            try cell.shell("m volume create /v; m volume create /w --goal 3; m put data /v")
            let server = try cell.place(of: "/v/data").primary
            try cell.shell("m snapshot create /v one; " + replicate)
            try cell.up(["--mount", cell.mount])
            try cell.kill(server)
            try cell.awaitFinding("SET_UNAVAILABLE")
            try cell.shell("m set accept-loss --all --yes; echo new > mnt/v/data")
            try cell.awaitFinding("DATA_LOST", "/v/.snapshots/one/data")
            try cell.shell("m snapshot create /v two; " + replicate)
            #expect(try cell.martlet("cat", "/w/data").output == "new\n")
            try cell.shell("m clone /v/.snapshots/one/data /v/copy; m snapshot remove /v one")
            try cell.expect("m fsck", 4, "/v/copy")
        }
    }

    @Test(
        "A mirror that has lost data is repaired, except for its older snapshots",
        .enabled(if: Scenario.isChosen("lost-mirror")))
    func lostMirror() throws {
        try Cell.withOneReplica { cell, _ in
            let replicate = "m volume replicate /v --to \(cell.path):/w"
            try cell.shell("m volume create /v --goal 3; m volume create /w; m put data /v")
            try cell.shell("m snapshot create /v one; m snapshot create /v two; " + replicate)
            try cell.shell("m snapshot hold /w two")
            try cell.loseReplica(of: "/w/data")
            try cell.expect(replicate, 3, "snapshot remove /w NAME): one")
            try cell.shell("m cat /w/data | cmp - data; m cat /w/.snapshots/two/data | cmp - data")
            try cell.expect("m snapshot remove /w two", 9, "keep")
            try cell.shell("m snapshot remove /w one; m snapshot create /v three; " + replicate)
            try cell.shell("m cat /w/.snapshots/three/data | cmp - data")
            #expect(try !cell.attempt(["fsck"]).output.contains("/w/"))
        }
    }

    @Test(
        "A damaged snapshot that a mirror has locked stays, and the repaired one gets another name",
        .enabled(if: Scenario.isChosen("lost-mirror")))
    func lostLockedMirror() throws {
        try Cell.withOneReplica { cell, _ in
            let replicate = "m volume replicate /v --to \(cell.path):/w"
            try cell.shell("m volume create /v --goal 3; m volume create /w; m put data /v")
            try cell.shell(
                "m snapshot schedule /w --lock 1d; m snapshot create /v one; " + replicate)
            try cell.loseReplica(of: "/w/data")
            try cell.expect(replicate, 3, "one")
            try cell.shell(
                "m cat /w/.snapshots/$(m ls /w/.snapshots | grep repaired)/data | cmp - data")
            try cell.expect("m snapshot remove /w one", 9, "locked")
            try cell.shell("m snapshot unlock /w one; m snapshot remove /w one")
            try cell.shell("m snapshot create /v two; " + replicate)
            try cell.shell("m cat /w/.snapshots/two/data | cmp - data")
        }
    }

    @Test(
        "A stream into a mirror that has lost data fails, and a full one repairs it",
        .enabled(if: Scenario.isChosen("lost-receiver")))
    func lostReceiver() throws {
        try Cell.withOneReplica { cell, _ in
            func send(_ name: String, _ base: String = "", _ flag: String = "") -> String {
                "m snapshot create /v \(name); m snapshot send /v \(name) \(base) > stream; "
                    + "m snapshot receive /w \(flag) < stream"
            }
            try cell.shell("m volume create /v --goal 3; m volume create /w; m put data /v")
            try cell.shell(send("one"))
            try cell.loseReplica(of: "/w/data")
            try cell.expect(send("two", "--from one"), 3, "snapshot receive --force")
            try cell.expect(send("three", "", "--force"), 3, "snapshot remove /w NAME")
            try cell.shell("m cat /w/data | cmp - data")
            let promoted = try cell.shell("m volume promote /w 2>&1")
            #expect(promoted.contains("/w/.snapshots/one/data"), "\(promoted)")
            for name in try cell.martlet("ls", "/w/.snapshots").output.split(separator: "\n")
            where name != "three" {
                try cell.martlet("snapshot", "remove", "/w", String(name))
            }
            #expect(try !cell.attempt(["health"]).output.contains("/w/"))
        }
    }

    @Test(
        "A drain names a change of the medium, and is refused without room",
        .enabled(if: Scenario.isChosen("drain-check")))
    func drainCheck() throws {
        let options = [
            "--goal", "1", "--masters", "1", "--chunkservers", "2", "--capacity", "128M",
        ]
        try Cell.with(options, mounted: false) { cell in
            try cell.shell("head -c 5M /dev/urandom > data; m put data /data")
            let server = try cell.place(of: "/data").primary
            try cell.shell("m chunkserver media chunkserver-{1,2} ssd")
            try cell.martlet("chunkserver", "media", server, "hdd")
            // A later report of the server has the size of the data.
            try cell.awaitLogMark(on: server)
            let drained = try cell.shell("m chunkserver drain \(server) 2>&1")
            #expect(drained.contains("change their medium to ssd"), "\(drained)")
            try cell.martlet("chunkserver", "undrain", server)
            try cell.shell("for file in {1..28}; do m put data /$file; done")
            try cell.expect("m chunkserver drain \(server) --detach", 9, "have no room")
        }
    }

    @Test(
        "A full cell leaves no gap in a file, and frees space",
        .enabled(if: Scenario.isChosen("full-cell")))
    func fullCell() throws {
        try Cell.with(["--masters", "1", "--capacity", "128M"]) { cell in
            try cell.shell("head -c 160M /dev/urandom > data")
            try cell.expect("cp data mnt/data", 1, "No space left")
            try cell.shell("m get /data got; test -s got; cmp -n $(stat -c %s got) data got")
            try cell.awaitFinding("WRITES_FAIL", "remove files")
            try cell.shell("m rm /data")
            try cell.awaitHealth()
        }
    }

    @Test(
        "New servers end the findings about lost ones",
        .enabled(if: Scenario.isChosen("too-few-servers")))
    func tooFewServers() throws {
        try Cell.with(["--masters", "1"], mounted: false, repairDelay: 2) { cell in
            try cell.shell("echo text > data; m put data /data")
            try cell.kill("chunkserver-2", "chunkserver-3")
            try cell.awaitFinding("CRITICAL NO_PLACE", "SET_NOT_SERVING", "add a chunk server")
            for directory in ["fourth", "fifth"] { _ = try cell.serve(directory) }
            try eventually("the lost servers can be removed", limit: 60) {
                try cell.attempt(["chunkserver", "remove", "chunkserver-2", "chunkserver-3"]).status
                    == 0
            }
            try cell.awaitHealth()
            try cell.expectData()
        }
    }

    @Test("A clone stops, and a moved disk serves", .enabled(if: Scenario.isChosen("moved-disk")))
    func movedDisk() throws {
        try Cell.withOneReplica { cell, server in
            try cell.whileStopped([server]) { try cell.shell("cp -a \(cell.path)/\(server) clone") }
            let clone = try cell.serve("clone").wait()
            #expect(clone.status == 10 && clone.errors.contains("is in use by"), "\(clone.errors)")
            try cell.kill(server)
            try cell.shell(
                "mv \(cell.path)/\(server)/disk moved; mkdir new; echo 60 > new/server-id")
            _ = try cell.serve("new", "--disk", cell.folder + "/moved")
            try cell.expectData()
            try cell.awaitFinding("martlet chunkserver remove \(server)")
            try cell.martlet("chunkserver", "remove", server)
            try cell.awaitHealth()
        }
    }

    @Test(
        "An old image serves only after a confirmation",
        .enabled(if: Scenario.isChosen("old-image")))
    func oldImage() throws {
        try Cell.withOneReplica { cell, server in
            let disk = "\(cell.path)/\(server)/disk"
            func put(_ file: String) throws {
                try eventually("\(file) is on \(server)") {
                    try cell.shell("m put --force data \(file)")
                    return try cell.place(of: file).primary == server
                }
            }
            try put("/grown")
            try cell.up(["--mount", cell.mount])
            try cell.whileStopped([server]) { try cell.shell("cp -a \(disk) image") }
            try cell.shell("echo new | dd of=mnt/data conv=notrunc,fsync")
            try cell.shell("cat data >> mnt/grown; m umount mnt")
            try put("/late")
            try cell.kill(server)
            try cell.shell("rm -r \(disk); mv image \(disk)")
            try cell.startMembers()
            try cell.awaitFinding("DISK_OUTDATED: \(server)", "martlet set accept-loss --all")
            #expect(try cell.attempt(["cat", "/data", "--deadline", "2"]).output.isEmpty)
            try cell.shell("m set accept-loss --all --yes")
            try cell.awaitFinding("DATA_LOST", "3 files cannot be read", "/data", "/grown", "/late")
            try cell.expect("m cat /data", 1, "Input/output error")
            try cell.shell("m accept /data --yes")
            for file in ["/grown", "/late"] {
                try cell.expect("m cat \(file) > /dev/null", 1, "Input/output error")
                try cell.martlet("rm", file)
            }
            try cell.awaitHealth()
            try cell.expectData()
        }
    }

    @Test("A read-only disk serves its files", .enabled(if: Scenario.isChosen("read-only-disk")))
    func readOnlyDisk() throws {
        if geteuid() != 0 { try Test.cancel("needs root") }
        try Cell.withOneReplica { cell, server in
            let disk = "\(cell.path)/\(server)/disk"
            try cell.kill(server)
            try cell.shell("mount --bind -o ro \(disk) \(disk)")
            try cell.startMembers()
            try cell.awaitFinding("DISK_FAILED", "copy a read-only one")
            try cell.expectData()
            try cell.expect("m set accept-loss --all --yes", 9, "can still read set")
            try cell.kill(server)
            try cell.shell("cp -a \(disk) copy; umount \(disk); rm -r \(disk); mv copy \(disk)")
            try cell.up()
            try cell.awaitHealth()
            try cell.expectData()
        }
    }

    @Test(
        "Empty masters show no empty file system", .enabled(if: Scenario.isChosen("empty-masters")))
    func emptyMasters() throws {
        try Cell.withOneReplica { cell, _ in
            try cell.shell("m volume create /v; m volume create /w; m snapshot create /v one")
            let replicate = "m volume replicate /v --to \(cell.path):/w"
            try cell.shell(replicate + "; m snapshot send /v one > stream; m meta dump checkpoint")
            try cell.awaitArchive()
            try cell.killMasters()
            let address = try #require(cell.address(of: "master-1"))
            let empty = try cell.start([
                "master", "serve", "--dir", cell.folder + "/empty", "--id", "1", "--listen",
                address,
                "--peers", "1=\(address)", "--key", cell.path + "/cell.key", "--segment-size",
                "8MiB",
            ])
            try cell.awaitFinding("MASTERS_LOST_STATE", "martlet meta recover")
            for command in [["ls", "/"], ["mkdir", "/new"]] {
                #expect(try cell.attempt(command + ["--deadline", "1"]).status != 0)
            }
            empty.signal(SIGKILL)
            _ = try empty.wait()
            try cell.shell("m meta recover dump")
            try cell.restoreMasters(from: cell.folder + "/dump", isNewest: true)
            try cell.expectData()
            // The snapshot has kept the identity that the stream names.
            try cell.expect("m snapshot receive /w < stream", 9, "already has this snapshot")
            try cell.awaitHealth()
        }
    }

    @Test("A master on an old image is noticed", .enabled(if: Scenario.isChosen("old-master")))
    func oldMaster() throws {
        try Cell.withOneReplica { cell, _ in
            let disk = cell.path + "/master-1/disk"
            try cell.awaitArchive()
            try cell.whileStopped(["master-1"]) { try cell.shell("cp -a \(disk) image") }
            try cell.shell("echo new >> data; m put data /data")
            try cell.awaitLogMark(on: "chunkserver-1")
            try cell.awaitArchive()
            for member in cell.members { try cell.kill(member) }
            try cell.shell("rm -r \(disk); mv image \(disk)")
            try cell.startMembers()
            try cell.awaitFinding("MASTERS_ROLLED_BACK", "meta recover")
            #expect(try cell.attempt(["cat", "/data", "--deadline", "1"]).output.isEmpty)
            try cell.killMasters()
            try cell.shell("m meta recover dump")
            try cell.restoreMasters(from: cell.folder + "/dump", isNewest: true)
            try cell.expectData()
            try cell.awaitHealth()
        }
    }

    @Test(
        "Hosts on old images leave the only current disk alone",
        .enabled(if: Scenario.isChosen("old-hosts")))
    func oldHosts() throws {
        try Cell.with(["--masters", "1"], mounted: false, repairDelay: 2) { cell in
            let old = ["master-1", "chunkserver-1", "chunkserver-2"]
            func forOld(_ script: String) throws {
                try cell.shell(
                    "for m in \(old.joined(separator: " ")); do d=\(cell.path)/$m; \(script); done")
            }
            try cell.shell("echo old > data; m put data /data")
            try cell.awaitArchive()
            try cell.whileStopped(old) { try forOld("cp -a $d/disk $m") }
            try cell.shell("echo new >> data; m put data /data")
            try cell.awaitLogMark(on: "chunkserver-3")
            try cell.awaitArchive()
            try cell.signal("chunkserver-3", SIGSTOP)
            for member in old { try cell.kill(member) }
            try forOld("rm -rf $d/disk $d/witness; mv $m $d/disk")
            try cell.startMembers()
            try eventually("the old images serve on their own") {
                try cell.attempt(["cat", "/data", "--deadline", "2"]).output == "old\n"
                    && number("waiting", in: cell.attempt(["status", "--json"]).output) == 0
            }
            try cell.signal("chunkserver-3", SIGCONT)
            try cell.awaitFinding("MASTERS_ROLLED_BACK", "each chunk server that runs on an old")
            for member in old { try cell.kill(member) }
            try forOld("rm -r $d/disk")
            try cell.shell("m meta recover dump; m meta load dump")
            try cell.startMembers()
            try cell.shell("m meta adopt --without-missing --deadline 90")
            try cell.expectData()
            try cell.awaitHealth()
        }
    }

    @Test(
        "A client without chunk servers frees its directory",
        .enabled(if: Scenario.isChosen("cut-off-writer")))
    func cutOffWriter() throws {
        if let lack = Network.lack { try Test.cancel("\(lack)") }
        try Cell.withHosts(masters: 1, servers: 3) { cell, network in
            try cell.mount(cell.folder + "/other", on: "client-2")
            try cell.shell("mkdir other/d; echo old > other/d/old; sync other/d/old")
            try network.cut(["client-2"], (1...3).map { "chunkserver-\($0)" })
            let writer = try Running(["sh", "-c", "echo new > \(cell.folder)/other/d/new"])
            try cell.awaitFinding("CLIENT_CANNOT_REACH")
            let reader = try Running(["ls", "-l", cell.mount + "/d"])
            try cell.awaitFinding("CLIENT_BLOCKS_OTHERS")
            #expect(try reader.succeed().output.contains("old"))
            try network.heal()
            _ = try writer.wait()
            try eventually("the write arrives, or its loss is reported") {
                try readText(cell.mount + "/d/new") == "new\n"
                    || cell.attempt(["health"]).output.contains("CLIENT_LOST_WRITES")
            }
        }
    }

    @Test(
        "A failback changes nested volumes in every way",
        .enabled(if: Scenario.isChosen("nested-failback")))
    func nestedFailback() throws {
        try Cell.with { cell in
            let (there, back) = ("/v --to \(cell.path):/w", "/w --to \(cell.path):/v")
            try cell.shell(
                """
                m volume create /v; m volume create /v/d --size 1M; m volume create /v/d/deep
                m volume create /w; mkdir mnt/v/d/x mnt/v/d/deep/x
                for f in top d/{kept,gone,x/old} d/deep/x/old; do echo $f > mnt/v/$f; done
                head -c 700K /dev/urandom > mnt/v/d/big; m snapshot create /v/d own
                m volume demote /v; m volume replicate \(there); m volume promote /w
                cd mnt/w; echo more | tee -a top >> d/kept; rm d/gone d/big; mkdir -p d/a/b
                head -c 700K /dev/urandom > d/a/b/big; ln d/a/b/big d/link; ln -s kept d/symbolic
                mv d/x d/a; mv d/deep/x/{old,new}
                """)
            try cell.expect("echo late > mnt/v/d/late", 1, "Read-only")
            try cell.expect("head -c 500K /dev/zero > mnt/w/d/over", 1, "quota")
            try cell.expect("m volume replicate \(there)", 9, "target, /w in the cell \(cell.path)")
            try cell.shell("rm mnt/w/d/over; m volume demote /w; m volume replicate \(back)")
            try cell.expectEqual("mnt/v", "mnt/w")
            try cell.shell("m volume promote /v; test -e mnt/v/d/.snapshots/own/gone")
        }
    }
}
