// Chunk servers with several disks: each disk fails, is drained and is recognised by itself.

import Base
import Glibc
import Testing

@Suite(.serialized) struct DiskTests {
    /// The state of a server or disk in `chunkserver list`.
    private func state(_ name: String, _ cell: Cell) throws -> String {
        let list = try cell.martlet("chunkserver", "list").output
        let row = list.split(separator: "\n").first { $0.hasPrefix(name + " ") }
        return row.map(String.init) ?? ""
    }

    @Test("A disk that fails stops alone: its server goes on, the data stays, health names it")
    func failure() throws {
        try Cell.with(["--disks", "2"], mounted: false) { cell in
            try eventually("all six disks are up") {
                try cell.martlet("chunkserver", "list", "--json").output
                    .split(separator: "\n").count { $0.contains("\"up\": true") } == 6
            }
            let first = noise(8 << 20, seed: 51)
            try writeFile(cell.folder + "/first", first)
            try cell.martlet("put", cell.folder + "/first", "/first")
            // No set has two copies on one server.
            try cell.awaitCleanCheck()

            // The server notices this without a write.
            let disk = cell.path + "/chunkserver-1/disk-2"
            #expect(rename(disk + "/segments", disk + "/gone") == 0)
            let pid = try cell.pid("chunkserver-1")
            let start = Cell.startTime(pid)
            try eventually("health names the disk") {
                let outcome = try cell.attempt(["health", "--json"])
                return outcome.status == 1 && outcome.output.contains("DISK_FAILED")
                    && outcome.output.contains("chunkserver-1/2")
            }
            #expect(Cell.startTime(pid) == start, "the process goes on")
            #expect(try state("chunkserver-1/1", cell).contains(" up "))
            #expect(try !state("chunkserver-1/2", cell).contains(" up "))
            try cell.martlet("get", "/first", cell.folder + "/got")
            #expect(firstDifference(cell.folder + "/first", cell.folder + "/got") == nil)

            // Put right, it is there again with the next start.
            #expect(rename(disk + "/gone", disk + "/segments") == 0)
            try cell.kill("chunkserver-1")
            try cell.up()
            // Sets that have no copy there wait for the repair delay.
            try eventually("all is well", limit: 120) {
                try cell.attempt(["health"]).status == 0
            }
            #expect(try state("chunkserver-1/2", cell).contains(" up "))
        }
    }

    @Test("NAME is all disks of a server, NAME/2 one; up keeps the number of disks")
    func diskNames() throws {
        try Cell.with(["--disks", "2", "--chunkservers", "2"], mounted: false) { cell in
            try eventually("all four disks are up") {
                try cell.martlet("chunkserver", "list", "--json").output
                    .split(separator: "\n").count { $0.contains("\"up\": true") } == 4
            }
            try cell.martlet("chunkserver", "drain", "chunkserver-1", "--detach")
            for name in ["chunkserver-1/1", "chunkserver-1/2"] {
                #expect(try state(name, cell).contains("drain"), "\(name)")
            }
            try cell.martlet("chunkserver", "undrain", "chunkserver-1/1")
            #expect(try !state("chunkserver-1/1", cell).contains("drain"))
            #expect(try state("chunkserver-1/2", cell).contains("drain"))
            #expect(try cell.attempt(["chunkserver", "drain", "chunkserver"]).status == 8)
            let other = try cell.attempt(["up", cell.path, "--disks", "3"])
            #expect(other.status == 2 && other.errors.contains("--disks"))
            try cell.up(["--chunkservers", "3"])
            try eventually("the new one has two disks too") {
                try state("chunkserver-3/2", cell).contains(" up ")
            }
        }
    }

    @Test("A disk of a master, and a copy of a disk, are refused and left as they are")
    func strangers() throws {
        try Cell.with(mounted: false) { cell in
            try writeFile(cell.folder + "/data", noise(1 << 20, seed: 53))
            try cell.martlet("put", cell.folder + "/data", "/data")
            try cell.martlet("down", cell.path)
            let (own, other) = (cell.path + "/chunkserver-1", cell.path + "/master-1/disk")
            try run(["cp", "-a", own + "/disk", cell.folder + "/copy"])
            let cases: [([String], String)] = [
                (["--disk", other], "of master 1"),
                (["--disk", own + "/disk", "--disk", cell.folder + "/copy"], "the same disk"),
            ]
            let folders = [own + "/disk", other, cell.folder + "/copy"]
            let before = folders.map { readBytes($0 + "/superblock") }
            for (disks, words) in cases {
                let outcome = try cell.attempt(
                    [
                        "chunkserver", "serve", "--dir", own, "--listen", "127.0.0.1:0",
                        "--key", cell.path + "/cell.key", "--masters", "1=127.0.0.1:1",
                    ] + disks)
                #expect(outcome.status == 9 && outcome.errors.contains(words), "\(outcome.errors)")
            }
            #expect(folders.map { readBytes($0 + "/superblock") } == before)
            #expect(before.allSatisfy { $0.count == 16_384 })
            try cell.up()
            try cell.martlet("get", "/data", cell.folder + "/got")
            #expect(firstDifference(cell.folder + "/data", cell.folder + "/got") == nil)
        }
    }

    @Test("A foreign disk stops no other disk, and the disks restore a lost identity")
    func selfDescription() throws {
        try Cell.with(["--disks", "2", "--masters", "1", "--chunkservers", "1"], mounted: false) {
            cell in
            try eventually("both disks are up") {
                try state("chunkserver-1/2", cell).contains(" up ")
            }
            try writeFile(cell.folder + "/data", noise(1 << 20, seed: 54))
            try cell.martlet("put", cell.folder + "/data", "/data")
            let own = cell.path + "/chunkserver-1"
            let identity = readText(own + "/server-id")
            try cell.kill("chunkserver-1")
            unlink(own + "/server-id")
            try run(["mv", own + "/disk-2", own + "/away"])
            try run(["cp", "-a", cell.path + "/master-1/disk", own + "/disk-2"])
            let foreign = readBytes(own + "/disk-2/superblock")
            _ = try cell.attempt(["up", cell.path, "--deadline", "0.1"])
            try eventually("health names the directory and the cause") {
                try cell.attempt(["health"]).output.contains(
                    /DISK_UNUSED: chunkserver-1 does not use .*disk-2 is the disk of master 1/)
            }
            #expect(try state("chunkserver-1/1", cell).contains(" up "))
            #expect(readText(own + "/server-id") == identity)
            #expect(readBytes(own + "/disk-2/superblock") == foreign)

            // Only the second disk is left to name the server.
            try cell.kill("chunkserver-1")
            try run([
                "sh", "-c", #"cd "$0"; rm -r server-id disk-2; mv away disk-2; mv disk away"#, own,
            ])
            _ = try cell.attempt(["up", cell.path, "--deadline", "0.1"])
            try eventually("the identity is back") { readText(own + "/server-id") == identity }
            try cell.kill("chunkserver-1")
            try run(["sh", "-c", #"cd "$0"; rm -rf disk; mv away disk"#, own])
            try cell.up()
            try cell.martlet("get", "/data", cell.folder + "/got")
            #expect(firstDifference(cell.folder + "/data", cell.folder + "/got") == nil)

            // An option --disk replaces the default directory.
            try cell.kill("chunkserver-1")
            let server = try cell.start([
                "chunkserver", "serve", "--dir", own, "--disk", own + "/disk-2",
                "--key", cell.path + "/cell.key",
                "--listen", cell.address(of: "chunkserver-1") ?? "",
                "--masters", "1=" + (cell.address(of: "master-1") ?? ""),
            ])
            try eventually("health names the omitted disk") {
                try cell.attempt(["health"]).output.contains("add --disk \(own)/disk,")
            }
            // A second server in that directory, and a start without the disks, change nothing.
            try writeFile(own + "/mount-points", Array("/mnt/elsewhere\n".utf8))
            try run(["mv", own + "/disk", own + "/disk-1"])
            let bare = [
                "chunkserver", "serve", "--dir", own, "--key", cell.path + "/cell.key",
                "--listen", cell.address(of: "chunkserver-1") ?? "",
                "--masters", "1=" + (cell.address(of: "master-1") ?? ""),
            ]
            let second = try cell.start(bare).wait(limit: 20)
            #expect(second.status == 1 && second.errors.contains("give each its own --dir"))
            server.signal(SIGTERM)
            _ = try server.wait(limit: 20)
            let diskless = try cell.start(bare).wait(limit: 20)
            #expect(diskless.status == 8 && diskless.errors.contains("disks on /mnt/elsewhere,"))
            #expect(!names(in: own).contains("disk"))
            #expect(readText(own + "/mount-points") == "/mnt/elsewhere\n")
        }
    }

    @Test(
        "A bare mount point is not filled, an empty disk is, and health names missing inodes",
        .enabled(if: geteuid() == 0, "needs root"))
    func mountPoints() throws {
        try Cell.with(mounted: false) { cell in
            let members = ["master-1", "chunkserver-1"]
            let disks = members.map { "\(cell.path)/\($0)/disk" }
            try cell.makeSmall(members, mebibytes: 1_024)
            for disk in disks { try run(["umount", "--lazy", disk]) }
            for member in members {
                try eventually("\(member) exits") { Cell.startTime(try cell.pid(member)).isEmpty }
                #expect(readText("\(cell.path)/\(member)/log").contains("moved or unmounted"))
            }
            let refused = try cell.attempt(["up", cell.path, "--deadline", "1"])
            for member in members {
                try eventually("\(member) is refused: \(refused.errors)") {
                    try readText("\(cell.path)/\(member)/log").contains(
                        "no file system is mounted on")
                        && Cell.startTime(cell.pid(member)).isEmpty
                }
            }
            #expect(disks.allSatisfy { names(in: $0).isEmpty })

            for disk in disks {
                try run(["mount", "-t", "tmpfs", "-o", "size=1g,nr_inodes=100", "tmpfs", disk])
            }
            try cell.up()
            try eventually("the empty disks are in use") {
                disks.allSatisfy { !names(in: $0 + "/segments").isEmpty }
            }
            try eventually("health names the file system without inodes") {
                for name in 0..<100 { try? writeFile("\(disks[1])/filler-\(name)", []) }
                return try cell.attempt(["health"]).output.contains("NO_INODES: chunkserver-1")
            }
        }
    }
}
