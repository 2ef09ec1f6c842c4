// Restore, clone, receive and replicate with obstacles and interruptions (V13, V20, V21).

import Testing

extension Cell {
    /// Expects a failure that leaves the files, the snapshots and the deleted files of a volume.
    fileprivate func expectRefusal(
        _ script: String, _ status: Int, _ message: String, leaving volume: String,
        sourceLocation: SourceLocation = #_sourceLocation
    ) throws {
        let state = """
            m sync mnt >&2; find mnt\(volume) -printf '%p %i %s %T@\\n'
            m snapshot list \(volume); m deleted list \(volume)
            """
        let before = try shell(state)
        try expect(script, status, message, sourceLocation: sourceLocation)
        #expect(try shell(state) == before, sourceLocation: sourceLocation)
    }

    /// The value of a Python expression of `j`, the JSON that a command prints.
    fileprivate func value(_ expression: String, of command: String) throws -> String {
        let code = "import json, sys; j = json.load(sys.stdin); print(\(expression), end='')"
        return try shell("m \(command) --json | python3 -c \"\(code)\"")
    }

    /// Kills a command at one of its requests, and ends its session without the usual wait. The
    /// condition shows that the kill came in the intended phase.
    fileprivate func kill(_ command: String, at request: Int, leaving condition: String) throws {
        // A thread makes one `write` for each request.
        let injection = "-e trace=write -e inject=write:signal=KILL:when=\(request)"
        try expect("strace -f -o /dev/null \(injection) \(program) \(command)", 137, "exit")
        let label = "martlet " + command.prefix { $0 != " " }
        let session = try value(
            "*(c['id'] for c in j if '\(label)' in c['client'])", of: "client list")
        try martlet("client", "evict", session)
        try shell(condition)
    }
}

@Suite(.serialized) struct VolumeRecoveryTests {
    private let small = ["--masters", "1", "--chunkservers", "1", "--goal", "1"]

    @Test("A restore or a clone that cannot finish changes nothing")
    func obstacles() throws {
        try Cell.with(small) { cell in
            try cell.shell(
                """
                m volume create /o; m volume create /o/v; m volume create /o/v/n
                head -c 60K /dev/urandom > data; m put data /o/v/n/a; echo 1 | m put - /o/v/n/b
                m snapshot create /o/v s; m rm /o/v/n/a; m volume create /o/v/.late
                """)
            let restore = "m snapshot restore /o/v s"
            try cell.expectRefusal(restore, 9, "nested volume", leaving: "/o/v")
            try cell.shell("m volume remove /o/v/.late; rmdir mnt/o/v/.late; m sync mnt")
            for (volume, files) in [("/o", 4), ("/o/v", 3), ("/o/v/n", 2)] {
                for quota in ["--size 50K", "--size 100K --files \(files)"] {
                    try cell.shell("m volume set \(volume) \(quota)")
                    try cell.expectRefusal(restore, 1, "quota", leaving: "/o/v")
                }
                try cell.shell("m volume set \(volume) --files \(files + 1)")
            }
            try cell.expectRefusal("m clone /o/v/.snapshots/s /o/v/c", 1, "quota", leaving: "/o/v")
            // Each state fits exactly, but a mixture of them does not, and the file stays open.
            try cell.shell(
                """
                cp data mnt/o/v/n/new; mv mnt/o/v/n/{b,c}; chattr +i mnt/o/v/n/c
                exec 3< mnt/o/v/n/new; \(restore); diff -r mnt/o/v{,/.snapshots/s}
                m volume create /log; chattr +a mnt/log
                """)
            try cell.expectRefusal("m clone /o/v /log/v", 7, "not permitted", leaving: "/log")
        }
    }

    @Test("A killed restore, clone or receive finishes when repeated, within an exact quota")
    func killedCommands() throws {
        try Cell.with(small) { cell in
            // Each level of directories takes a request of its own.
            try cell.shell(
                """
                m volume create /v --files 401; m volume create /c --files 402
                mkdir -p mnt/v/$(printf 'd/%.0s' {1..400}); m snapshot create /v s; rm -r mnt/v/d
                """)
            try cell.kill("snapshot restore /v s", at: 200, leaving: "[[ -d mnt/v/d ]]")
            try cell.shell("m snapshot restore /v s")
            try cell.kill(
                "clone /v /c/v", at: 600, leaving: "compgen -G 'mnt/c/.martlet-clone-*/d'")
            // Another tree under the temporary name is not the clone's to remove.
            try cell.shell("mkdir -p mnt/other/$(ls -A mnt/c)/own")
            try cell.expect("m clone /v /other/v", 9, "in use")
            try cell.shell(
                """
                list() { find $1 -printf '%d %m %T@\\n'; }
                m clone /v /c/v; [[ $(list mnt/v/.snapshots/s) == "$(list mnt/c/v)" ]]
                """)
            #expect(names(in: cell.mount + "/c") == ["v"])
            try cell.check("clients.mark_unfinished_clone", cell.mount + "/v", cell.mount + "/c/v")
            try cell.expect("m clone /v/d /c/v", 1, "exists")
            try cell.shell("m clone /v /c/v; [[ $(stat -c %y mnt/v) == $(stat -c %y mnt/c/v) ]]")
            try cell.expect("m clone /v /c/v", 1, "exists")
            // The kill comes while a forced stream removes the mirror's old tree.
            try cell.shell(
                """
                m volume create /m --files 401; m snapshot send /v s | m snapshot receive /m
                m volume create /w; echo new > mnt/w/f; m snapshot create /w t
                m snapshot send /w t > t
                """)
            try cell.kill(
                "snapshot receive /m --force < t", at: 1_050,
                leaving: "[[ -d mnt/m/d && $(find mnt/m | wc -l) -lt 400 ]]")
            try cell.shell("m snapshot receive /m --force < t; diff -r mnt/w mnt/m")
            #expect(try cell.value("j['volumes'][0]['deleted_files']", of: "volume list /c") == "0")
        }
    }

    @Test("A mirror survives a second sender, a tight quota and a broken forced stream")
    func senders() throws {
        try Cell.with(small) { cell in
            try cell.shell(
                """
                for v in v near far; do m volume create /$v --size 400K --files 5; done
                for f in a b c d; do head -c 100K /dev/urandom > mnt/v/$f; done
                m snapshot create /v one; m snapshot send /v one > one
                m snapshot receive /near < one; m snapshot send /near one > other
                m volume create /tight --size 399K
                """)
            let receive = "m snapshot receive /far"
            try cell.expectRefusal("m snapshot receive /tight < one", 1, "quota", leaving: "/tight")
            try cell.expect("head -c 350K other | \(receive)", 1, "--resume")
            let position = try cell.value(
                "j['volumes'][0]['mirror']['resume']", of: "volume list /far")
            try cell.shell(
                "touch mnt/tight/writable; m snapshot send /v one --resume \(position) > rest")
            try cell.expectRefusal("\(receive) < rest", 9, "another sender", leaving: "/far")
            try cell.shell(
                """
                \(receive) < one; diff -r mnt/v mnt/far
                echo 2 1<> mnt/v/a; mv mnt/v/{b,e}; m snapshot create /v two
                m snapshot send /v two --from one | \(receive); diff -r mnt/v mnt/far
                rm mnt/v/c; m snapshot create /v three; m snapshot send /v three > full
                """)
            try cell.expectRefusal("\(receive) < full", 9, "--force", leaving: "/far")
            try cell.expect("head -c 250K full | \(receive) --force", 1, "truncated")
            try cell.shell(
                """
                diff -r -x .martlet-receive mnt/v/.snapshots/two mnt/far
                \(receive) --force < full; diff -r mnt/v mnt/far
                diff -r mnt/v/.snapshots/two mnt/far/.snapshots/before-receive-*
                """)
            #expect(
                try cell.value("j['volumes'][0]['deleted_files']", of: "volume list /far") == "0")
        }
    }

    @Test(
        "Replication resumes, keeps times, and moves its hold only after the mirror has confirmed")
    func replication() throws {
        try Cell.with(small) { cell in
            try Cell.with(small) { far in
                let replicate = "volume replicate /v --to \(far.path):/v"
                func held(in other: Cell? = nil) throws -> String {
                    try (other ?? cell).value(
                        "*(s['id'] for s in j['snapshots'] if s['holds'])", of: "snapshot list /v")
                }
                try far.shell("m volume create /v; ln -s \(far.mount) \(cell.folder)/far")
                try cell.makeTree()
                try cell.shell("m snapshot send /v one > \(far.folder)/one")
                try far.expect("head -c 8M one | m snapshot receive /v", 1, "--resume")
                #expect(
                    try cell.value("j['sent'], j['bytes'] < 5e6", of: replicate) == "['one'] True")
                try cell.shell(
                    """
                    m snapshot schedule /v --weekly 1 --monthly 1
                    until [[ $(m snapshot list /v) == *monthly* ]]; do sleep 0.1; done
                    """)
                try cell.changeTree()
                try far.shell("m volume set /v --size 250M; m snapshot schedule /v --weekly 4")
                try cell.expect("m \(replicate)", 1, "quota")
                #expect(try held().wholeMatch(of: /monthly-[0-9-]+/) != nil)
                try far.shell("m volume set /v --size none; m snapshot schedule /v --max-age 1s")
                try cell.shell("m \(replicate); m \(replicate)")
                #expect(try held() == "two")
                try cell.expectEqual("mnt/v/.snapshots/two", "far/v")
                let rows = "[(s['id'], s['kind'], s['time']) for s in j['snapshots']]"
                let lists = try [cell, far].map { try $0.value(rows, of: "snapshot list /v") }
                #expect(lists[0] == lists[1] && lists[0].contains("'weekly'"))

                try cell.shell("m snapshot remove /v one")
                #expect(try cell.value("j['expired']", of: replicate) == "[]")
                #expect(try cell.value("j['expired']", of: replicate + " --prune") == "['one']")
                try far.shell(
                    """
                    until [[ $(m health) == *MIRROR_STALE* ]]; do sleep 0.1; done
                    m volume promote /v; echo own > mnt/v/own
                    """)
                try cell.expect("m snapshot create /v three; m \(replicate)", 9, "is writable")
                #expect(try held() == "two")
                try cell.shell("m \(replicate) --force; cat far/v/.snapshots/before-*/own")
                try cell.expectEqual("mnt/v/.snapshots/three", "far/v")

                try far.shell(
                    """
                    m volume promote /v; m snapshot create /v four
                    m volume replicate /v --to \(cell.path):/v --force
                    """)
                #expect(try [held(), held(in: far)] == ["four", "four"])
            }
        }
    }
}
