// Calls end as on a local disk, whether a client has a directory for itself (K1) or not.

import Base
import Glibc
import Testing

@Suite(.serialized) struct AlikeTests {
    private static let tool = sources + "/tools/checks/check-alike"

    private func start(_ seed: Int, _ steps: Int, _ places: [String]) throws -> Running {
        try Running([Self.tool, "\(seed)", "\(steps)"] + places)
    }

    /// Random calls in a local folder and at these places of the cell, for each seed.
    private func compare(
        _ cell: Cell, seeds: ClosedRange<Int>, steps: Int, _ places: (String) -> [String]
    ) throws {
        for seed in seeds {
            let all = [cell.folder + "/local-\(seed)"] + places("/alike-\(seed)")
            let outcome = try start(seed, steps, all).wait()
            #expect(outcome.status == 0, "\(outcome.output)\(outcome.errors)")
        }
    }

    @Test("Random calls end as on a local disk, with a journal and with -o sync")
    func journalAndSync() throws {
        try Cell.with { cell in
            let second = cell.folder + "/second"
            try cell.mount(second, options: ["-o", "sync"])
            try compare(cell, seeds: 1...4, steps: 700) { folder in
                [cell.mount + folder, second + folder + "-sync"]
            }
        }
    }

    @Test("Random calls through two mounts in turn end as on a local disk")
    func twoMounts() throws {
        try Cell.with { cell in
            let second = cell.folder + "/second"
            try cell.mount(second)
            try compare(cell, seeds: 11...14, steps: 700) { folder in
                [cell.mount + folder + "," + second + folder]
            }
        }
    }

    @Test("Descriptors, mappings and locks on three mounts behave as on a local disk")
    func coherence() throws {
        try Cell.with { cell in
            let others = [cell.folder + "/second", cell.folder + "/third"]
            for point in others { try cell.mount(point) }
            let count = Scenario.isFull ? 160 : 16
            let command = [
                sources + "/tools/checks/check-coherence", "--count", "\(count)", cell.folder,
            ]
            let outcome = try Running(command + [cell.mount] + others).wait(limit: 900)
            #expect(outcome.status == 0, "\(outcome.output)\(outcome.errors)")
        }
    }

    @Test("Concurrent writers, readers and listers see every closed write, with delayed replies")
    func concurrentCoherence() throws {
        try Cell.with { cell in
            let second = try cell.mountSecond()
            let seconds = Scenario.isFull ? "90" : "6"
            let delays = try ["mount", "mount-2"].map { "--delay=\(try cell.pid($0))" }
            let command =
                [sources + "/tools/checks/check-coherence", "--concurrent", seconds] + delays
            let outcome = try Running(command + [cell.folder, cell.mount, second]).wait(limit: 300)
            #expect(outcome.status == 0, "\(outcome.output)\(outcome.errors)")
        }
    }

    @Test("Programs and random calls go on as on a local disk while any server is killed")
    func killedServers() throws {
        try Cell.with { cell in
            let (source, second) = (cell.folder + "/source", cell.folder + "/second")
            try cell.mount(second)
            var maker = TreeMaker(seed: 5, root: source)
            try maker.make(files: 120, large: 1)
            // What one mount writes, the other has to show.
            let script = """
                set -e
                git() { command git -c user.name=t -c user.email=t@example.org "$@"; }
                git init -q "$1"; git -C "$1" add .; git -C "$1" commit -q -m all
                for i in 1 2; do
                    git clone -q --no-hardlinks "$1" "$2/clone"; git -C "$3/clone" fsck --strict
                    mkdir "$3/copy"; tar -C "$1" -cf - . | tar -C "$3/copy" -xf -
                    diff -r --no-dereference "$1" "$2/copy"
                    diff -r --no-dereference --exclude=.git "$1" "$3/clone"
                    for j in $(seq 10); do
                        sqlite3 "$2/base" "CREATE TABLE IF NOT EXISTS t(v);
                            INSERT INTO t VALUES(randomblob(9000));"
                    done
                    test "$(sqlite3 "$3/base" "PRAGMA integrity_check; SELECT count(*) FROM t;")" \
                        = "ok
                $((10 * i))"
                    rm -r "$2/clone" "$3/copy"
                done
                """
            let programs = try Running(["sh", "-c", script, "sh", source, cell.mount, second])
            let calls = try start(31, 2_000, [cell.folder + "/local", cell.mount + "/calls"])
            let servers = cell.members.filter { !$0.hasPrefix("mount") }
            var random = SeededRandom(seed: 31)
            var isBusy: Bool { programs.isRunning || calls.isRunning }
            /// Lets the first mount serve a random number of requests.
            func serve(atMost bound: Int) throws {
                let mount = try cell.pid("mount")
                let goal = ioCount("syscr", of: mount) + random.below(bound)
                try eventually("the programs go on", limit: 120) {
                    !isBusy || ioCount("syscr", of: mount) >= goal
                }
            }
            repeat {
                try cell.kill(servers[random.below(servers.count)])
                try serve(atMost: 500)
                try cell.up()
                // The sets go on without it, but may not have all replicas at the next kill.
                try cell.settled()
                try serve(atMost: 10_000)
            } while isBusy
            for outcome in [try programs.wait(), try calls.wait()] {
                #expect(outcome.status == 0, "\(outcome.output)\(outcome.errors)")
            }
        }
    }

    @Test("What is open outlives its names, wherever they go; attributes are seen at once")
    func openFiles() throws { try Cell.with { try $0.check("one_mount.open_files") } }
}
