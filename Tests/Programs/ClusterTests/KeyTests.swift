// Keys of clients, tokens, TLS and the change of the cell's key, with real processes and mounts.

import Base
import Glibc
import Testing

extension Cell {
    /// Makes a client's key; its file.
    fileprivate func key(_ name: String, _ options: String...) throws -> String {
        let file = "\(folder)/\(name).key"
        let reach = options.contains("--path") ? [] : ["--path", "/"]
        try expect(0, "", ["key", "new", name, "-o", file] + reach + options)
        return file
    }
    fileprivate func expect(
        _ status: Int32, _ text: String, _ words: [String],
        _ location: SourceLocation = #_sourceLocation
    ) throws {
        let outcome = try attempt(words)
        #expect(
            outcome.status == status && (text.isEmpty || outcome.errors.contains(text)),
            "\(words): \(outcome)", sourceLocation: location)
    }
    /// Runs a script in the test's folder; `denied TEXT COMMAND…` has to fail so.
    fileprivate func script(_ text: String) throws {
        let start = """
            cd \(folder)
            denied() {
                if "${@:2}" 2>errors || ! grep -q "$1" errors; then cat errors >&2; exit 9; fi
            }
            alice() { setpriv --reuid 1000 --regid 1000 --clear-groups "$@"; }

            """
        try run(["bash", "-euxc", start + text], environment: ["LC_ALL": "C"])
    }
}

@Suite(.serialized) struct KeyTests {
    @Test(
        "A mount with a client's key has one directory, as nobody, until it is revoked",
        .enabled(if: geteuid() == 0))
    func mounts() throws {
        try Cell.with { cell in
            try cell.script(
                """
                mkdir -m 1777 mnt/projects; echo secret >mnt/outside; cd mnt/projects
                echo root >closed; chmod 600 closed; echo all >open
                echo hers >hers; chown 1000 hers; chmod 600 hers
                """)
            let key = try cell.key("team", "--path", "/projects")
            let reader = try cell.key("reader", "--path", "/projects", "--read-only")
            try cell.mount(cell.folder + "/team", options: ["-o", "allow_other,key=\(key)"])
            try cell.mount(cell.folder + "/reader", options: ["--key", reader])
            try cell.script(
                """
                exec 9<\(Cell.program)
                denied "owner, root, or get a client key" alice /proc/self/fd/9 ls / \\
                    --key \(key) --cell \(cell.address(of: "master-1") ?? "")
                test "$(ls team | xargs)" = "closed hers open"
                for file in closed hers; do
                    denied "Permission denied" cat team/$file
                    denied "not permitted" chmod 644 team/$file
                    denied "not permitted" rm -f team/$file
                done
                denied "Permission denied" truncate -s 0 team/open
                setfacl -m u:65534:- mnt/projects/open; setfacl -m u:65534:r mnt/projects/closed
                denied "Permission denied" cat team/open
                test "$(cat team/closed)" = root
                setfacl -b mnt/projects/open mnt/projects/closed
                test "$(alice cat team/hers team/open | xargs)" = "hers all"
                head -c 70M /dev/urandom >large; cp -r \(sources)/Sources large team/
                cp team/large team/copy; sync team
                test "$(stat -c %u:%g mnt/projects/Sources/Shared)" = 65534:65534
                denied "not permitted" chown 1000 team/large
                denied "not permitted" mknod team/Sources/disk b 8 0
                denied "Read-only" touch reader/new
                """)
            try cell.kill(try cell.leader(), "chunkserver-1")
            try cell.up()
            try cell.script(
                """
                diff -r \(sources)/Sources reader/Sources; cmp large reader/copy
                truncate -s 1000 large team/large; echo more | tee -a large >>team/large
                cmp large reader/large
                mkdir team/own; exec 3>team/own/open; echo unsafe >&3
                \(Cell.program) key revoke team --cell \(cell.path)
                denied Errno python3 -c 'import os; os.write(3, b"later"); os.fsync(3)'
                exec 3>&-
                denied "Permission denied" cat team/open
                test "$(cat reader/open)" = all
                """)
            try eventually("servers close the connections of the revoked key") {
                readText("\(cell.path)/\(try cell.leader())/log").contains("key is not valid")
            }
            try cell.script("denied 'Permission denied' ls team/Sources/Shared")
            // The exit code reports the writes that the revocation cut off.
            _ = try cell.attempt(["umount", cell.folder + "/team"])
            try cell.expect(
                7, "revoked", ["mount", cell.path, cell.folder + "/team", "--key", key])
        }
    }

    @Test(
        "A person's key does that person's work, and a host's root gets no more with it",
        .enabled(if: geteuid() == 0))
    func person() throws {
        try Cell.with { cell in
            try cell.script(
                """
                mkdir mnt/home; cd mnt/home
                install -d -m 700 -o 1000 -g 1000 alice; install -d -m 700 -o 1001 bob
                install -d -m 2770 -o 1001 -g 50 team; echo diary >bob/diary
                echo plan >team/plan; chown 1001 team/plan; chmod 664 team/plan
                echo note >team/note; chmod 600 team/note; setfacl -m u:1000:r team/note
                """)
            try cell.martlet("volume", "create", "/home")
            try cell.martlet("snapshot", "create", "/home", "old")
            let key = try cell.key("alice", "--user", "1000:1000,50")
            try cell.mount(cell.folder + "/laptop", options: ["-o", "allow_other,key=\(key)"])
            try cell.script(
                """
                as() { setpriv --reuid $1 --regid $1 --groups 50 "${@:2}"; }
                m() { \(Cell.program) "$@" --cell \(cell.path) --key \(key); }
                h=laptop/home
                for user in 0 1000 1001; do
                    denied "Permission denied" as $user cat $h/bob/diary
                    denied "Permission denied" as $user cat $h/.snapshots/old/bob/diary
                done
                denied "Permission denied" as 1001 touch $h/team/forged
                denied "not permitted" as 1001 chmod 666 $h/team/plan
                denied "Permission denied" m cat /home/bob/diary
                cp -r \(sources)/Sources/Shared .; as 1000 cp -a Shared $h/alice; sync $h
                diff -r Shared mnt/home/alice/Shared
                as 1000 sh -c "echo more >>$h/team/plan; umask 222; echo own >$h/team/own"
                test "$(cat $h/team/note $h/team/plan $h/team/own | xargs)" = "note plan more own"
                touch $h/alice/root; m put errors /home/alice/put; rm $h/team/own; sync $h
                test "$(stat -c %u:%g mnt/home/alice/{root,put} | xargs)" = "1000:1000 1000:1000"
                rm mnt/home/bob/diary; m deleted list /home >list
                grep own list; test "$(grep -c diary list)" = 0
                m deleted restore /home/team/own; test "$(cat mnt/home/team/own)" = own
                m key list | grep 'all as 1000:1000,50'
                """)
            let new = ["key", "new", "x", "-o", cell.folder + "/new", "--user"]
            try cell.expect(2, "user 0 or group 0", new + ["root"])
            try cell.expect(2, "does not know the user", new + ["54321"])
            try cell.expect(2, "neither a group", new + ["1000:1000,,2"])
            try cell.expect(2, "cannot be combined", new + ["1000:1000", "--admin"])
            try cell.expect(0, "", new + ["daemon"])
        }
    }

    @Test("Commands keep to a client's key, and say what is wrong with a key or a token")
    func commands() throws {
        try Cell.with(mounted: false) { cell in
            let file = cell.path + "/cell.json"
            try cell.martlet("mkdir", "/projects")
            try cell.martlet("put", file, "/outside")
            let team = ["--key", try cell.key("team", "--path", "/projects", "--no-root-squash")]
            let reader = ["--key", try cell.key("reader", "--read-only", "--for", "1d")]
            try cell.expect(0, "", ["mkdir", "-p", "/a/b"] + team)
            try cell.expect(0, "", ["put", file, "/a/b/c"] + team)
            #expect(try cell.attempt(["cat", "/projects/a/b/c"] + reader).output == readText(file))
            try cell.expect(8, "No such file", ["cat", "/outside"] + team)
            try cell.expect(8, "slip", ["cat", "/outside", "--key", cell.folder + "/slip"])
            try cell.expect(7, "Read-only", ["rm", "/outside"] + reader)
            try cell.expect(7, "key is read-only", ["clone", "/outside", "/copy"] + reader)
            for words in [["status"], ["key", "token"], ["key", "rotate"], ["web"]] {
                try cell.expect(7, "needs the cell's", words + team)
            }
            let serve = [
                "--dir", cell.folder + "/x", "--listen", "127.0.0.1:0", "--masters",
                "1=127.0.0.1:1",
            ]
            try cell.expect(7, "servers need", ["chunkserver", "serve"] + serve + team)
            #expect(
                try cell.martlet("key", "list", "--json").output.contains("\"read_only\": true"))
            let new = ["-o", cell.folder + "/new", "--path", "/"]
            try cell.expect(9, "name already exists", ["key", "new", "team"] + new)
            try cell.expect(8, "No such file", ["key", "new", "x"] + new + ["--path", "/none"])
            try cell.expect(2, "letters", ["key", "new", "../x"] + new)
            try cell.expect(2, "a duration", ["key", "new", "x", "--for", "soon"] + new)
            #expect(access(new[1], F_OK) != 0)
            try cell.expect(9, "not contain this key", ["key", "renew", "team", "-o", reader[1]])
            try cell.expect(8, "key list", ["key", "revoke", "none"])
            try writeFile(new[1], Array(readBytes(team[1]).dropLast(20)))
            try cell.expect(7, "a part of", ["ls", "/", "--key", new[1]])
            try cell.expect(
                8, "With this key, / is /projects: mount CELL:/a",
                ["mount", cell.path + ":/projects/a", cell.folder] + team)
            let brief = try cell.key("brief", "--for", "1s")
            try tokens(cell)
            try cell.expect(7, "revoked", ["ls", "/", "--key", brief])
            #expect(try cell.martlet("key", "list").output.contains("(expired)"))
            try cell.expect(8, "--for", ["key", "renew", "brief", "-o", brief])
            try cell.expect(0, "", ["key", "renew", "brief", "--for", "1h", "-o", new[1] + "2"])
            try eventually("the old file works again") {
                try cell.attempt(["ls", "/", "--key", brief]).status == 0
            }
        }
    }
    private func token(_ cell: Cell, for time: String = "1h") throws -> [String] {
        let words = try cell.martlet("key", "token", "--for", time).output
            .split { $0.isWhitespace || $0 == "'" }.map(String.init)
        try #require(words.count == 8 && words[3...5] == ["--token", "-", "<<END"])
        return Array(words[1...3]) + [words[6]]
    }
    private func tokens(_ cell: Cell) throws {
        let (first, second) = (["--folder", cell.folder + "/1"], ["--folder", cell.folder + "/2"])
        let (join, brief) = (try token(cell), try token(cell, for: "1s"))
        try cell.expect(9, "already exists", join + ["--folder", cell.path])
        try cell.shell("mkdir 4; touch 4/default.conf")
        try cell.expect(9, "choose another --name", join + ["--folder", cell.folder + "/4"])
        var wrong = join
        wrong[3] = String(join[3].dropLast(9))
        try cell.expect(2, "the token is incomplete", wrong + first)
        wrong[3] = String(repeating: "0", count: 64) + join[3].dropFirst(64)
        try cell.expect(7, "reject the token", wrong + first)
        try cell.expect(0, "", join + first)
        try cell.shell(
            #"m key token | sed '1s/^martlet/m/; 1s/$/ --folder 3/' > printed; . printed"#)
        #expect(readText(cell.folder + "/3/cell.key") == readText(cell.path + "/cell.key"))
        #expect(readText(first[1] + "/cell.key") == readText(cell.path + "/cell.key"))
        try cell.expect(7, "was used", join + second)
        try eventually("no token is left") {
            try !cell.martlet("key", "list").output.contains("token")
        }
        try cell.expect(7, "has expired", brief + second)
        #expect(names(in: second[1]).isEmpty)
        #expect(try cell.martlet("events").output.contains("a host joined"))
    }

    /// Finishes with a copy of the key file, before the guest has its new file.
    private func unfinishedRotation(_ cell: Cell, guestKey: String) throws {
        func isReported() throws -> Bool {
            try cell.attempt(["health"]).output.contains("KEY_ROTATION_UNFINISHED")
        }
        let copy = cell.folder + "/copy.key"
        let master = try #require(cell.network?.address("master-1"))
        try cell.martlet("key", "rotate")
        try run(["cp", cell.path + "/cell.key", copy])
        try cell.expect(
            0, "(client key guest): has only the old key",
            ["key", "rotate", "--finish", "--cell", master, "--key", copy])
        try eventually("health warns") { try isReported() }
        try cell.martlet("key", "renew", "guest", "-o", guestKey)
        try run(["mv", copy, cell.path + "/cell.key"])
        try eventually("the warning ends") { try !isReported() }
    }

    @Test("A cell without TLS gets it, and then another key, while programs write and read")
    func rotation() throws {
        if let lack = Network.lack { try Test.cancel("\(lack)") }
        try Cell.withHosts(servers: 3, isSecure: false) { cell, network in
            let (key, old) = (try cell.key("guest"), cell.folder + "/old.key")
            let reading = cell.folder + "/guest"
            try cell.mount(reading, on: "client-2", options: ["-o", "cache=1MiB,key=\(key)"])
            let workload = try Workload(
                writing: cell.mount, reading: reading, pause: 20_000, isStorm: false)
            let master = network.address("master-1") + ":7420"
            let status = ["status", "--cell", master, "--key", old]
            try cell.expect(9, "no rotation", ["key", "rotate", "--finish"])
            for _ in 1...2 {
                try run(["cp", cell.path + "/cell.key", old])
                try cell.martlet("key", "rotate")
                try cell.expect(9, "already in progress", ["key", "rotate"])
                try cell.martlet("key", "renew", "guest", "-o", key)
                try cell.expect(0, "", status)
                try cell.martlet("key", "rotate", "--finish")
                // One that got in just before the servers read their file waits for its own.
                try eventually("the old key is refused") {
                    try cell.attempt(status + ["--deadline", "3"]).status == 7
                }
                try workload.progress(limit: 30)
            }
            try unfinishedRotation(cell, guestKey: key)
            // A file that no server got.
            try run(["cp", cell.path + "/cell.key", old])
            try cell.expect(0, "", ["key", "rotate"] + status.dropFirst())
            try cell.expect(9, "chunkserver-3", ["key", "rotate", "--finish"] + status.dropFirst())
            try writeFile(
                old, Array(readText(cell.path + "/cell.key").replacing(" tls", with: "").utf8))
            try cell.expect(7, "only TLS", status)
            try cell.expect(0, "", token(cell) + ["--folder", cell.folder + "/joined"])
            let desk = network.enter(Network.desk).joined(separator: " ")
            try cell.script(
                """
                \(Cell.program) key authority --cell \(cell.path) >authority
                get() { \(desk) curl -sS --noproxy '*' -m 20 "$@"; }
                get http://\(master)/metrics | grep -q 'only TLS'
                denied certificate get https://\(master)/metrics
                denied version get --cacert authority --tls-max 1.2 https://\(master)/metrics
                get --cacert authority https://\(master)/metrics >metrics
                grep -q '^martlet_refused_connections_total [1-9]' metrics
                """)
            try workload.end(limit: 60)
            try workload.compare()
        }
    }
}
