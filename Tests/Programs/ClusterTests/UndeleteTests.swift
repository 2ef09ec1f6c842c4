// `martlet deleted` with real programs, mounts and users.

import Glibc
import Testing

extension Cell {
    /// Runs a script in the volume /v. `fails CODE TEXT COMMAND…` expects an error, and `state DIR`
    /// prints the names and attributes of a tree.
    fileprivate func inVolume(_ script: String) throws {
        let prelude = """
            set -eEo pipefail; trap 'echo "failed: $BASH_COMMAND" >&2' ERR
            top=\(folder); program=\(program); m() { $program "$@"; }
            same() { [[ $1 == "$2" ]] || { echo "'$1' is not '$2'" >&2; false; }; }
            fails() {
                local code=0 text; text=$("${@:3}" 2>&1) || code=$?
                [[ $code == "$1" && $text == *"$2"* ]] || same "${*:3}: $code $text" "$1 $2"
            }
            state() { (cd $1; find . -printf '%p %M %U %G %n %s %T@\\n' | sort); }
            sql() {
                python3 -c 'if 1:
                    import os, shutil, sqlite3, sys
                    db = sqlite3.connect(sys.argv[1], isolation_level=None)
                    for text in sys.argv[2].split(";"): row = db.execute(text).fetchone()
                    print(*row or [], flush=True); exec(sys.argv[3])' "$1" "$2" "${3-db.close()}"
            }
            m volume create /v; cd $top/mnt/v

            """
        try run(["bash", "-c", prelude + script], environment: ["MARTLET_CELL": path])
    }
}

@Suite(.serialized) struct UndeleteTests {
    private let small = ["--masters", "1", "--chunkservers", "1", "--goal", "1"]

    @Test("--last returns exactly the removed tree, and no restore revives an old journal")
    func lastRemoval() throws {
        try Cell.with(small) { cell in
            try cell.inVolume(
                """
                mkdir -p t/a/b t/empty; chmod 710 t/a; echo 1 | tee t/old t/a/b/f t/deps.lock
                ln t/a/b/f t/link; fill='create table t(x); insert into t values(7)'
                sql t/db "$fill" 'open("t/x.lock", "w").close(); os.unlink("t/x.lock")'
                rm t/old; m deleted restore /v/t; same "$(sql t/db 'select x from t')" 7
                sql t/hot "pragma journal_mode=wal; $fill" 'os._exit(0)'
                rm t/old; before=$(state t); rm -rf t
                fails 0 'would restore /v/t/a/b/f' m deleted restore --last --dry-run t
                test ! -e t; fails 0 ' rm[' m deleted list $PWD/t
                m deleted restore t/a/b/f
                for round in 1 2; do m deleted restore --last t; done
                same "$(state t | grep -v '^./a\\(/b\\)\\? ')" \\
                    "$(grep -v '^./a\\(/b\\)\\? ' <<< $before)"
                same "$(sql t/hot 'select x from t')" 7
                before=$(state t); m rm -r /v/t; m deleted restore --last t
                same "$(state t)" "$before"
                sql t/db 'update t set x = 8' 'db.close(); shutil.rmtree("t")'
                m deleted restore --last t; fails 0 'skipped /v/t/x.lock' m deleted restore t
                same "$(echo t/*)" 't/a t/db t/deps.lock t/empty t/hot t/link t/old'
                m deleted restore t/x.lock; m deleted restore --all t --to all; ls all/db-journal
                rm t/a/b/f; m deleted restore --last t --to new; same $(stat -c %a new/a) 710
                sql w "pragma journal_mode=wal; $fill" 'os._exit(0)'; rm w w-*
                m deleted restore w --to x; same "$(sql x 'select x from t')" 7
                mkdir -p gone/d; touch gone/{f,d/f}
                (cd gone/d; rm -r ../../gone; m deleted restore .; m deleted restore ../f)
                ls gone/{f,d/f}
                fails 0 'does not exist' m deleted list /v/never
                fails 8 'with /v/t' m deleted purge $PWD/t
                fails 2 'has no unit' m volume set . --keep-deleted 7
                fails 0 'the cell has 1' m volume create $PWD/wide --goal 7
                cd /; fails 2 'not on a Martlet mount' m deleted list v
                """)
        }
    }

    @Test("A refused restore changes nothing")
    func refusals() throws {
        try Cell.with(small) { cell in
            try cell.inVolume(
                """
                m volume create inner --files 5; m volume create /far
                m snapshot create inner s; m snapshot send inner s | m snapshot receive /far
                mkdir t; touch t/{a,b,c} inner/{a,b,c}; ln t/c kept; rm -r t inner/*
                touch inner/{x,y}; before=$(state ..; m deleted list /)
                fails 1 quota m deleted restore .
                fails 7 mirror m deleted restore t --to /far/t
                fails 1 'hard link' m deleted restore t --to /t
                same "$(state ..; m deleted list /)" "$before"
                # The third file waits for the room of x, which is still open.
                exec 8< inner/x; rm inner/x; m deleted purge inner/x
                $program deleted restore . 8<&- &
                until [[ $(ls inner | wc -l) == 3 ]]; do kill -0 $!; done
                exec 8<&-; wait $!; ls t/a inner/{a,b,c}
                m snapshot create . s; mkdir late; touch late/f; rm late/f; m snapshot restore . s
                m deleted restore --last .; ls late/f
                """)
        }
    }

    @Test("A user without a key restores their own files", .enabled(if: geteuid() == 0))
    func withoutKey() throws {
        try Cell.with(small) { cell in
            try cell.inVolume(
                """
                chmod 755 $top; chmod 1777 .; exec 9< $program
                ann() { setpriv --reuid 1001 --regid 1001 --groups 50 "$@"; }
                bob() { setpriv --reuid 1002 --regid 1002 --groups 50 "$@"; }
                deleted="/proc/self/fd/9 deleted"; install -d -m 770 -g 50 team; mkdir closed
                ann mkdir -p team/t/d; ann touch team/t/d/{1..150}; cd team
                before=$(state t); ann rm -r t; test ! -e t
                same "$(bob $deleted list .)" 'no deleted files'
                fails 8 'no deleted files' bob $deleted restore t
                fails 0 "$PWD/t/d/150" ann $deleted list $PWD/t
                fails 7 'not writable' ann $deleted restore t --to ../closed/t
                mkdir $top/view
                fails 7 read-only unshare -m env -u MARTLET_CELL sh -c \\
                    "mount -o bind,ro . $top/view; $deleted restore $top/view/t"
                ann $deleted restore --last t; same "$(state t)" "$before"
                ann sh -ec "mkdir n; echo 1 > n/f; rm n/f; test ! -e n/f; $deleted restore n/f"
                same "$(cat n/f)" 1
                """)
        }
    }

    @Test("A writer waits for the purge of deleted files")
    func fullCell() throws {
        try Cell.with(small + ["--capacity", "256M", "--segment-size", "16MiB"]) { cell in
            try cell.inVolume(
                """
                echo 1 > note; rm note; size=$(($(df -m --output=avail . | tail -1) * 6 / 10))
                head -c ${size}M /dev/urandom > $top/data
                for round in 1 2; do dd if=$top/data of=large bs=1M conv=fsync; rm large; done
                m deleted restore /v/note
                """)
        }
    }

    @Test("A writer on full disks waits for a removed file that a client still holds")
    func fullCellWithOrphan() throws {
        try Cell.with(small + ["--capacity", "256M", "--segment-size", "16MiB"]) { cell in
            try cell.inVolume(
                """
                head -c 16M /dev/urandom > $top/data; mkdir d
                fails 1 'No space' dd if=/dev/urandom of=d/large bs=1M conv=fsync
                """)
            let (data, directory) = (cell.folder + "/data", cell.mount + "/v/d")
            let held = open(directory + "/large", O_RDONLY | O_CLOEXEC)
            try #require(held >= 0)
            let writer: Running
            do {
                defer { close(held) }
                try #require(unlink(directory + "/large") == 0)
                writer = try Running([
                    "dd", "if=\(data)", "of=\(directory)/new", "bs=1M", "conv=fsync",
                ])
                try throughout(seconds: 1, "the write waits") { writer.isRunning }
            }
            #expect(try writer.wait(limit: 120).status == 0)
            try run(["cmp", data, directory + "/new"])
        }
    }
}
