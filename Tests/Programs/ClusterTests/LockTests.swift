// Locks hold between two mounts of one cell (K8).

import Testing

@Suite(.serialized) struct LockTests {
    @Test("flock, fcntl and OFD locks have one holder in two mounts; a killed one leaves them free")
    func holders() throws { try checkOnTwoMounts("locks.holders") }

    @Test("a lock survives the late release of a file that was closed before it")
    func reopened() throws { try checkOnTwoMounts("locks.reopened") }

    @Test("an OFD lock is free on its mount when its last close has returned")
    func closed() throws { try checkOnTwoMounts("locks.closed") }

    @Test("SQLite loses no transaction of two mounts that write at the same time")
    func sqlite() throws {
        try Cell.with { cell in
            let (one, two) = (cell.mount, try cell.mountSecond())
            func sql(_ mount: String, _ text: String) -> [String] {
                ["sqlite3", "-cmd", ".timeout 60000", mount + "/base.db", text]
            }
            try run(sql(one, "CREATE TABLE n(v INTEGER); INSERT INTO n VALUES(0);"))
            let step = "UPDATE n SET v = v + 1; INSERT INTO n SELECT v FROM n LIMIT 1;"
            let text = String(repeating: step, count: 40)
            let writers = try [one, two].map { try Running(sql($0, text)) }
            for writer in writers {
                let outcome = try writer.wait()
                #expect(outcome.status == 0 && outcome.errors == "", "\(outcome.errors)")
            }
            let found = try run(
                sql(two, "PRAGMA integrity_check; SELECT count(*), max(v) FROM n;")
            ).output
            #expect(found == "ok\n81|80\n")
        }
    }
}
