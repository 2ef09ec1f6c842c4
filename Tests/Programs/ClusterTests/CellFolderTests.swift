// What operators do with the folder of a cell: they take servers out of it, move it, copy it, and
// find its ports taken by others.

import Base
import Glibc
import Testing

@Suite(.serialized) struct CellFolderTests {
    @Test("martlet up restarts a server that is still ending after SIGKILL")
    func upAfterKill() throws {
        let small = ["--masters", "1", "--chunkservers", "1", "--goal", "1"]
        try Cell.with(small, mounted: false) { cell in
            for _ in 0..<4 {
                let killed = try cell.pid("chunkserver-1")
                kill(killed, SIGKILL)
                try cell.up()
                #expect(try cell.pid("chunkserver-1") != killed)
            }
        }
    }

    @Test("A cell that ends stores the writes of its mount, or says that it could not")
    func ending() throws {
        try Cell.with(["--masters", "1", "--chunkservers", "1", "--goal", "1"]) { cell in
            try shutDown(cell)
            try cell.signal("chunkserver-1", SIGSTOP)
            try withPendingWrite(cell, "waiting") {
                defer { try? cell.signal("chunkserver-1", SIGCONT) }
                let refused = try cell.attempt(["down", cell.path, "--patience", "1"], limit: 20)
                #expect(refused.status == 9 && refused.errors.contains("keeps running"))
            }
            try cell.martlet("down", cell.path)
            try cell.up()
            #expect(readText(cell.mount + "/waiting") == "waiting")

            try withPendingWrite(cell, "lost") { try cell.kill("mount") }
            let lost = try cell.attempt(["down", cell.path])
            #expect(lost.status == 1 && lost.errors.contains("not all writes are stored"))
            #expect(cell.members.isEmpty)

            // umount(2) cannot report the loss, and removes the dead mount.
            try cell.up()
            try withPendingWrite(cell, "unmounted") { try cell.kill("mount") }
            try eventually("the loss is recorded") { !readText(cell.path + "/mount/lost").isEmpty }
            try run(["sh", "-c", "umount -i $0 || fusermount3 -u $0", cell.mount])
            try cell.expect("m down cell", 1, "not all writes are stored")

            // A mount with nothing to store does not need the masters.
            try cell.up()
            try cell.martlet("sync", cell.mount)
            try cell.kill("master-1")
            try cell.martlet("down", cell.path)
        }
    }

    /// Runs `body` while another process has a file with unsynced content open.
    private func withPendingWrite(_ cell: Cell, _ name: String, _ body: () throws -> Void) throws {
        let path = "\(cell.mount)/\(name)"
        let script = """
            import os, signal
            os.write(os.open("\(path)", os.O_WRONLY | os.O_CREAT), b"\(name)")
            signal.pause()
            """
        let writer = try Running(["python3", "-c", script])
        try eventually("\(name) is written") {
            var status = stat()
            return stat(path, &status) == 0 && status.st_size > 0
        }
        try body()
        writer.signal(SIGTERM)
        _ = try writer.wait(limit: 20)
    }

    /// A shutdown signals all processes at once, and a program may still be writing.
    private func shutDown(_ cell: Cell) throws {
        let processes = try cell.members.map { try cell.pid($0) }
        try withPendingWrite(cell, "last") {
            for process in processes { kill(process, SIGTERM) }
            try eventually("the servers wait for the mount") {
                ["master-1", "chunkserver-1"].allSatisfy {
                    readText("\(cell.path)/\($0)/log").contains("serving until")
                }
            }
        }
        try eventually("all processes have ended") {
            processes.allSatisfy { Cell.startTime($0) == "" }
        }
        try cell.up()
        #expect(readText(cell.mount + "/last") == "last")
        #expect(try cell.shell("stat -c %a cell/*/log | uniq") == "600\n")
    }

    @Test("A removed server leaves the folder; it can be moved and copied; data stays whole")
    func folder() throws {
        try Cell.with(["--chunkservers", "4"]) { cell in
            let data = noise(3_000_000, seed: 5)
            try writeFile(cell.mount + "/data", data, sync: true)
            try remove(from: cell)
            try copy(cell)
            try cell.martlet("down", cell.path)
            let moved = cell.folder + "/moved"
            try run(["mv", cell.path, moved])
            // Others took two of its ports meanwhile.
            let ports = ports(in: moved)
            let strangers = try [ports[1], ports[3]].map { port in
                try Running(["python3", "-m", "http.server", port, "--bind", "127.0.0.1"])
            }
            defer { for stranger in strangers { stranger.signal(SIGKILL) } }
            for port in [ports[1], ports[3]] {
                try eventually("port \(port) is taken") {
                    try Running(["bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/\(port)"]).wait().status
                        == 0
                }
            }
            for _ in 0..<2 {
                try run([Cell.program, "up", moved], limit: 90)
                #expect(readBytes(cell.mount + "/data") == data)
                let list = try run([Cell.program, "master", "list", "--cell", moved]).output
                #expect(list.contains(":\(ports[0]) ") && !list.contains(":\(ports[1]) "))
                try run([Cell.program, "down", moved])
            }
            // The addresses are those in cell.json now.
            #expect(self.ports(in: moved).count == 6 && self.ports(in: moved) != ports)
        }
    }

    /// By the book, and as it was left by a release that did not clean up.
    private func remove(from cell: Cell) throws {
        let before = readBytes(cell.path + "/cell.json")
        let process = try cell.pid("chunkserver-4")
        try cell.martlet("chunkserver", "drain", "chunkserver-4")
        let said = try cell.martlet("chunkserver", "remove", "chunkserver-4").output
        #expect(said.contains("removed: chunkserver-4"))
        #expect(Cell.startTime(process) == "" && !cell.members.contains("chunkserver-4"))
        #expect(!readText(cell.path + "/cell.json").contains("chunkserver-4"))
        try cell.martlet("down", cell.path)
        try cell.up()
        let others = try cell.members.map { try cell.pid($0) }
        try writeFile(cell.path + "/cell.json", before)
        let start = try cell.attempt(["up", cell.path])
        #expect(start.status == 0 && start.errors.contains("chunkserver-4 was removed"))
        #expect(try cell.members.map { try cell.pid($0) } == others)
        #expect(!readText(cell.path + "/cell.json").contains("chunkserver-4"))
    }

    @Test("`up` does not repeat a mount that has never worked")
    func failedMount() throws {
        let cell = try Cell()
        defer { cell.remove() }
        let up = ["up", cell.path, "--masters", "1", "--chunkservers", "1"]
        #expect(try cell.attempt(up + ["--mount", cell.mount, "-o", "key=/missing"]).status == 1)
        #expect(try !run([Cell.program] + up).output.contains("mounted"))
    }

    /// A copy does not take the processes of the cell for its own, nor runs beside it.
    private func copy(_ cell: Cell) throws {
        let copy = cell.folder + "/copy"
        try cell.whileStopped(cell.members) { try run(["cp", "-a", cell.path, copy]) }
        try cell.settled()
        let start = try cell.attempt(["up", copy])
        #expect(start.status == 9 && start.errors.contains("is a copy of a cell that is"))
        try run([Cell.program, "down", copy, "--destroy"])
        #expect(try cell.attempt(["status"]).status == 0)
    }

    /// Of the masters, then of the chunk servers.
    private func ports(in folder: String) -> [String] {
        readText(folder + "/cell.json").split(separator: "\"").compactMap { text in
            text.hasPrefix("127.0.0.1:") ? String(text.dropFirst("127.0.0.1:".count)) : nil
        }
    }
}
