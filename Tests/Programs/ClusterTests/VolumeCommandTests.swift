// The commands for volumes, deleted files, snapshots, clones and streams, with real processes.

import Testing

extension Cell {
    /// Runs a script in the test's folder, in which `m` is martlet for this cell.
    @discardableResult func shell(_ script: String) throws -> String {
        let prelude = "set -eo pipefail; cd \(folder); m() { \(program) \"$@\"; }\n"
        return try run(["bash", "-c", prelude + script], environment: ["MARTLET_CELL": path]).output
    }

    /// Expects that a script fails with this exit code and message.
    func expect(
        _ script: String, _ status: Int, _ message: String,
        sourceLocation: SourceLocation = #_sourceLocation
    ) throws {
        let output = try shell("(\(script)) 2>&1 || echo \"exit $?.\"")
        #expect(
            output.contains("exit \(status).") && output.contains(message), "\(script): \(output)",
            sourceLocation: sourceLocation)
    }

    /// Expects equal trees below the test's folder, including their extended attributes.
    func expectEqual(
        _ left: String, _ right: String, sourceLocation: SourceLocation = #_sourceLocation
    ) throws {
        let differences = TreeComparison.differences("\(folder)/\(left)", "\(folder)/\(right)")
        #expect(differences == [], sourceLocation: sourceLocation)
        let list = "import os, sys; print(*(os.listxattr(tree + '/d') for tree in sys.argv[1:]))"
        let lists = try shell("python3 -c \"\(list)\" \(left) \(right)").split(separator: " ")
        #expect(lists[0] + "\n" == lists[1], sourceLocation: sourceLocation)
    }

    /// Fills the volume /v with what `changeTree` changes, and takes the snapshot `one`.
    func makeTree() throws {
        try shell(
            """
            m volume create /v; cd mnt/v
            mkdir -p a/b/c d gone/deep todir; echo 1 > a/b/c/f; echo 2 > d/x; echo 3 > d/y
            echo 4 > gone/deep/f; ln gone/deep/f gone/g; echo 5 > tofile; echo 6 > linked
            ln linked d/link; ln -s a/b symlink; touch empty; echo 7 > todir/f; echo 8 > reused
            for name in patched regrown cut; do head -c 3M /dev/urandom > $name; done
            echo far | dd of=sparse bs=1M seek=200 status=none; echo 9 > $'odd\\n'
            python3 -c "import os; os.setxattr('d', 'user.colour', b'red')"
            """)
        try martlet("snapshot", "create", "/v", "one")
    }

    /// Swaps names, inverts directories and changes types, and takes the snapshot `two`.
    func changeTree() throws {
        try shell(
            """
            cd mnt/v; mv d/x t; mv d/y d/x; mv t d/y; mv a/b b; mv a b/c/a; rm -r gone
            mv todir/f rescued; rmdir todir; echo 1 > todir; rm tofile; mkdir tofile
            echo more >> linked; ln linked tofile/third; rm d/link; ln -sfn b symlink
            rm reused; echo new > reused; ln reused again; chmod 700 d; chown 7:8 empty
            echo patch | dd of=patched bs=1 seek=1000000 conv=notrunc status=none
            truncate -s 100000 regrown; truncate -s 3M regrown; truncate -s 70000 cut
            truncate -s 0 sparse; echo near | dd of=sparse bs=1M seek=300 status=none
            python3 -c "import os; os.removexattr('d', 'user.colour')"
            """)
        try martlet("snapshot", "create", "/v", "two")
    }
}

@Suite(.serialized) struct VolumeCommandTests {
    private let small = ["--masters", "1", "--chunkservers", "1", "--goal", "1"]

    @Test("The first volume and the first code need no --yes, but the option is accepted")
    func firstVolume() throws {
        try Cell.with(mounted: false) { cell in
            try cell.shell("m volume create /v --goal 2; m volume set /v --code 2+1")
            #expect(try cell.martlet("volume", "list").output.contains("2+1"))
            try cell.shell("m volume create /w --yes")
            try cell.expect("m volume set /w --code 2+1", 9, "--yes")
        }
    }

    @Test("A tree comes back after rm -rf, and bad input changes nothing")
    func deletedFiles() throws {
        try Cell.with(small) { cell in
            try cell.makeTree()
            try cell.shell(
                """
                rm -rf mnt/v/*; m deleted list /v/gone | grep -q /v/gone/deep/f
                m deleted restore /v/gone/deep/f; m deleted restore /v --since 1h
                cd mnt/v; find . -type d -exec touch -r .snapshots/one/{} {} ';'
                """)
            try cell.expectEqual("mnt/v/.snapshots/one", "mnt/v")
            try cell.shell("echo new > mnt/v/new; mv mnt/v/new mnt/v/tofile")
            try cell.expect("m deleted restore /v/tofile", 1, "--to")
            #expect(
                try cell.shell("m deleted restore /v/tofile --to /v/old >&2; m cat /v/old") == "5\n"
            )
            try cell.shell("rm mnt/v/old; m deleted purge /v; m snapshot hold /v one")
            try cell.expect("m deleted restore /v/old", 8, "no deleted files")
            try cell.expect("m snapshot remove /v one", 9, "held")
            try cell.expect("m snapshot create /v one", 9, "already has")
            try cell.expect("m snapshot create /v a/b", 2, "without '/'")
            try cell.expect("m snapshot list /v/d", 8, "in the volume /v")
            try cell.expect("m volume set /v --size 1K", 9, "already has")
            try cell.expect("m volume set /v --goal 9", 2, "--goal")
            try cell.expect("mkdir mnt/v/own; mv -T mnt/v/own mnt/v/.snapshots", 1, "not permitted")
            try cell.expect("m mkdir /v/young; m mv /v/own /v/young/.snapshots", 7, "not permitted")
            try cell.expect(
                "m mkdir -p $PWD/mnt/v; m snapshot list $PWD/mnt/v", 2, "through a mount")
            try cell.expect("m snapshot list /$PWD/mnt/v", 8, "volume")
            try cell.expect("m volume create /v/d", 9, "hard link")
            try cell.expect("m volume remove /v", 9, "has snapshots")
            try cell.shell("m key new guest --path /v")
            try cell.expect("m snapshot remove /v one --key guest.key", 7, "client key")
            try cell.shell(
                """
                m snapshot release /v one; m snapshot remove /v one; m volume remove /v
                [[ $(m volume list) == "no volumes" ]]
                """)
            try cell.shell(
                """
                m mkdir /team; m key new driver --path /team --manage-volumes
                m key list | grep 'driver .*all+volumes *root'
                k() { m "$@" --key driver.key; }
                k volume create /a --size 1M --goal 1; k put guest.key /a/f; k snapshot create /a s
                test "$(k volume list | awk 'NR > 1 { print $1 }')" = /a
                k rm /a/f; k deleted purge /a; k snapshot remove /a s
                """)
            try cell.expect("m volume create / --key driver.key", 7, "below its directory")
            try cell.expect("m volume set /a --metadata 1M --key driver.key", 7, "cell's key")
            try cell.expect("m key new x --manage-volumes --read-only", 2, "cannot be combined")
        }
    }

    @Test("Diff, clone and restore follow renames, hard links and changes of type")
    func restore() throws {
        try Cell.with(small) { cell in
            try cell.makeTree()
            try cell.changeTree()
            let lines = try cell.shell("m snapshot diff /v one two").split(separator: "\n")
            for line in [
                "R /v/a/ -> /v/b/c/a/", "R /v/d/x -> /v/d/y", "- /v/gone/deep/f", "- /v/tofile",
                "+ /v/tofile/", "M /v/patched", "M /v/regrown", "M /v/empty", "+ /v/again",
                "M /v/linked", "M /v/tofile/third",
            ] {
                #expect(lines.contains(line[...]), "\(line) in \(lines)")
            }
            #expect(!lines.contains { $0.contains("odd") || $0 == "M /v/rescued" })
            #expect(try cell.shell("m snapshot diff /v two") == "")

            try cell.shell("m clone /v /copy; m clone /v/.snapshots/one/patched /file")
            try cell.expectEqual("mnt/v/.snapshots/two", "mnt/copy")
            try cell.expect("m clone /v /copy", 1, "File exists")
            try cell.expect("m clone /copy /other", 1, "must be in a volume")
            try cell.shell("m volume create /tight --files 9")
            try cell.expect("m clone /v /tight/v", 1, "--files quota of /tight (")
            #expect(names(in: cell.mount + "/tight") == [])

            for name in ["one", "two"] {
                try cell.martlet("snapshot", "restore", "/v", name)
                try cell.expectEqual("mnt/v/.snapshots/\(name)", "mnt/v")
            }
            try cell.shell("cmp mnt/file mnt/v/.snapshots/one/patched; m volume create /v/nested")
            try cell.expect("m snapshot restore /v one", 9, "nested volume /v/nested")
            #expect(try cell.shell("m snapshot list /v | grep -c before-restore") == "2\n")
        }
    }

    @Test("One home is moved from, restored and destroyed by itself")
    func oneHome() throws {
        try Cell.with(small) { cell in
            try cell.shell(
                """
                m volume create /home; m volume create /home/bob
                m volume create /home/ann --size 5M
                mkdir mnt/home/ann/d; head -c 4600k /dev/urandom > want; cp want mnt/home/ann/d/f
                m snapshot create /home monday; echo new > mnt/home/bob/work
                dd if=/dev/zero of=mnt/home/ann/d/f bs=1k count=9 conv=notrunc status=none
                mv mnt/home/ann/d/f mnt/home/ann/d/f.locked; m snapshot restore /home/ann monday
                cmp want mnt/home/ann/d/f; test "$(ls mnt/home/ann/d mnt/home/bob | xargs)" \\
                    = 'mnt/home/ann/d: f mnt/home/bob: work'
                mv mnt/home/ann/d mnt/home/bob/; m snapshot restore /home/ann/d monday
                cmp want mnt/home/ann/d/f
                """)
            let status = try cell.martlet("status", "--json").output
            let stored = try #require(status.firstMatch(of: /"content_stored": (\d+)/)?.1)
            #expect(Int(stored) ?? .max < 6 << 20, "the move or a restore has copied data")
            try cell.expect("cp mnt/home/bob/d/f mnt/home/ann/second", 1, "quota")
            try cell.expect("m snapshot restore /home/bob/work monday", 8, "did not exist")
            try cell.expect("m snapshot restore /home/ann/x/y monday", 8, "restore it instead")
            try cell.shell(
                "cd mnt/home; rm -r ann/d; ln -s ../bob ann/d; m snapshot create ../home/ann link")
            for command in [
                "snapshot restore /home/ann/d/work monday", "snapshot restore ann/d/work monday",
                "snapshot restore ann/d/ monday", "snapshot restore /home/ann/d link",
                "volume destroy /home/ann/d --yes", "volume destroy ann/d/. --yes",
                "snapshot remove ann/d s", "volume remove /home/ann/d",
                "volume demote /home/ann/d", "volume set /home/ann/d --keep-deleted 0",
                "deleted purge /home/ann/d/work",
                "volume replicate /home/ann --to $MARTLET_CELL:/home/ann/d --prune",
            ] {
                try cell.expect("cd mnt/home; m \(command)", 9, "is a symbolic link")
            }
            try cell.shell(
                """
                ln -s mnt/home local; m snapshot restore local/ann/d monday
                cmp want mnt/home/ann/d/f; test ! -L mnt/home/ann/d -a -e mnt/home/bob/work
                """)
            try cell.expect("m volume destroy /home/ann/d --yes", 8, "volume list")
            try cell.shell(
                "m snapshot schedule /home --daily 2 --nested; m snapshot create /home/bob s")
            try cell.shell("m snapshot lock /home/bob s --for 1h")
            try cell.expect("m volume destroy /home --yes", 9, "--recursive")
            try cell.expect("m volume destroy /home --recursive --yes", 9, "1 locked snapshot")
            try cell.expect("m volume destroy /home/ann", 9, "--yes")
            let output = try cell.shell("m volume destroy /home/ann --yes; ls mnt/home")
            #expect(output.contains("1 snapshot of /home (monday)") && output.hasSuffix("\nbob\n"))
            try cell.shell(
                "cmp want mnt/home/bob/d/f; test $(m deleted list /home | grep -c ann) = 0")
        }
    }

    @Test("A second cell that is fed by streams equals the first")
    func streams() throws {
        try Cell.with(small) { cell in
            try Cell.with(small) { far in
                try cell.shell(
                    "ln -s \(far.mount) far; m volume create /v --cell \(far.path)")
                try cell.makeTree()
                try cell.changeTree()
                try cell.shell(
                    "m snapshot send /v one > one; m snapshot send /v two --from one > two")
                #expect(readBytes(cell.folder + "/two").count < 300_000)
                try feed(cell, receive: "m snapshot receive /v --cell \(far.path)")
                try failOver(cell, far: "--cell \(far.path)")
            }
        }
    }

    private func feed(_ cell: Cell, receive: String) throws {
        try cell.expect("echo text | \(receive)", 1, "not a stream")
        try cell.expect("\(receive) < two", 9, "lacks the snapshot")
        try cell.shell("touch far/v/own")
        try cell.expect("\(receive) < one", 9, "empty volume")
        try cell.shell("rm far/v/own; head -c 8M one > part")
        try cell.expect("\(receive) < part", 1, "--resume")
        #expect(names(in: cell.folder + "/far/v") == [".martlet-receive"])
        try cell.shell(
            """
            position=$(\(receive) < part 2>&1 | sed 's/.*--resume //' || true)
            m snapshot send /v one --resume $position > rest; \(receive) < rest
            """)
        #expect(readBytes(cell.folder + "/rest").count < 5 << 20)
        try cell.expectEqual("mnt/v/.snapshots/one", "far/v/.snapshots/one")
        try cell.expect("\(receive) < one", 9, "already has")
        try cell.expect("touch far/v/own", 1, "Read-only")
        try cell.expect("(head -c -50 two; printf %050d 0) | \(receive)", 1, "damaged")
        try cell.shell("cmp far/v/patched mnt/v/.snapshots/one/patched; \(receive) < two")
        try cell.expectEqual("mnt/v/.snapshots/two", "far/v")
        try cell.expectEqual("mnt/v/.snapshots/one", "far/v/.snapshots/one")
    }

    /// Promotes the mirror in the middle of a stream, and sends its changes back.
    private func failOver(_ cell: Cell, far: String) throws {
        try cell.shell(
            """
            rm -r mnt/v/b; echo lost > mnt/v/lost; m snapshot create /v three
            m snapshot send /v three --from two --hold far > three
            """)
        try cell.expect("head -c -10 three | m snapshot receive /v \(far)", 1, "truncated")
        try cell.expect("m snapshot remove /v two", 9, "far")
        try cell.shell("m volume promote /v \(far)")
        try cell.expectEqual("mnt/v/.snapshots/two", "far/v")
        try cell.shell(
            """
            echo back >> far/v/b/c/f; m snapshot create /v four \(far)
            m snapshot send /v four --from two \(far) > four
            """)
        try cell.expect("m snapshot receive /v < four", 9, "--force")
        try cell.shell("m snapshot receive /v --force < four; cat mnt/v/.snapshots/before-*/lost")
        try cell.expectEqual("far/v/.snapshots/four", "mnt/v")
    }
}
