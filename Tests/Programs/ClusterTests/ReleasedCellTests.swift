// Opens the cells that earlier releases stored (Tests/Programs/Released), and writes to them.

import Base
import Glibc
import Testing

@Suite(.serialized) struct ReleasedCellTests {
    private func unpack(_ archive: String) throws -> Cell {
        let cell = try Cell()
        try run(["tar", "-xf", "\(sources)/Tests/Programs/Released/\(archive)", "-C", cell.folder])
        return cell
    }

    /// Compares a directory of the mount with a listing in the archive.
    private func expect(
        _ directory: String = "", of cell: Cell, like file: String = "expected", _ occasion: String
    ) throws {
        let listed = try run([sources + "/tools/testing/list-tree", cell.mount + directory]).output
        let expected = readText("\(cell.folder)/\(file)")
        try #require(expected.contains("./large"))
        let differences = Set(listed.split(separator: "\n"))
            .symmetricDifference(expected.split(separator: "\n"))
        #expect(listed == expected, "\(occasion): \(differences.sorted().prefix(10))")
    }

    @Test(
        "A cell of an earlier release has every name, attribute and byte, and can be written",
        arguments: [
            "7078c47.tar.gz", "057c5a5.tar.xz", "a1e4cb6.tar.xz", "717aa68.tar.xz",
            "d6569d0.tar.xz", "0.4.0.tar.xz",
        ])
    func opens(archive: String) throws {
        let cell = try unpack(archive)
        defer { cell.remove() }
        try cell.martlet("meta", "verify", cell.folder + "/meta.dump")
        let new = cell.mount + "/new"
        for round in ["first", "second"] {
            try cell.up(["--mount", cell.mount])
            if round == "second" {
                #expect(readText(new) == "first")
                unlink(new)
            }
            try expect(of: cell, "\(round) start")
            if round == "first" { try expectTotals(cell) }
            if !archive.hasPrefix("7078c47") { try expectKeyAndSettings(cell) }
            try writeFile(new, Array(round.utf8), sync: true)
            try cell.martlet("down", cell.path)
        }
        try cell.restoreMasters(from: cell.folder + "/meta.dump")
        try cell.up(["--mount", cell.mount])
        try expect(of: cell, "from its dump")
        try eventually("the audit finds no loss") {
            let json = try cell.attempt(["fsck", "--json"]).output
            return number("unchecked_files", in: json) == 0 && !json.contains("\"path\"")
        }
    }

    @Test("The snapshots, deleted files and streams of release a1e4cb6 are usable")
    func volumes() throws {
        let cell = try unpack("a1e4cb6.tar.xz")
        defer { cell.remove() }
        try cell.up(["--mount", cell.mount])
        let script = """
            cd "$1"
            seq 1 40000 | cmp - mnt/vol/.snapshots/one/layered
            "$0" deleted restore --last /vol/gone
            [ "$(cat mnt/vol/gone/sub/file) $(stat -c %a mnt/vol/gone/sub)" = "removed 700" ]
            "$0" volume create /mirror
            for name in one two; do
                "$0" snapshot receive /mirror <$name.stream
                diff -r mnt/vol/.snapshots/$name mnt/mirror/.snapshots/$name
            done
            """
        try run(
            ["sh", "-ec", script, Cell.program, cell.folder],
            environment: ["MARTLET_CELL": cell.path])
    }

    @Test("The metadata archive, snapshots, streams and objects of release 717aa68 are usable")
    func archiveAndObjects() throws {
        let cell = try unpack("717aa68.tar.xz")
        defer { cell.remove() }
        try cell.shell("rm -r cell/master-*/disk")
        // Without metadata, `up` starts only the chunk servers.
        #expect(try cell.attempt(["up", cell.path]).status == 3)
        let recovered = cell.folder + "/recovered"
        try eventually("every chunk server answers") {
            let outcome = try cell.attempt(["meta", "recover", recovered, "--force"])
            return outcome.status == 0 && outcome.errors == ""
        }
        try cell.martlet("meta", "load", recovered)
        try cell.up(["--mount", cell.mount])
        try cell.martlet("meta", "adopt", "--deadline", "90")
        try expect(of: cell, "from its archive")
        let objects = try cell.check("released.describe_objects").output
        #expect(objects == readText(cell.folder + "/expected-objects"))
        try cell.shell(
            """
            m volume list --key cell/manager.key | grep bucket-volume
            m deleted restore /vol/gone; [[ $(<mnt/vol/gone) == removed ]]
            m volume create /mirror; m volume create /timed; m snapshot receive /timed <timed.stream
            for name in one two; do m snapshot receive /mirror <$name.stream; done
            """)
        for (volume, name) in [
            ("vol", "one"), ("vol", "two"), ("mirror", "one"), ("mirror", "two"), ("timed", "one"),
        ] {
            try expect("/\(volume)/.snapshots/\(name)", of: cell, like: "expected-\(name)", volume)
        }
    }

    @Test("The snapshots and the coded file of release 0.3.0 are usable, also without one disk")
    func codedFile() throws {
        let cell = try unpack("d6569d0.tar.xz")
        defer { cell.remove() }
        try cell.up(["--mount", cell.mount])
        try eventually("the log has the current format") {
            try cell.martlet("events").output.contains("log format \(Release.current.format)")
        }
        #expect(try cell.martlet("info", "/coded/large").output.contains("2+1"))
        for name in ["one", "two"] {
            try expect("/vol/.snapshots/\(name)", of: cell, like: "expected-\(name)", name)
        }
        // Each new mount has empty caches. The loss of a data shard makes it decode the parity.
        for server in 1...3 {
            try cell.martlet("umount", cell.mount)
            try cell.up(["--mount", cell.mount])
            try cell.settled()
            try cell.kill("chunkserver-\(server)")
            try expect("/coded/.snapshots/before", of: cell, like: "expected-coded", "\(server)")
        }
    }

    @Test("The encrypted disks, keys, lock, quotas and history of release 0.4.0 are in force")
    func protections() throws {
        let cell = try unpack("0.4.0.tar.xz")
        defer { cell.remove() }
        try cell.up(["--mount", cell.mount])
        try expect("/home/.snapshots/locked/ann", of: cell, like: "expected-locked", "locked")
        try cell.shell(
            """
            [[ -z $(grep -rla small-1 cell/master-* cell/chunkserver-*) ]]
            diff -I user_name <(m changes /home --json) expected-changes
            m deleted restore /home/final; [[ $(<mnt/home/final) == draft ]]
            m cat /home/ann/large --key cell/person.key | cmp - mnt/large
            m cat /home/ann/large --key cell/backup.key | cmp - mnt/large
            m volume create /inner --key cell/manager.key; [[ -d mnt/home/inner ]]
            m mkdir /bucket --key cell/app.key; m rm -r /bucket --key cell/gateway.key
            m status --key cell/monitor.key
            """)
        for (command, status, text) in [
            ("snapshot remove /home locked --key cell/admin.key", 9, "locked"),
            ("put mnt/large /home/ann/second --key cell/person.key", 1, "quota"),
            ("mkdir /tree/new --key cell/person.key", 7, "denied"),
            ("mkdir /new --key cell/backup.key", 7, "Read-only"),
            ("ls / --key cell/monitor.key", 7, "monitor"),
        ] {
            try cell.expect("m " + command, status, text)
        }
    }

    private func expectTotals(_ cell: Cell) throws {
        try eventually("the upgraded cell passes the recount") {
            try number("wrong_totals", in: cell.attempt(["fsck", "--json"]).output) == 0
        }
        try cell.check("accounts.totals_equal_walk")
    }

    /// The stored client key is read-only and confined to /tree.
    private func expectKeyAndSettings(_ cell: Cell) throws {
        let key = cell.path + "/reader.key"
        #expect(try cell.martlet("ls", "--key", key, "/deep").output.contains("small-1"))
        #expect(try cell.attempt(["mkdir", "--key", key, "/refused"]).status != 0)
        #expect(try cell.martlet("settings", "--json").output.contains("420"))
    }
}
