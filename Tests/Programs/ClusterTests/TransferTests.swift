// Files go in, by the mount and by put, and come out the same, by another mount and by get.

import Base
import Glibc
import Testing

@Suite(.serialized) struct TransferTests {
    @Test(
        "Under a limit on tasks, a transfer succeeds or names the limit",
        .enabled(if: geteuid() == 0))
    func fewTasks() throws {
        try Cell.with(mounted: false) { cell in
            let tree = cell.folder + "/tree"
            mkdir(tree, 0o755)
            for index in 0..<20 { try writeFile("\(tree)/\(index)", noise(100_000, seed: 1)) }
            // The limit counts the tasks of the real user, unless a capability overrides it.
            let user = ["setpriv", "--ruid", "54321", "--bounding-set", "-sys_resource,-sys_admin"]
            for limit in [1, 3, 4, 6, 9, 12, 16, 20] {
                let put = [Cell.program, "put", "-r", tree, "/\(limit)", "--cell", cell.path]
                let outcome = try Running(user + ["prlimit", "--nproc=\(limit)"] + put).wait()
                if limit < 16, outcome.errors.contains("limit on tasks"), outcome.status == 1 {
                    continue
                }
                #expect(outcome.status == 0 && limit > 1, "\(limit): \(outcome.errors)")
                try cell.martlet("get", "-r", "/\(limit)", "\(tree)-\(limit)")
                try run(["diff", "-r", tree, "\(tree)-\(limit)"])
            }
        }
    }

    @Test("Under a limit on open files, a transfer succeeds or names the limit")
    func fewDescriptors() throws {
        try Cell.with(mounted: false) { cell in
            let file = cell.folder + "/file"
            try writeFile(file, noise(100_000, seed: 1))
            for limit in [5, 6, 8, 12, 64] {
                let put = [Cell.program, "put", file, "/\(limit)", "--cell", cell.path]
                let outcome = try Running(["prlimit", "--nofile=\(limit)"] + put).wait()
                let isRefused = outcome.status == 1 && outcome.errors.contains("open files")
                #expect(limit < 64 ? isRefused : outcome.status == 0, "\(limit): \(outcome.errors)")
            }
        }
    }

    @Test("A tree is copied with few descriptors, and a limit on address space never crashes it")
    func limitedTree() throws {
        try Cell.with(mounted: false) { cell in
            let tree = cell.folder + "/tree"
            mkdir(tree, 0o755)
            for index in 0..<300 { try writeFile("\(tree)/\(index)", noise(1_000, seed: 1)) }
            try cell.martlet("put", "-r", tree, "/tree")
            for limit in ["--nofile=100"] + [4, 5, 6, 7, 8].map({ "--as=\($0 * 100 << 20)" }) {
                let get = [Cell.program, "get", "-r", "/tree", tree + limit, "--cell", cell.path]
                let outcome = try Running(["prlimit", limit] + get).wait()
                let isRefused = outcome.status == 1 && outcome.errors.contains("ulimit -v")
                if isRefused, limit != "--as=\(800 << 20)" { continue }
                #expect(outcome.status == 0, "\(limit): \(outcome.errors.prefix(300))")
                try run(["diff", "-r", tree, tree + limit])
            }
        }
    }

    @Test("a tree of a thousand files comes back the same from a second mount and by get")
    func tree() throws {
        try Cell.with { cell in
            let tree = cell.folder + "/tree"
            var maker = TreeMaker(seed: 1, root: tree)
            try maker.make(files: 1_200, large: Scenario.isFull ? 40 : 10)
            try run(["cp", "-a", tree, cell.mount + "/copied"])
            // The mount has the directories for itself now.
            try cell.martlet("get", "-r", "/copied", cell.folder + "/got")
            #expect(TreeComparison.differences(tree, cell.folder + "/got") == [])
            try cell.martlet("put", "-r", tree, "/put")
            let second = cell.folder + "/second"
            mkdir(second, 0o755)
            try cell.martlet("mount", cell.path, second)
            #expect(TreeComparison.differences(tree, second + "/copied") == [])
            #expect(TreeComparison.differences(tree, second + "/put") == [])

            // The same again has nothing to do.
            let again = try cell.martlet("put", "-r", "--json", tree, "/put")
            #expect(number("files", in: again.output) == 0)
            #expect(number("bytes", in: again.output) == 0)
            let status = try cell.martlet("status", "--json")
            #expect(number("ratio", in: status.output)! > 1.2)
            try cell.expect("m get -r /put second/put/in", 2, "into itself")
            try cell.expect("m put -r second/put /put/in", 2, "into itself")
            try cell.martlet("rm", "-r", "/copied")
            #expect(names(in: second) == ["put"])
            try cell.martlet("umount", second)
            #expect(names(in: second) == [])
        }
    }

    @Test("an interrupted put leaves no half file and does the rest when it is run again")
    func interrupted() throws {
        try Cell.with(mounted: false) { cell in
            let tree = cell.folder + "/tree"
            var maker = TreeMaker(seed: 2, root: tree)
            try maker.make(files: 600, large: 12)
            for ending in [SIGINT, SIGKILL] {
                let put = try cell.start(["put", "-r", tree, "/put"])
                try eventually("put has begun") {
                    let listed = try cell.attempt(["du", "--json", "/put"])
                    return number("files", in: listed.output) ?? 0 > 0
                }
                put.signal(ending)
                let status = try put.wait(limit: 20).status
                #expect(status == (ending == SIGINT ? 130 : 137) || status == 0)
                if ending == SIGINT {
                    let all = try cell.martlet("du", "--json", "/put")
                    #expect(!all.output.contains(".part"))
                }
            }
            try cell.martlet("put", "-r", tree, "/put")
            try cell.martlet("get", "-r", "/put", cell.folder + "/got")
            #expect(TreeComparison.differences(tree, cell.folder + "/got") == [])
            // Nothing is left of the one that was killed.
            try cell.martlet("get", "-r", "/put", cell.folder + "/again")
            #expect(!names(below: cell.folder + "/again").contains { $0.contains(".martlet-") })
        }
    }

    @Test("with the default deadline, a command outlasts the delegation of a dead client")
    func deadHolder() throws {
        try Cell.with { cell in
            try run(["sh", "-ec", "mkdir $0/own; touch $0/own/file; sync $0/own", cell.mount])
            try cell.kill("mount")
            #expect(try cell.martlet("ls", "/own").output == "file\n")
        }
    }

    @Test("files come and go as with cp(1), names as with ls(1)")
    func habits() throws {
        try Cell.with(mounted: false) { cell in
            try subdirectory(cell)
            try sparse(cell)
            let shell = Shell(cell)
            try shell.run(Self.streams)
            try shell.run(Self.targets)
            try shell.run(Self.byteNames)
            try shell.run(Self.output)
            try shell.run(Self.sameName)
            try shell.run(CopyScripts.content)
            try shell.run(CopyScripts.links)
            try shell.run(CopyScripts.attributes)
            try shell.run(CopyScripts.tops)
            try changingSource(cell)
            guard geteuid() == 0 else { return }
            let master = try #require(cell.address(of: "master-1"))
            for script in [CopyScripts.owners, CopyScripts.permissions] {
                try shell.run(CopyScripts.users(master: master) + script)
            }
        }
    }

    /// Runs scripts in a folder of their own; `$M` is the program.
    private struct Shell {
        let cell: Cell
        let folder: String
        init(_ cell: Cell) {
            self.cell = cell
            folder = cell.folder + "/shell"
            mkdir(folder, 0o755)
        }
        /// What `-e` does not see, after `!`, must fail here.
        private static let head = """
            cd $W; umask 022; fails() { if "$@"; then return 1; fi; }
            exits() { local code=0; "${@:3}" 2> $W/errors || code=$?; cat $W/errors
                test $code = $1; grep -q -- "$2" $W/errors; }

            """

        /// The first command that fails ends it; the message has all that ran.
        func run(_ script: String) throws {
            try ClusterTests.run(
                ["bash", "-exo", "pipefail", "-c", Self.head + script],
                environment: ["MARTLET_CELL": cell.path, "M": Cell.program, "W": folder])
        }
    }

    /// Writes to a mapped page leave the file's times unchanged.
    private func changingSource(_ cell: Cell) throws {
        let (path, size) = (cell.folder + "/changing", 1 << 20)
        try writeFile(path, noise(size, seed: 4))
        try cell.martlet("put", path, "/changing")
        let script = """
            import mmap, sys
            with open(sys.argv[1], "r+b") as file: pages = mmap.mmap(file.fileno(), 0)
            for count in range(1 << 62): pages[:8] = pages[-8:] = count.to_bytes(8, "big")
            """
        let writer = try Running(["python3", "-c", script, path])
        defer { writer.signal(SIGKILL) }
        try eventually("the writer runs") { readBytes(path).prefix(2) == [0, 0] }
        // A writer that gets no CPU during a whole attempt lets the upload succeed.
        try eventually("an upload notices the writer") {
            let old = try cell.martlet("stat", "--json", "/changing").output
            let outcome = try cell.attempt(["put", path, "/changing"])
            if outcome.status == 0 { return false }
            #expect(outcome.status == 3 && outcome.errors.contains("kept changing"))
            #expect(try cell.martlet("stat", "--json", "/changing").output == old)
            return true
        }
        #expect(try !cell.martlet("ls", "/").output.contains(".part"))
    }

    /// A mount of a directory of the cell shows that directory.
    private func subdirectory(_ cell: Cell) throws {
        try cell.martlet("mkdir", "-p", "/a/b")
        try writeFile(cell.folder + "/hello", Array("hello".utf8))
        try cell.martlet("put", cell.folder + "/hello", "/a/b/")
        mkdir(cell.mount, 0o755)
        try cell.martlet("mount", "\(cell.path):/a/b", cell.mount, "-o", "ro,cache=8MiB")
        #expect(ClusterTests.names(in: cell.mount) == ["hello"])
        #expect(try cell.martlet("cat", "/a/b/hello").output == "hello")
        #expect(open(cell.mount + "/new", O_WRONLY | O_CREAT, 0o644) == -1)
        #expect(errno == EROFS)
    }

    /// A sparse file is sparse again after put and get, and there are few bytes on the way.
    private func sparse(_ cell: Cell) throws {
        let file = cell.folder + "/sparse"
        try run(["truncate", "-s", "3G", file])
        let data = noise(100_000, seed: 3)
        let descriptor = open(file, O_WRONLY | O_CLOEXEC)
        _ = data.withUnsafeBytes { pwrite(descriptor, $0.baseAddress, $0.count, 1 << 30) }
        close(descriptor)
        try cell.martlet("put", file, "/sparse")
        // The first chunk has its place from the start.
        #expect(try cell.martlet("info", "/sparse").output.contains(" 2 of 48 chunks"))
        try cell.martlet("get", "/sparse", cell.folder + "/got")
        var status = stat()
        stat(cell.folder + "/got", &status)
        #expect(status.st_size == 3 << 30)
        #expect(status.st_blocks * 512 < 1 << 20)
        #expect(try run(["cmp", "-n", "\(2 << 30)", file, cell.folder + "/got"]).status == 0)
    }

    /// Pipes, standard input and files of /proc have content; so has standard output.
    private static let streams = #"""
        seq 5000 > five
        same() { $M cat "$1" | cmp - five; }
        $M put -q <(cat five) /pipe; same /pipe
        cat five | $M put -q - /dash; same /dash
        cat five | $M put -q -r /dev/stdin /input; same /input
        mkfifo fifo; cat five > fifo & $M put -q fifo /fifo; same /fifo
        $M put -q /proc/version /version; $M cat /version | cmp - /proc/version
        cat five | fails $M put -q - / 2> errors; grep "has no name" errors
        $M get /pipe - | cmp - five
        { echo first; $M get /pipe /dev/stdout; $M get /pipe /dev/fd/1; } > twice
        cat <(echo first) five five | cmp - twice
        echo first | $M cat - /pipe | cmp - <(echo first; cat five)
        """#

    /// Only files are replaced; symbolic links and other names stay.
    private static let targets = #"""
        same() { cmp "$1" five; }
        if [ $(id -u) = 0 ]; then
            mknod null c 1 3; $M get -q /pipe null; $M get -rq /pipe null; test -c null
        fi
        cat fifo > out & $M get -q /pipe fifo; wait; same out; test -p fifo
        python3 -c 'import socket; socket.socket(socket.AF_UNIX).bind("socket")'
        fails $M get /pipe socket 2> errors; grep "is a socket" errors; test -S socket
        echo old > file; ln -s file link; $M get -q /pipe link; test -L link; same file
        echo old > file; ln file other; $M get -q /pipe file; same file; grep -x old other
        ln -s nowhere dangling; fails $M get /pipe dangling 2> errors
        grep "link to nothing" errors; test ! -e nowhere
        $M mkdir /logs; seq 10 > app-5.log; ln -s app-5.log current.log
        $M put -q current.log /logs/; $M put -rq current.log /logs/kept
        test "$($M ls /logs | tr '\n' ' ')" = "current.log kept "
        $M cat /logs/current.log | cmp - app-5.log; $M stat /logs/kept | grep -- "-> app-5.log"
        # The caller's own link is written through if it is named as the target.
        $M put -q five /logs/kept; $M stat /logs/kept | grep -- "-> app-5.log"
        $M cat /logs/app-5.log | cmp - five
        """#

    /// Names are bytes; a terminal gets them quoted, JSON in a form that can be read back.
    private static let byteNames = #"""
        $M mkdir /names; mkdir in; cd in
        for name in $'caf\xe9.txt' $'a\nb' ' x ' 'p%25?#' -r '한국 🔯' $'\e[31m' "it's"; do
            printf %s "$name" > "./$name"; $M put -q "./$name" /names/
            $M cat "/names/$name" | cmp - "./$name"; $M get -q "/names/$name" ../back
            cmp ../back "./$name"; $M stat "/names/$name" | head -1 > ../out
            grep -aqF -- "${name%%$'\n'*}" ../out
        done
        export LC_ALL=C.UTF-8
        $M ls /names | sort | cmp - <(ls -N | sort)
        terminal() { python3 -c 'import pty, sys; pty.spawn(sys.argv[1:])' "$@" | tr -d '\r'; }
        terminal $M ls /names | sort | cmp - <(ls --quoting-style=shell-escape | sort)
        $M ls --json /names | python3 -c '
        import json, os, sys
        names = (entry["name"] for entry in json.load(sys.stdin)["entries"])
        part = lambda c: bytes([ord(c) & 255]) if ord(c) >> 8 == 0x10DC else c.encode()
        assert {b"".join(map(part, name)) for name in names} == set(os.listdir(b"."))
        '
        $M mv $'/names/caf\xe9.txt' $'/names/\xff'; $M rm $'/names/\xff' "/names/"$'a\nb'
        fails $M ls $'/names/caf\xe9.txt' 2> ../errors; grep -F 'caf\351.txt' ../errors
        """#

    /// What can't be printed is an error; a reader that goes away is none.
    private static let output = #"""
        ends() {
            status=0; "${@:2}" > /dev/full 2> errors || status=$?
            test $status = $1; grep "No space left on device" errors
        }
        for words in "ls /" "stat /pipe" "du /" df "cat /pipe" status "info /pipe" "get /pipe -" \
            "verify /pipe" "ls --help" --version; do ends 1 $M $words; done
        ends 8 $M fsck; ends 3 $M health
        status=0; $M ls / >&- 2> errors || status=$?; test $status = 1
        head -c 8M /dev/zero | $M put -q - /zeros
        set +e
        for words in "cat /zeros" "get /zeros -" "get /zeros /dev/stdout"; do
            $M $words 2> errors | head -c 10 > /dev/null
            test ${PIPESTATUS[0]} = 141 -a ! -s errors || exit 1
        done
        """#

    /// Of two copies to one name one is there, always whole.
    private static let sameName = #"""
        head -c 3M /dev/urandom > small; head -c 40M /dev/urandom > large
        $M put -q small /small; $M put -q large /large
        for round in 1 2; do
            $M put -q small /both & first=$!; $M put -q large /both & second=$!
            while kill -0 $first 2> errors || kill -0 $second 2> errors; do
                size=$($M stat --json /both 2> errors | sed -n 's/.*"size": \([0-9]*\).*/\1/p') || :
                case $size in "" | 3145728 | 41943040) ;; *) exit 1 ;; esac
            done
            wait $first; wait $second
            $M get -q /small both & first=$!; $M get -q /large both & second=$!
            wait $first; wait $second; cmp small both || cmp large both
            $M get -q /both both; cmp small both || cmp large both
            $M rm /both; rm both
        done
        mkdir tree; for i in $(seq 50); do seq $i > tree/$i; done
        for i in $(seq 40); do ln tree/$i tree/hard$i; done; ln -s x tree/soft
        for tree in /tree /other /third; do
            $M put -rq tree $tree & first=$!; $M put -rq tree $tree; wait $first
        done
        $M get -rq /tree back-tree & first=$!; $M get -rq /tree back-tree; wait $first
        diff -r --no-dereference tree back-tree; test $(ls -A back-tree | wc -l) = 91
        test $($M ls /tree | wc -l) = 91; test -z "$($M ls / | grep martlet-)"
        """#
}

/// The names of all files below a directory.
private func names(below path: String) -> [String] {
    names(in: path).flatMap { name in
        [name] + names(below: "\(path)/\(name)")
    }
}
