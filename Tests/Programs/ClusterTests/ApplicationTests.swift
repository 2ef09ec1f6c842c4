// Programs that are hard on a file system work on the mount.

import Base
import Glibc
import Testing

@Suite(.serialized) struct ApplicationTests {
    @Test("git clones onto the mount, and git fsck and status find nothing wrong")
    func git() throws {
        try Cell.with { cell in
            let source = cell.folder + "/source"
            var maker = TreeMaker(seed: 21, root: source)
            try maker.make(files: 400, large: 2)
            let git = ["git", "-c", "user.name=t", "-c", "user.email=t@example.org"]
            try run(git + ["init", "-q", source])
            try run(git + ["-C", source, "add", "."])
            try run(git + ["-C", source, "commit", "-q", "-m", "all"])
            let clone = cell.mount + "/clone"
            try run(git + ["clone", "-q", source, clone])
            try run(git + ["-C", clone, "fsck", "--full", "--strict"])
            #expect(try run(git + ["-C", clone, "status", "--porcelain"]).output == "")
            try run(git + ["-C", clone, "gc", "-q"])
            try run(git + ["-C", clone, "fsck", "--full"])
        }
    }

    @Test("SQLite passes its integrity check after transactions, also after kill -9 of the mount")
    func sqlite() throws {
        try Cell.with { cell in
            let base = cell.mount + "/base.db"
            func sql(_ text: String) throws -> String {
                try run(["sqlite3", base, text]).output
            }
            _ = try sql(
                """
                CREATE TABLE t(id INTEGER PRIMARY KEY, v BLOB);
                WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2000)
                INSERT INTO t SELECT i, randomblob(i % 700) FROM n;
                """)
            for round in 0..<10 {
                _ = try sql("UPDATE t SET v = randomblob(500) WHERE id % 10 = \(round);")
            }
            let updates = String(repeating: "UPDATE t SET v = randomblob(900);", count: 1_000)
            let writer = try Running(["sqlite3", base, updates])
            try eventually("a transaction is under way") { access(base + "-journal", F_OK) == 0 }
            try cell.kill("mount")
            writer.signal(SIGKILL)
            _ = try writer.wait(limit: 10)
            try cell.up()
            #expect(try sql("PRAGMA integrity_check;") == "ok\n")
            #expect(try sql("SELECT count(*) FROM t;") == "2000\n")
        }
    }

    @Test("POSIX: append, exclusive create, rename over, unlinked files, xattrs, mmap, truncate")
    func posix() throws { try Cell.with { try $0.check("one_mount.posix") } }

    @Test("what one mount closed, another mount that opens then sees")
    func closeToOpen() throws {
        try Cell.with { cell in
            let second = cell.folder + "/second"
            try cell.mount(second)
            for round in 0..<50 {
                let bytes = noise(1 + round * 997, seed: UInt64(round))
                let places = round % 2 == 0 ? (cell.mount, second) : (second, cell.mount)
                try writeFile(places.0 + "/shared", bytes)
                #expect(readBytes(places.1 + "/shared") == bytes)
            }
        }
    }
}
