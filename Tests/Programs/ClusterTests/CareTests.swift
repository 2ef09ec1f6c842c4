// What an operator does in a week: maintenance, settings, alarms that are known, a look at what
// happened and at who does what; and the files that name his cells.

import Base
import Glibc
import Testing

@Suite(.serialized) struct CareTests {
    @Test(
        "A chunk server may be away for a while: nothing is copied, health is quiet, and it is told"
    )
    func maintenance() throws {
        try Cell.with(["--chunkservers", "4"], mounted: false) { cell in
            try writeFile(cell.folder + "/data", noise(2 << 20, seed: 51))
            try cell.martlet("put", cell.folder + "/data", "/data")
            try eventually("all is well") { try cell.attempt(["health"]).status == 0 }
            try eventually("all masters speak of it") {
                try cell.attempt(["settings", "repair-delay", "1s"]).status == 0
            }
            let begun = try cell.martlet("maintenance", "start", "chunkserver-2", "--for", "1h")
            #expect(
                begun.output.contains(
                    "chunkserver-2: in maintenance for 1 h; reads and writes continue"))
            try cell.kill("chunkserver-2")
            try eventually("its sets go on without it") {
                try cell.martlet("events").output.contains("dropped chunkserver-2, which was down")
            }
            try throughout(seconds: 3, "nothing is copied after the repair delay") {
                try !cell.attempt(["health"]).output.contains("redundancy: full")
            }
            let quiet = try cell.attempt(["health"])
            #expect(quiet.status == 0 && quiet.output.hasPrefix("MARTLET OK\n"), "\(quiet.output)")
            #expect(quiet.output.contains("maintenance   chunkserver-2 for 59 min"))
            let unsafe = try cell.attempt([
                "maintenance", "start", "chunkserver-1", "chunkserver-3",
            ])
            #expect(unsafe.status == 9 && unsafe.errors.contains("intact replicas"))
            let status = try cell.martlet("maintenance", "status", "--json").output
            #expect(status.contains("\"name\": \"chunkserver-2\"") && !status.contains("server-1"))

            // It comes back before that is over, and goes again.
            try cell.up()
            try eventually("it has its copies again") {
                try cell.attempt(["health"]).output.contains("redundancy: full")
            }
            #expect(try cell.martlet("events").output.contains("gained a replica on chunkserver-2"))
            try cell.kill("chunkserver-2")
            try eventually("its sets go on without it again") {
                try !cell.attempt(["health"]).output.contains("redundancy: full")
            }
            try cell.martlet("maintenance", "end")
            try eventually("copies are made elsewhere, and health speaks of it") {
                let health = try cell.attempt(["health"])
                return health.status == 1 && health.output.contains("redundancy: full")
                    && health.output.hasPrefix("MARTLET WARNING: SERVER_DOWN\n")
            }
            #expect(try cell.attempt(["health", "mute", "SERVER_DWON"]).status == 2)
            try cell.martlet("health", "mute", "SERVER_DOWN", "--for", "1h")
            let muted = try cell.attempt(["health"])
            #expect(muted.status == 0 && muted.output.contains("SERVER_DOWN for 1 h"))
            try cell.martlet("health", "unmute", "SERVER_DOWN")
            #expect(try cell.attempt(["health"]).status == 1)
            let events = try cell.martlet("events", "--since", "1h").output
            for text in [
                "is in maintenance", "the maintenance of chunkserver-2 ended", "became the leader",
            ] {
                #expect(events.contains(text), "\(text)")
            }
            #expect(try cell.attempt(["events", "--since", "soon"]).status == 2)
        }
    }

    /// What a server answers a browser.
    private func page(
        _ address: String, _ path: String, key: String = ""
    ) throws -> String {
        let port = try #require(address.split(separator: ":").last)
        let request = "GET \(path) HTTP/1.0\r\nauthorization: Bearer \(key)\r\n\r\n"
        let script = #"exec 3<>"/dev/tcp/127.0.0.1/$0"; printf %s "$1" >&3; cat <&3"#
        let answer = try run(["bash", "-ec", script, String(port), request]).output
        guard answer.hasPrefix("HTTP/1.") else { throw TestFailure(Running.lastReport) }
        return answer
    }

    @Test("/ready succeeds when a restarted server has rejoined, and says what it waits for")
    func readiness() throws {
        try Cell.with(mounted: false) { cell in
            func ready(_ name: String) throws -> String {
                try page(try #require(cell.address(of: name)), "/ready")
            }
            func awaitReady(_ names: String...) throws {
                for name in names {
                    try eventually("\(name) is ready", limit: 60) {
                        try ready(name).contains(" 200 ")
                    }
                }
            }
            try awaitReady("master-1", "chunkserver-1", "chunkserver-2", "chunkserver-3")
            try cell.kill("chunkserver-1")
            try cell.martlet("put", cell.path + "/cell.json", "/file")
            try cell.up()
            try awaitReady("chunkserver-1")
            try cell.martlet("chunkserver", "can-stop", "chunkserver-2")

            try cell.kill("master-2", "master-3")
            for (name, cause) in [("master-1", "a leader"), ("chunkserver-1", "a leading master")] {
                try eventually("\(name) is not ready", limit: 60) {
                    let reply = try ready(name)
                    return reply.contains(" 503 ") && reply.contains("waiting for \(cause)")
                }
            }
        }
    }

    @Test("top and Prometheus see who does what")
    func measures() throws {
        try Cell.with(["-o", "metrics=127.0.0.1:0"]) { cell in
            let writer = try Running([
                "dd", "if=/dev/zero", "of=\(cell.mount)/f", "count=1M", "oflag=sync",
            ])
            defer { writer.signal(SIGKILL) }
            var line = ""
            try eventually("the mount is seen at work") {
                line =
                    try cell.martlet("top", "--json", "--count", "1", "--interval", "0.5").output
                return line.contains(":\(cell.mount)\"")
            }
            #expect(line.contains("\"name\": \"master 1\"") && line.contains("\"p99_ms\": "))
            let text = try cell.martlet("top", "--count", "1", "--interval", "0.3").output
            #expect(text.contains("; the leader is ") && text.contains(" % busy"))
            #expect(text.contains("3 of 3 masters, 3 of 3 chunk servers"))
            for name in ["master-1", "chunkserver-1"] {
                let address = try #require(cell.address(of: name))
                let page = try page(address, "/metrics")
                #expect(page.contains("martlet_disk_sync_seconds_count "), "\(name)")
                let own = name == "master-1" ? "martlet_master_leads " : "martlet_disk_used_bytes "
                #expect(page.contains(own))
                #expect(try self.page(address, "/nothing").contains(" 404 "))
            }
            let log = readText(cell.path + "/mount/log")
            let address = try #require(log.firstRange(of: "metrics address="))
            let mount = log.suffix(from: address.upperBound).prefix { $0 != "\n" }
            #expect(
                try page(String(mount), "/metrics")
                    .contains("martlet_mount_call_seconds_count{operation=\"write\"}"))
        }
    }

    @Test("A master shows the cell to a browser that has the key to look, and changes nothing")
    func pages() throws {
        try Cell.with(mounted: false) { cell in
            try cell.martlet("mkdir", "/a b")
            let printed = try cell.martlet("web").output.split(separator: "\n")
            #expect(printed.count == 3)
            let parts = try #require(printed.first).split(separator: "#")
            let (address, key) = (String(parts[0].dropFirst(7).dropLast()), String(parts[1]))
            let start = try page(address, "/")
            #expect(start.contains("content-security-policy: default-src 'none'; script-src"))
            #expect(start.contains("<title>Martlet</title>"))
            for file in ["page.js", "page.css"] {
                #expect(try page(address, "/" + file).contains(" 200 "))
            }
            let altered = key.indices.map { index in
                "\(key[..<index])\(key[index] == "0" ? 1 : 0)\(key[index...].dropFirst())"
            }
            for wrong in ["", String(key.dropLast()), key + "0"] + altered {
                let answer = try page(address, "/api/status", key: wrong)
                #expect(answer.contains(" 401 "), "the token '\(wrong)'")
            }
            #expect(try page(address, "/api/status", key: key).contains("\"schema\": 1"))
            let tenants = try page(address, "/api/tenants?key,requests,", key: key)
            #expect(tenants.contains("(cell key)"))
            let listed = try page(address, "/api/list?%2F", key: key)
            #expect(listed.contains("\"name\": \"a b\""))
            #expect(try page(address, "/api/info?%2Fa%20b", key: key).contains("\"directory\""))
            // Nothing but what is asked for is ever run, and nothing of it is an option.
            for question in ["rm?%2Fa%20b", "list?--help", "list", "list?%2", "status/../x"] {
                let answer = try page(address, "/api/" + question, key: key)
                #expect(answer.contains(" 40"), "\(question): \(answer)")
            }
            #expect(try cell.martlet("ls", "/").output == "a b\n")
            try cell.shell("m volume create /plans; m key new secret --path /plans")
            try cell.shell("m ls / --key secret.key")
            func metrics(key: String) throws -> String {
                try (1...3).map {
                    try page(#require(cell.address(of: "master-\($0)")), "/metrics", key: key)
                }.joined()
            }
            let (named, numbered) = try (metrics(key: key), metrics(key: altered[0]))
            #expect(named.contains("martlet_volume_files{volume=\"/plans\"} 1"))
            #expect(named.contains("key=\"secret\""))
            #expect(numbered.contains("martlet_volume_files{volume=\"1\"} 1"))
            #expect(!numbered.contains("plans") && !numbered.contains("secret"))
            #expect(try cell.shell("m volume list --json").contains("\"number\": 1"))
            // The page goes on with the masters that are left.
            let others = ["master-1", "master-2", "master-3"].filter {
                cell.address(of: $0) != address
            }
            try cell.kill(others[0])
            try eventually("the other masters answer") {
                try page(address, "/api/health", key: key).contains("MASTER_DOWN")
            }
        }
    }

    @Test("A file names a cell: commands and mounts need no more than that")
    func names() throws {
        try Cell.with(mounted: false) { cell in
            let folder = cell.folder + "/home/martlet"
            try run(["mkdir", "-p", folder, cell.folder + "/point"])
            func attempt(_ words: String...) throws -> Outcome {
                try Running(
                    [Cell.program] + words,
                    environment: [
                        "XDG_CONFIG_HOME": cell.folder + "/home", "MARTLET_CELL": "",
                        "MARTLET_KEY": "",
                    ]
                ).wait()
            }
            #expect(try attempt("status").status == 2)
            let masters = (1...3).compactMap { cell.address(of: "master-\($0)") }
            try run(["cp", cell.path + "/cell.key", folder + "/work.key"])
            let name = readText(cell.path + "/cell.key").dropFirst(65).prefix(32)
            try writeFile(
                folder + "/work.conf",
                Array(
                    "# ours\ncell = \(masters.joined(separator: ","))\nkey=work.key # beside\n".utf8
                ))
            let status = try attempt("status")
            #expect(
                status.status == 0 && status.output.contains("cell \(name)"), "\(status.errors)")
            #expect(try attempt("ls", "/", "--cell", "work").status == 0)
            let unknown = try attempt("status", "--cell", "wrok")
            #expect(unknown.status == 2 && unknown.errors.contains("Did you mean 'work'?"))
            let shown = try attempt("config").output
            #expect(shown.contains("work.conf") && shown.contains("work.key"))
            let point = cell.folder + "/point"
            let mounted = try attempt("mount", "work:/", point, "-o", "log=\(cell.folder)/log")
            #expect(mounted.status == 0, "\(mounted.errors)")
            #expect(readText("/proc/self/mountinfo").contains("martlet work:"))
            try run([Cell.program, "umount", point])
            try run(["cp", folder + "/work.conf", folder + "/backup.conf"])
            #expect(try attempt("status").errors.contains("configured cells: backup, work"))
            unlink(folder + "/backup.conf")
            try writeFile(folder + "/work.conf", Array("cell = a\nkye = b\n".utf8))
            let typo = try attempt("status")
            #expect(typo.status == 2 && typo.errors.contains("line 2: unknown setting 'kye'"))
            #expect(typo.errors.contains("Did you mean 'key'?"))
        }
    }
}
