// Scrub, verify and fsck of a live cell.

import Base
import Glibc
import Testing

extension Cell {
    /// Flips a bit of these bytes in every segment of a chunk server that has them; in how many.
    func damage(_ server: String, _ bytes: ArraySlice<UInt8>) -> Int {
        let folder = "\(path)/\(server)/disk/segments"
        return names(in: folder).count { name in
            guard let found = find(Array(bytes), in: readBytes("\(folder)/\(name)")) else {
                return false
            }
            let file = open("\(folder)/\(name)", O_RDWR | O_CLOEXEC)
            defer { close(file) }
            var byte = bytes.first! ^ 0x10
            return pwrite(file, &byte, 1, off_t(found)) == 1
        }
    }
}

@Suite(.serialized) struct ScrubTests {
    @Test("Bytes flipped at rest are found and repaired by a scrub; verify and fsck are clean")
    func scrub() throws {
        try Cell.with(mounted: false) { cell in
            let data = noise(6 << 20, seed: 31)
            try writeFile(cell.folder + "/data", data)
            try cell.martlet("mkdir", "/tree")
            try cell.martlet("put", cell.folder + "/data", "/tree/data")
            #expect(try cell.martlet("verify", "/").output.contains("all intact and identical"))
            try cell.awaitCleanCheck()

            let flipped = stride(from: 100_000, to: data.count, by: 1 << 20).reduce(0) {
                $0 + cell.damage("chunkserver-2", data[$1..<$1 + 32])
            }
            #expect(flipped >= 5)
            try cell.martlet("scrub", "start")
            try eventually("the scrub has found and repaired it", limit: 60) {
                let status = try cell.martlet("scrub", "status", "--json").output
                return number("found", in: status) == Double(flipped)
                    && number("repaired", in: status) == Double(flipped)
                    && number("damaged", in: status) == 0
                    && !status.contains("\"state\": \"running\"")
                    && !status.contains("\"state\": \"comparing\"")
            }
            let verified = try cell.attempt(["verify", "/tree", "--json"])
            #expect(verified.status == 0)
            #expect(number("copies", in: verified.output) == Double(3 * data.count / (64 << 10)))
            let status = try cell.martlet("scrub", "status").output
            #expect(status.contains("all stored data was written or verified after"))

            // A pause holds through a restart of everything.
            try cell.martlet("scrub", "pause", "chunkserver-1")
            try eventually("it is paused") {
                try cell.martlet("scrub", "status").output.contains("paused")
            }
            for name in cell.members { try cell.kill(name) }
            try cell.up()
            #expect(try cell.martlet("scrub", "status").output.contains("paused"))
            #expect(try cell.attempt(["scrub", "start", "nobody"]).status == 8)
        }
    }

    @Test("verify names what is damaged and ends with 4; fsck reports a server that lost its disk")
    func findings() throws {
        try Cell.with(["--chunkservers", "3"], mounted: false) { cell in
            let data = noise(1 << 20, seed: 32)
            try writeFile(cell.folder + "/data", data)
            try cell.martlet("put", cell.folder + "/data", "/data")
            #expect(cell.damage("chunkserver-3", data[70_000..<70_032]) >= 1)
            let verified = try cell.attempt(["verify", "/data"])
            #expect(verified.status == 4)
            #expect(verified.output.contains("chunkserver-3: damaged"))
            try eventually("it is repaired") { try cell.attempt(["verify", "/data"]).status == 0 }

            try cell.awaitCleanCheck()
            try cell.kill("chunkserver-3")
            try run(["rm", "-rf", "\(cell.path)/chunkserver-3/disk"])
            try eventually("fsck reports it") {
                let outcome = try cell.attempt(["fsck", "--json"])
                return outcome.status == 4
                    && (outcome.output.contains("\"under\"")
                        || outcome.output.contains("\"unavailable\""))
            }
            try cell.up()
            // The empty disk is refilled without the repair delay.
            try cell.awaitCleanCheck(limit: 30)
            #expect(try cell.attempt(["fsck", "--wait", "x"]).status == 16)
        }
    }

    @Test("A block that all copies lost is an alarm through restarts, and its set goes on")
    func lostBlock() throws {
        try Cell.with(["--chunkservers", "3"], mounted: false) { cell in
            let data = noise(1 << 20, seed: 35)
            try writeFile(cell.folder + "/data", data)
            try cell.shell("mkdir tree; cp data tree; m put -r tree /")
            for server in 1...3 {
                #expect(cell.damage("chunkserver-\(server)", data[70_000..<70_032]) >= 1)
            }
            #expect(try cell.attempt(["verify", "/tree/data"]).status == 4)
            for _ in 0..<2 {
                try eventually("health names the file") {
                    let health = try cell.attempt(["health"])
                    return health.status == 2 && health.output.contains("DATA_LOST")
                        && health.output.contains("/tree/data") && !health.output.contains("SET_")
                }
                try cell.expect("m chunkserver drain chunkserver-1", 9, "would stop the drain")
                try cell.martlet("down", cell.path)
                try cell.up()
            }
            #expect(try cell.attempt(["cat", "/tree/data"]).status == 1)
            try cell.expect("m salvage /tree/data data", 9, "add --force")
            try cell.expect("m salvage /tree/data rest", 3, "unreadable: bytes 65536-131071\n")
            let block = 64 << 10
            let rest = data[..<block] + [UInt8](repeating: 0, count: block) + data[(2 * block)...]
            #expect(readBytes(cell.folder + "/rest") == Array(rest))
            // The size, the time and both ends of the file are as in the source.
            try cell.shell("m put -r --update tree /; m salvage /tree/data whole; cmp data whole")
            #expect(try cell.martlet("verify", "/tree/data").status == 0)
            try eventually("all is well") { try cell.attempt(["health"]).status == 0 }
        }
    }

    @Test("The last copy, damaged, goes on when an operator accepts the loss; only that is lost")
    func acceptedLoss() throws {
        try Cell.with(["--chunkservers", "3"], repairDelay: 5) { cell in
            let data = noise(3 << 20, seed: 33)
            let path = cell.mount + "/data"
            try writeFile(path, data)
            let servers = (1...3).map { "chunkserver-\($0)" }
            // The survivor dies last, because the sets may evict the server that dies first.
            try cell.kill(servers[1], servers[2])
            try cell.kill(servers[0])
            for server in servers.dropFirst() {
                try run(["rm", "-rf", "\(cell.path)/\(server)/disk"])
            }
            // A byte of the second block.
            try #require(cell.damage("chunkserver-1", data[70_000..<70_032]) == 1)
            // The set does not serve, but everything runs.
            let start = try cell.attempt(
                ["up", cell.path, "--deadline", "3"] + cell.delays, limit: 90)
            #expect(start.status == 3)

            var set = ""
            try eventually("fsck names the command", limit: 60) {
                let found = try cell.attempt(["fsck"])
                let words = found.output.split(whereSeparator: \.isWhitespace)
                guard let index = words.firstIndex(of: "accept-loss") else { return false }
                set = String(words[index + 1])
                return found.status == 4
            }
            #expect(try cell.martlet("explain", set).output.contains("accept-loss \(set)"))
            let plan = try cell.attempt(["set", "accept-loss", set])
            #expect(plan.status == 9 && plan.output.contains("resumes from: chunkserver-1"))
            #expect(try cell.attempt(["set", "accept-loss", "999", "--yes"]).status == 8)
            #expect(try cell.attempt(["fsck"]).status == 4)
            try cell.martlet("set", "accept-loss", set, "--yes")
            try eventually("only the lost block is reported", limit: 120) {
                let report = try cell.attempt(["fsck"]).output
                return report.contains("/data: bytes 65536-131071 are lost")
                    && !report.contains("FINDING")
            }
            // Nothing is left to accept.
            #expect(try cell.attempt(["set", "accept-loss", set, "--yes"]).status == 9)

            let block = 64 << 10
            for number in 0..<data.count / block {
                let content = openUncached(path)
                defer { close(content) }
                var found = [UInt8](repeating: 0, count: block)
                let count = pread(content, &found, block, off_t(number * block))
                if number == 1 {
                    #expect(count == -1 && errno == EIO)
                } else {
                    #expect(found == Array(data[number * block..<(number + 1) * block]))
                }
            }
            #expect(try cell.attempt(["verify", "/data"]).status == 4)
            let fresh = noise(block, seed: 34)
            let mounted = open(path, O_RDWR | O_CLOEXEC)
            #expect(pwrite(mounted, fresh, block, off_t(block)) == block)
            #expect(fsync(mounted) == 0)
            close(mounted)
            #expect(readBytes(path) == data[..<block] + fresh + data[(2 * block)...])
            try cell.awaitCleanCheck(limit: 30)
            #expect(try cell.attempt(["verify", "/data"]).status == 0)
        }
    }
}
