// Directories that a mount has for itself: what remains when it dies, and the commands about them.

import Base
import Glibc
import Testing

@Suite(.serialized) struct JournalTests {

    @Test("Of a mount that is killed the first changes remain, with all that was synced")
    func killed() throws {
        try Cell.with { cell in
            try cell.mountSecond()
            let writer = try cell.start(program: "journal.write_until_killed")
            try eventually("the writer is past its second sync", limit: 120) {
                access(cell.mount + "/w/600", F_OK) == 0
            }
            let clients = try cell.martlet("client", "list").output.split(separator: "\n")
            try cell.kill("mount")
            let written = try writer.wait()
            #expect(written.errors.contains("not connected") || written.errors.contains("abort"))
            // Its session would be over in 30 s.
            let own = clients.first { $0.contains(":\(cell.mount) ") }
            let id = String(own?.split(separator: " ").first ?? "")
            try cell.martlet("client", "evict", id)
            try cell.check("journal.verify", written.output)
        }
    }

    @Test("Changes that are lost with a session are counted where operators see them")
    func lost() throws {
        try Cell.with(["-o", "writeback"]) { cell in
            let list = try cell.martlet("client", "list", "--json").output
            #expect(number("lost_changes", in: list) == 0)
            try cell.loseChanges()
            try eventually("the loss is told") {
                let list = try cell.martlet("client", "list", "--json").output
                return number("lost_changes", in: list) ?? 0 > 0
            }
            #expect(readText(cell.path + "/mount/log").contains("/own/link-"))
            #expect(try cell.attempt(["sync", cell.mount]).status == 1)
            try cell.martlet("sync", cell.mount)
            let own = open(cell.mount + "/own", O_RDONLY | O_DIRECTORY)
            #expect(fsync(own) == -1)
            #expect(fsync(own) == 0)
            close(own)
            try eventually("health warns") {
                try cell.attempt(["health"]).output.contains("CLIENT_LOST_WRITES")
            }
            let unmounted = try cell.attempt(["umount", cell.mount])
            #expect(unmounted.status == 1 && unmounted.errors.contains("/own/link-"))
            try cell.shell("m events | grep 'mnt) has lost writes'")
        }
    }

    @Test("Bursts of changes during a pause of the masters commit", .enabled(if: Scenario.isFull))
    func bursts() throws {
        try Cell.with(["-o", "writeback"]) { cell in
            try cell.mountSecond()
            print(try cell.check("journal.bursts").output)
        }
    }

    @Test("A stopped mount delays only the calls that need its directories")
    func stoppedHolder() throws {
        try Cell.with { cell in
            let second = cell.folder + "/second"
            try cell.mount(second)
            #expect(mkdir(cell.mount + "/held", 0o755) == 0)
            try cell.signal("mount", SIGSTOP)
            defer { try? cell.signal("mount", SIGCONT) }
            let blocked = try Running(["stat", second + "/held"])
            try blocked.waitUntilBlocked()
            try run(["mkdir", second + "/unrelated"])
            #expect(blocked.isRunning)
            try cell.signal("mount", SIGCONT)
            #expect(try blocked.wait().status == 0)
        }
    }

    @Test("An operator sees what mounts have, and may want every change on disk at once")
    func commands() throws {
        try Cell.with { cell in
            mkdir(cell.mount + "/own", 0o755)
            try writeFile(cell.mount + "/own/file", [1])
            let list = try cell.martlet("client", "list", "--json").output
            #expect(list.contains(":\(cell.mount)\"") && number("directories", in: list) == 1)
            #expect(try cell.martlet("settings", "journal").output == "on\n")
            #expect(try cell.martlet("settings", "journal", "off").output == "off\n")
            mkdir(cell.mount + "/shared", 0o755)
            try cell.martlet("sync", cell.mount + "/own")
            let nobody = try cell.attempt(["client", "evict", "999999"])
            #expect(nobody.status == 9 && nobody.errors.contains("there is no client 999999"))
            let elsewhere = try cell.attempt(["sync", cell.folder])
            #expect(elsewhere.status == 8 && elsewhere.errors.contains("not a Martlet mount"))
        }
    }
}

extension Cell {
    /// The session of its mount ends while changes wait there. The mount needs `-o writeback`.
    func loseChanges() throws {
        let folder = mount + "/own"
        mkdir(folder, 0o755)
        try martlet("sync", mount)
        let list = try martlet("client", "list", "--json").output
        let own = open(folder, O_RDONLY | O_DIRECTORY)
        defer { close(own) }
        let masters = members.filter { $0.hasPrefix("master-") }
        for master in masters { try signal(master, SIGSTOP) }
        // One batch is on its way at a time, and these changes fill two.
        let target = String(repeating: "x", count: 4_000)
        for number in 0..<2 * Limits.journalBytes / target.count {
            #expect(symlinkat(target, own, "link-\(number)") == 0)
        }
        try signal("mount", SIGSTOP)
        for master in masters { try signal(master, SIGCONT) }
        let id = try #require(number("id", in: list.replacing("\"id\": \"", with: "\"id\": ")))
        try martlet("client", "evict", "\(Int(id))")
        try signal("mount", SIGCONT)
    }
}
