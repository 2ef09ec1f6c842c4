// What a server process does before and beside its work: signals, logs, folders that are not its
// own. One process each, without a cell.

import Glibc
import Testing

@Suite(.serialized) struct DaemonTests {
    private func with(_ body: (Cell, _ key: String) throws -> Void) throws {
        let cell = try Cell()
        defer { cell.remove() }
        let key = cell.folder + "/key"
        try run([Cell.program, "init", "--masters", "127.0.0.1:27471", "--key", key])
        try body(cell, key)
    }
    private func master(_ cell: Cell, _ key: String, _ options: [String] = []) -> [String] {
        [
            "master", "serve", "--dir", cell.folder + "/m", "--id", "1", "--listen",
            "127.0.0.1:27471", "--peers", "1=127.0.0.1:27471", "--key", key, "--segment-size",
            "8MiB",
        ] + options
    }
    private func chunkServer(_ folder: String, _ key: String) -> [String] {
        [
            "chunkserver", "serve", "--dir", folder, "--listen", "127.0.0.1:27472", "--masters",
            "1=127.0.0.1:27471", "--key", key, "--segment-size", "8MiB",
        ]
    }

    @Test("SIGHUP and SIGUSR1 open the log again; nothing but SIGTERM and SIGINT ends a server")
    func signals() throws {
        try with { cell, key in
            let log = cell.folder + "/log"
            for path in [log, log + ".1"] { try run(["install", "-m", "644", "/dev/null", path]) }
            let running = try cell.start(master(cell, key, ["--log", log]))
            try eventually("it serves") { readText(log).contains("serving") }
            #expect(try run(["stat", "-c", "%a", log, log + ".1"]).output == "600\n600\n")
            for number in [SIGHUP, SIGUSR1] {
                rename(log, log + ".old")
                running.signal(number)
                try eventually("signal \(number) makes a new log") {
                    readText(log).contains("reopened the log")
                }
            }
            // After a crash, Swift's runtime waits for each thread that does not block SIGUSR1.
            let masks = try run(["sh", "-c", "grep -h SigBlk /proc/\(running.pid)/task/*/status"])
            for mask in masks.output.split(separator: "\n") {
                #expect(try #require(UInt64(mask.suffix(16), radix: 16)) >> (SIGUSR1 - 1) & 1 == 1)
            }
            for number in [SIGPIPE, SIGUSR2] { running.signal(number) }
            running.signal(SIGTERM)
            #expect(try running.wait(limit: 20).status == 0)
            #expect(readText(log).contains("shutting down"))
            #expect(try run(["stat", "-c", "%a", log]).output == "600\n")
        }
    }

    @Test("A server whose log is blocked keeps serving, and counts the lines that it drops")
    func blockedLog() throws {
        try with { cell, key in
            let log = cell.folder + "/log"
            #expect(mkfifo(log, 0o600) == 0)
            let pipe = open(log, O_RDWR | O_NONBLOCK | O_CLOEXEC)
            defer { close(pipe) }
            while write(pipe, "\n", 1) == 1 {}
            let running = try cell.start(master(cell, key, ["--log", log]))
            try cell.martlet("mkdir", "/d", "--cell", "127.0.0.1:27471", "--key", key)
            // Each signal logs a line.
            try eventually("lines are dropped") {
                for _ in 0..<2_000 {
                    running.signal(SIGUSR1)
                    sched_yield()
                }
                return try run(["curl", "-s", "http://127.0.0.1:27471/metrics"]).output
                    .contains(/\nmartlet_log_dropped_lines_total [1-9]/)
            }
            var (text, buffer) = ("", [UInt8](repeating: 0, count: 1 << 16))
            try eventually("the log says so") {
                let count = max(0, read(pipe, &buffer, buffer.count))
                text = text.suffix(100) + String(decoding: buffer[..<count], as: UTF8.self)
                return text.contains("lines were dropped")
            }
            while write(pipe, "\n", 1) == 1 {}
            running.signal(SIGTERM)
            #expect(try running.wait(limit: 20).status == 0)
        }
    }

    @Test("--must-exist: no server starts where a disk is not mounted, and nothing is made there")
    func mustExist() throws {
        try with { cell, key in
            let folder = cell.folder + "/m"
            for isThere in [false, true] {
                if isThere { mkdir(folder, 0o755) }
                for words in [master(cell, key), chunkServer(folder, key)] {
                    let outcome = try cell.attempt(words + ["--must-exist"])
                    #expect(outcome.status == 8 && outcome.errors.contains("mounted?"))
                }
                #expect((access(folder, F_OK) == 0) == isThere && names(in: folder) == [])
            }
            let running = try cell.start(master(cell, key))
            try eventually("it was made") { access(folder + "/disk/superblock", F_OK) == 0 }
            running.signal(SIGTERM)
            _ = try running.wait(limit: 20)
            let log = cell.folder + "/log"
            let again = try cell.start(master(cell, key, ["--must-exist", "--log", log]))
            try eventually("it serves") { readText(log).contains("serving") }
            again.signal(SIGTERM)
            _ = try again.wait(limit: 20)
            // The folder of another kind of server is not touched.
            let before = names(in: folder)
            let stranger = try cell.attempt(chunkServer(folder, key))
            #expect(stranger.status == 9 && stranger.errors.contains("master 1"))
            #expect(names(in: folder) == before)
        }
    }

    @Test("An address that leads others to themselves is refused, unless another one is told")
    func unspecifiedAddress() throws {
        try with { cell, key in
            let words = [
                "chunkserver", "serve", "--dir", cell.folder + "/c", "--listen", "0.0.0.0:27472",
                "--masters", "1=192.0.2.1", "--key", key,
            ]
            let refused = try cell.attempt(words)
            #expect(refused.status == 2 && refused.errors.contains("--address HOST:PORT"))
            #expect(access(cell.folder + "/c", F_OK) != 0)
        }
    }

    @Test("A chunk server with the key of another cell says so and ends")
    func wrongKey() throws {
        try with { cell, key in
            let running = try cell.start(master(cell, key))
            let other = cell.folder + "/other"
            try run([Cell.program, "init", "--masters", "127.0.0.1", "--key", other])
            let outcome = try cell.attempt(chunkServer(cell.folder + "/c", other))
            #expect(outcome.status == 1 && outcome.errors.contains("check --key"))
            #expect(running.isRunning)
        }
    }
}
