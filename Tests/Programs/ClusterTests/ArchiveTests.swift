// The metadata archive with real processes: recovery without a dump, and what a restore leaves.

import Base
import Glibc
import Testing

extension Cell {
    func metric(_ name: String) throws -> Int? {
        let text = try run(["curl", "-s", "http://\(address(of: try leader()) ?? "")/metrics"])
            .output
        let line = text.split(separator: "\n").first { $0.hasPrefix("martlet_\(name) ") }
        return try line?.split(separator: " ").last.map { value in
            try #require(Int(value), "\(name) is \(value), and no whole number")
        }
    }

    func awaitArchive() throws {
        // The lag is also 0 before the start of the archive, which the first log mark follows.
        try eventually("the archive has started", limit: 60) {
            members.contains { access("\(path)/\($0)/witness", F_OK) == 0 }
        }
        try eventually("the archive has every change", limit: 60) {
            try metric("archive_lag_seconds") == 0
        }
    }

    func killMasters() throws {
        for master in members where master.hasPrefix("master-") { try kill(master) }
    }

    func expectExit(_ status: Int32, _ words: [String], saying text: String) throws {
        let outcome = try attempt(words)
        let all = outcome.output + outcome.errors
        #expect(
            outcome.status == status && all.contains(text), "\(words): \(outcome.status) \(all)")
    }

    func awaitHealth() throws {
        try eventually("the cell is healthy") { try attempt(["health"]).status == 0 }
    }
}

@Suite(.serialized) struct ArchiveTests {
    @Test("Without masters and without a dump, files survive the removal of a snapshot")
    func recovery() throws {
        try Cell.with(["--disks", "2"]) { cell in
            let (volume, file) = (cell.mount + "/v", cell.folder + "/recovered")
            let contents = (0..<8).map { noise(200_000, seed: $0) }
            try cell.martlet("volume", "create", "/v")
            for (name, content) in contents.enumerated() {
                try writeFile("\(volume)/\(name)", content, sync: true)
            }
            try cell.martlet("snapshot", "create", "/v", "old")
            try run(["sh", "-ec", "for f in \"$0\"/*; do echo >>\"$f\"; done", volume])
            try cell.martlet("snapshot", "create", "/v", "new")
            try cell.martlet("umount", cell.mount)
            try cell.martlet("snapshot", "remove", "/v", "old")
            try eventually("the old layers are merged and deleted") {
                try cell.metric("frozen_chunks") == 0 && cell.metric("pending_drops") == 0
            }
            try cell.killMasters()
            let servers = (1...3).compactMap { cell.address(of: "chunkserver-\($0)") }
            let recover = ["meta", "recover", file]
            let whole = try cell.attempt(recover + servers + ["--json"])
            #expect(whole.status == 0 && whole.errors == "", "\(whole.errors)")
            #expect(number("files", in: whole.output) == 8)
            try cell.expectExit(9, recover, saying: "already exists")
            try cell.expectExit(
                8, recover + ["--force", "--archive", "7"], saying: "no archive '7'")
            try cell.kill("chunkserver-1")
            try cell.expectExit(6, recover + ["--force", servers[0]], saying: "no chunk server")
            try cell.expectExit(0, recover + ["--force"], saying: "may hold newer metadata")

            for master in 1...3 { try run(["rm", "-r", "\(cell.path)/master-\(master)/disk"]) }
            try cell.expectExit(3, ["up", cell.path], saying: "martlet meta recover")
            try eventually("the stopped server is read too") {
                try cell.attempt(recover + ["--force"]).errors == ""
            }
            try cell.martlet("meta", "load", file)
            try cell.up()
            try cell.martlet("meta", "adopt", "--deadline", "90")
            try cell.up(["--mount", cell.mount])
            for (name, content) in contents.enumerated() {
                #expect(readBytes("\(volume)/\(name)") == content + [10])
                #expect(readBytes("\(volume)/.snapshots/new/\(name)") == content + [10])
            }
            try cell.awaitHealth()
        }
    }

    @Test("An old dump is adopted only on request, revives no key, and leaves sets to discard")
    func leftovers() throws {
        try Cell.with(mounted: false) { cell in
            let dump = cell.folder + "/dump"
            try cell.expectExit(0, ["meta", "discard"], saying: "nothing to discard")
            try cell.shell("for key in leaked valid; do m key new $key --path / -o $key.key; done")
            try cell.martlet("meta", "dump", dump)
            try cell.martlet("key", "revoke", "leaked")
            try cell.martlet("put", dump, "/in-a-known-set")
            try cell.martlet("volume", "create", "/v", "--goal", "2")
            try cell.martlet("put", dump, "/v/late")
            // A checkpoint of the masters makes the leader archive at once.
            try cell.martlet("meta", "dump", dump + "-2")
            try cell.awaitArchive()
            try cell.killMasters()
            try cell.loadMasters(from: dump)
            try cell.expectExit(9, ["meta", "adopt"], saying: "martlet meta recover")
            try cell.expectExit(
                0, ["meta", "adopt", "--ignore-archive", "--deadline", "90"],
                saying: "revoked leaked")
            try cell.settled()
            let keys = try cell.martlet("key", "list").output
            #expect(keys.contains("valid") && !keys.contains("leaked"), "\(keys)")
            try cell.expectExit(2, ["health"], saying: "martlet meta discard")
            try cell.expectExit(9, ["meta", "discard", "--yes"], saying: "refers to these sets")
            try cell.expectExit(9, ["meta", "discard"], saying: "written after the dump stay")
            let discard = ["meta", "discard", "--ignore-archive"]
            try cell.expectExit(9, discard, saying: "unknown to the masters")
            try cell.expectExit(2, ["health"], saying: "MASTERS_LOST_STATE")
            try eventually("the restored cell has an archive, and discards the old one") {
                try cell.attempt(discard + ["--yes"]).status == 0
            }
            try cell.awaitHealth()
            try eventually("the data is deleted") {
                try cell.martlet("meta", "discard", "--yes").output
                    == "there is nothing to discard\n"
                    && number("logical", in: cell.martlet("status", "--json").output) == 0
            }

            // A second restore from the same dump must not repeat the identifiers of the first.
            let local = cell.folder + "/local"
            try cell.martlet("put", dump, "/new")
            try cell.killMasters()
            try cell.restoreMasters(from: dump)
            try writeFile(local, Array("second".utf8))
            try cell.martlet("put", local, "/new")
            #expect(try cell.martlet("cat", "/new").output == "second")
            try cell.martlet("verify", "/")

            // The third dump lacks the first /new, so the archive that has that file must stay.
            try cell.martlet("meta", "dump", dump + "-3")
            try cell.killMasters()
            try cell.restoreMasters(from: dump + "-3")
            let lines = try cell.attempt(["meta", "discard"]).output.split(separator: "\n")
            #expect(
                lines.contains { $0.hasPrefix("archive 1-") && $0.contains("stays") }, "\(lines)")
        }
    }
}
