// Erasure coding with real processes: the commands, the reports and degraded reads.

import Base
import Glibc
import Testing

extension Cell {
    /// Reads through a new client, which has nothing cached.
    fileprivate func has(_ bytes: [UInt8], at path: String) throws -> Bool {
        unlink(folder + "/copy")
        try martlet("get", path, folder + "/copy")
        return readBytes(folder + "/copy") == bytes
    }

    fileprivate func figure(_ name: String, _ words: String...) throws -> Int {
        Int(try #require(number(name, in: attempt(words + ["--json"]).output)))
    }
}

@Suite(.serialized) struct CodingTests {
    @Test("A volume is coded, and its files are read without a server and overwritten")
    func lifeOfStripes() throws {
        try Cell.with(["--masters", "1", "--disks", "3"], repairDelay: 600) { cell in
            var bytes = noise(5 << 20, seed: 1)
            try cell.martlet("volume", "create", "/v")
            try writeFile(cell.mount + "/v/file", bytes, sync: true)
            try cell.martlet(
                "chunkserver", "media", "chunkserver-1", "chunkserver-2", "chunkserver-3", "ssd")
            try checkRefusals(cell)
            for server in 1...3 {
                try cell.martlet(
                    "chunkserver", "media", "chunkserver-\(server)/2", "chunkserver-\(server)/3",
                    "hdd")
            }
            try cell.martlet(
                "volume", "set", "/v", "--code", "4+2", "--media", "ssd", "--cold-media", "hdd",
                "--yes")
            try cell.martlet("volume", "wait", "/v", "--deadline", "90")
            #expect(try cell.figure("coded_bytes", "volume", "list") == bytes.count)
            let info = try cell.martlet("info", "/v/file").output
            #expect(info.contains("can lose 2 more shards"))
            #expect(info.contains("chunkserver-1/2") && !info.contains("chunkserver-1/1"))
            try cell.martlet("verify", "/v")
            try cell.shell("m maintenance start chunkserver-2/1 --for 5m")
            let answer = try cell.martlet("chunkserver", "can-stop", "chunkserver-1")
            #expect(answer.errors.contains("in maintenance run: chunkserver-2/1"))
            try cell.shell("m maintenance end chunkserver-2/1")
            let both = try cell.attempt([
                "chunkserver", "can-stop", "chunkserver-1", "chunkserver-2",
            ])
            #expect(both.status == 9 && both.errors.contains("intact shards"))

            try cell.kill("chunkserver-2")
            #expect(try cell.has(bytes, at: "/v/file"))
            let verified = try cell.attempt(["verify", "/v"])
            #expect(verified.status == 4 && verified.output.contains(/chunkserver-2.*cannot be/))
            try eventually("health warns") {
                let health = try cell.attempt(["health"])
                return health.status == 1 && health.output.contains("SHARDS_MISSING")
            }
            try cell.kill("chunkserver-3")
            try eventually("health names the file") {
                try cell.attempt(["health"]).output.contains("cannot be read in full: /v/file")
            }
            try cell.up()

            let file = open(cell.mount + "/v/file", O_WRONLY)
            defer { close(file) }
            bytes.replaceSubrange(70_000..<70_003, with: [1, 2, 3])
            #expect(pwrite(file, [1, 2, 3] as [UInt8], 3, 70_000) == 3 && fsync(file) == 0)
            #expect(try cell.has(bytes, at: "/v/file"))
            // The sets that were created while two servers were down share the third one.
            try eventually("fsck is clean after its repairs", limit: 60) {
                try cell.attempt(["fsck", "--repair", "--wait", "20"]).status == 0
            }
        }
    }

    private func checkRefusals(_ cell: Cell) throws {
        let cases: [(words: [String], status: Int32, text: String)] = [
            (["--code", "4+2"], 9, "survives the loss of 1 chunk server, or of 2 disks"),
            (["--code", "8+3", "--yes"], 9, "2+1, 4+2, 6+3, 5+4"),
            (["--code", "1+1"], 2, "2 to 12 data shards"),
            (["--cold-after", "5s"], 2, "at least 10s"),
            (["--media", "tape"], 2, "expected ssd, hdd, any, or inherit"),
            (["--media", "hdd"], 9, "needs 3 hdd disks on 3 chunk servers"),
            (["--code", "2+1", "--cold-media", "hdd", "--yes"], 9, "needs 3 hdd disks"),
        ]
        for (words, status, text) in cases {
            let outcome = try cell.attempt(["volume", "set", "/v"] + words)
            #expect(outcome.status == status && outcome.errors.contains(text), "\(outcome.errors)")
        }
        #expect(try cell.martlet("volume", "list", "--json").output.contains("\"code\": null"))
    }
}
