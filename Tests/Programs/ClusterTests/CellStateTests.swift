// The goal, host maintenance and diagnostic health findings, through the command line.

import Base
import Glibc
import Testing

extension Cell {
    /// Waits until a command's output contains all of these texts.
    fileprivate func expectOutput(of words: String..., has texts: String...) throws {
        try eventually("martlet \(words.joined(separator: " ")) prints \(texts)") {
            let output = try attempt(words).output
            return texts.allSatisfy { output.contains($0) }
        }
    }
}

@Suite(.serialized) struct CellStateTests {
    @Test("settings goal changes the replicas of existing data; lowering needs confirmation")
    func goal() throws {
        try Cell.with(["--goal", "2", "--masters", "1"], mounted: false) { cell in
            let data = noise(300_000, seed: 61)
            try writeFile(cell.folder + "/data", data)
            try cell.martlet("put", cell.folder + "/data", "/data")
            for value in ["0", "10", "two"] {
                #expect(try cell.attempt(["settings", "goal", value]).status == 2)
            }
            let refused = try cell.attempt(["settings", "goal", "1"])
            #expect(refused.status == 9 && refused.errors.contains("--yes"))
            #expect(try cell.martlet("settings", "goal").output == "2\n")

            let raised = try cell.martlet("settings", "goal", "3")
            #expect(raised.output == "3\n" && raised.errors.contains("sets done"))
            #expect(try cell.place(of: "/data").backups.count == 2)
            #expect(try cell.martlet("settings", "goal", "4").errors.contains("needs 4 chunk"))
            try cell.martlet("settings", "goal", "1", "--yes")
            #expect(try cell.place(of: "/data").backups.isEmpty)

            try eventually("the surplus replicas are deleted") {
                let list = try cell.martlet("chunkserver", "list", "--json").output
                return list.ranges(of: "\"trash\": 0,").count == 3
            }
            try cell.kill("master-1")
            try cell.up(["--goal", "1"])
            try cell.martlet("get", "/data", cell.folder + "/read")
            #expect(readBytes(cell.folder + "/read") == data)
            try cell.expectOutput(of: "events", has: "goal was set to 1", "surplus", "no quorum")

            // Stray replicas from before the change must not raise the goal after a restore.
            try cell.martlet("meta", "dump", cell.folder + "/dump")
            try cell.kill("master-1")
            try run(["rm", "-r", cell.path + "/master-1/disk"])
            try cell.martlet("meta", "load", cell.folder + "/dump")
            try cell.up()
            try cell.martlet("meta", "adopt", "--ignore-archive")
            #expect(try cell.martlet("settings", "goal").output == "1\n")
        }
    }

    @Test(
        "Health names expiring keys and broken links, and ignores a host in maintenance",
        .enabled(if: Network.lack == nil))
    func diagnostics() throws {
        try Cell.withHosts(servers: 3) { cell, network in
            try cell.expectOutput(of: "client", "list", has: "(cell)", network.address("client-1"))
            try cell.martlet(
                "key", "new", "batch", "--path", "/", "--for", "1h", "-o",
                cell.folder + "/batch.key")
            try cell.expectOutput(of: "health", has: "KEY_EXPIRING: key batch expires in")
            try cell.martlet("key", "revoke", "batch")

            let hosts = [network.address("master-3"), network.address("chunkserver-3")]
            try cell.expectOutput(of: "health", has: "MARTLET OK")
            try cell.martlet("maintenance", "start", hosts[0], hosts[1])
            #expect(try cell.martlet("chunkserver", "list").output.contains("up, maintenance"))
            let unsafe = try cell.attempt(["maintenance", "start", "master-2"])
            #expect(unsafe.status == 9 && unsafe.errors.contains("quorum"))
            try cell.kill("master-3")
            try cell.expectOutput(of: "events", has: "master 3 at \(hosts[0]):7420 is down")
            try cell.expectOutput(of: "health", has: "MARTLET OK", "master-3 for")
            try cell.martlet("maintenance", "end")
            try cell.expectOutput(of: "health", has: "MASTER_DOWN")

            let write = [
                "dd", "if=/dev/zero", "of=\(cell.mount)/f", "count=1", "conv=notrunc,fsync",
            ]
            try run(write)
            let primary = try cell.place(of: "/f").primary
            try network.cut(["client-1"], [primary])
            let writer = try Running(write)
            try cell.expectOutput(of: "health", has: "CLIENT_CANNOT_REACH", "reach \(primary)")
            try cell.expectOutput(of: "client", "list", has: primary)
            try network.heal()
            #expect(try writer.wait().status == 0)

            try network.cut(["chunkserver-1"], ["chunkserver-3"])
            try cell.expectOutput(
                of: "health", has: "LINK_BROKEN", "chunkserver-1 cannot reach chunkserver-3")
        }
    }
}
