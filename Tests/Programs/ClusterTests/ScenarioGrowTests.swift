// A cell that grows, shrinks and is upgraded while programs write and read (proof 5).

import Base
import Glibc
import Testing

@Suite(.serialized) struct ScenarioGrowTests {
    /// Kills servers at random, several times, and starts them again.
    private func kill(
        _ times: Int, of count: Int, in scenario: Scenario, _ random: inout SeededRandom
    ) throws {
        for _ in 0..<times {
            try scenario.workload.progress(syncs: 1 + random.below(4), reads: 0, limit: 60)
            try scenario.cell.kill("chunkserver-\(1 + random.below(count))")
            try scenario.cell.up()
            try scenario.workload.progress(limit: 60)
        }
    }

    /// Applies a plan; one that a dead server made stale is made again.
    private func rebalance(_ cell: Cell) throws {
        try eventually("a plan is applied", limit: 60) {
            let plan = cell.folder + "/plan"
            try cell.martlet("rebalance", "plan", "-o", plan, "--threshold", "1")
            #expect(!readText(plan).split(separator: "\n").filter { $0.hasPrefix("move") }.isEmpty)
            return try cell.attempt(["rebalance", "apply", plan, "--detach"]).status == 0
        }
    }

    private func state(_ server: String, _ cell: Cell) throws -> String {
        let list = try cell.martlet("chunkserver", "list").output
        return list.split(separator: "\n").first { $0.hasPrefix(server + " ") }.map(String.init)
            ?? ""
    }

    /// A mount of the previous release and a new one take turns on the same files.
    private func shareFiles(withOlder older: String, _ cell: Cell) throws {
        let newer = cell.folder + "/newer"
        try cell.mount(newer)
        for seed in 1...4 {
            let places = ["\(cell.folder)/local-\(seed)", "\(older)/\(seed),\(newer)/\(seed)"]
            try run([sources + "/tools/checks/check-alike", "\(seed)", "700"] + places, limit: 600)
        }
        try run(["bash", "-ec", Self.turns], environment: ["A": older, "B": newer], limit: 600)
    }
    private static let turns = """
        count() {
            for _ in {1..50}; do
                flock $1/lock sh -c 'n=$(cat "$0"); echo $((n + 1)) >"$0"' $1/counter
                echo line >>$1/log
            done
        }
        echo 0 >$A/counter; touch $A/lock $A/log
        count $A & first=$!; count $B; wait $first
        [[ $(cat $A/counter $B/counter) == 100$'\\n'100 && $(wc -l <$B/log) == 100 ]]
        for n in {1..10}; do
            mkdir -p $A/job-$n/{a,b}; echo $n | tee $A/job-$n/{a,b}/input >/dev/null
            cat $B/job-$n/*/input >$B/job-$n/output
            [[ $(cat $A/job-$n/output) == $n$'\\n'$n ]]
            rm -r $B/job-$n; swap=$A A=$B B=$swap
        done
        """

    @Test(
        "From the previous release to this one, server by server: one short stall each",
        .enabled(if: !Scenario.older.isEmpty), arguments: Scenario.older)
    func upgrade(from release: String) throws {
        let built = try run([sources + "/tools/testing/release", release], limit: 3_600)
        let older = String(built.output.dropLast())
        try Scenario.run("UPGRADE", program: older) { scenario in
            let cell = scenario.cell
            cell.program = Cell.program
            try run([older, "volume", "create", "/", "--yes", "--cell", cell.path])
            try cell.martlet("snapshot", "create", "/", "before")
            try upgradeServers(scenario)
            try scenario.expectStalls(write: 5, read: 5)
            #expect(try cell.martlet("status").output.contains("goal 3"))
            try eventually("health names the mount, and no server, as left to upgrade") {
                try cell.attempt(["health"]).output.contains(/older release client \d+ \(.*mnt\)/)
            }
            try cell.martlet("maintenance", "start", "chunkserver-1", "--for", "1s")
            try shareFiles(withOlder: cell.mount, cell)
            try cell.martlet("snapshot", "remove", "/", "before")
            try cell.martlet("volume", "set", "/", "--keep-deleted", "0")
            // Mounts of the previous release go on with the old key.
            try cell.martlet("key", "rotate")
            try run([older, "ls", "/", "--cell", cell.path])
            try cell.kill(try cell.leader())
            try cell.up()
            try scenario.workload.progress(limit: 30)
            try encode(scenario, writtenBy: older)
        }
    }

    /// Upgrades the masters, and then the chunk servers. The switch must wait for the last one.
    private func upgradeServers(_ scenario: Scenario) throws {
        let cell = scenario.cell
        let newCommand = "m key new app --path / --s3 1:1 --umask 022 -o app.key"
        func isSwitched() throws -> Bool {
            try cell.martlet("events").output.contains("log format \(Release.current.format)")
        }
        try cell.expect(newCommand, 9, "(the leader, which cannot name the others)")
        #expect(
            try cell.attempt(["health"]).output.contains(/older release master \d \(the leader/))
        let servers = ["master-", "chunkserver-"].flatMap { kind in
            cell.members.filter { $0.hasPrefix(kind) }.sorted()
        }
        for server in servers {
            try cell.settled()
            if server == servers.last {
                try cell.expect(newCommand, 9, "upgrade and start \(server)\n")
                #expect(try cell.attempt(["health"]).output.contains("older release \(server);"))
            }
            #expect(try !isSwitched(), "\(server) is not upgraded")
            try cell.kill(server)
            try cell.up()
            try scenario.workload.progress(limit: 30)
        }
        try eventually("the log has the current format") { try isSwitched() }
        try cell.shell(newCommand)
    }

    /// The mounts of the previous release read a coded file, and can be replaced in place.
    private func encode(_ scenario: Scenario, writtenBy older: String) throws {
        let cell = scenario.cell
        try cell.shell("head -c 5000001 /dev/urandom > old; \(older) put old /old")
        try cell.shell("m volume set / --code 2+1 --cold-after 10s --yes")
        try eventually("the file is coded", limit: 120) {
            try cell.martlet("info", "/old").output.contains("shards")
        }
        try cell.shell("cmp old mnt2/old; m mount --restart mnt; m mount --restart mnt2")
        try cell.shell("cmp old mnt/old")
        try scenario.workload.progress(limit: 30)
    }

    @Test(
        "drain-server: every set keeps three replicas, and an early removal is refused",
        .enabled(if: Scenario.isChosen("drain-server")))
    func replace() throws {
        try Scenario.run("drain-server") { scenario in
            let cell = scenario.cell
            let victim = try scenario.place().primary
            try cell.martlet("chunkserver", "drain", victim, "--detach")
            try eventually("\(victim) is drained", limit: 120) {
                #expect(try scenario.place().backups.count == 2)
                if try state(victim, cell).contains(" drained ") { return true }
                let outcome = try cell.attempt(["chunkserver", "remove", victim])
                // It may have been drained in between.
                if outcome.status == 0 { return try state(victim, cell).isEmpty }
                #expect(outcome.status == 9 && outcome.errors.contains("replica"))
                return false
            }
            try scenario.expectStalls(write: 3, read: 3)
            if try !state(victim, cell).isEmpty {
                try cell.kill(victim)
                try cell.martlet("chunkserver", "remove", victim)
            }
            scenario.isShrunk = true
            try scenario.workload.progress(limit: 30)
            try scenario.copies(3, without: [victim], limit: 60)
        }
    }

    @Test(
        "grow-and-shrink: all data survives going from 3 to 6 to 4 servers, with crashes",
        .enabled(if: Scenario.isChosen("grow-and-shrink")))
    func grow() throws {
        try Scenario.run("grow-and-shrink", servers: 3, options: ["--capacity", "2GiB"]) {
            scenario in
            let cell = scenario.cell
            var random = SeededRandom(seed: UInt64(getpid()))
            let files = (0..<8).map { "\(cell.mount)/file-\($0)" }
            for (number, file) in files.enumerated() {
                try writeFile(file, noise(16 << 20, seed: UInt64(70 + number)), sync: true)
            }
            let sums = try run(["sha256sum"] + files).output

            try cell.up(["--chunkservers", "6"])
            try rebalance(cell)
            try kill(Scenario.isFull ? 8 : 4, of: 6, in: scenario, &random)
            try eventually("the plan is finished", limit: 120) {
                try cell.martlet("rebalance", "status", "--json").output.contains("\"finished\"")
            }
            // The page cache of the mount would hide what is stored.
            try run(["sh", "-c", "echo 1 >/proc/sys/vm/drop_caches"])
            #expect(try run(["sha256sum"] + files, limit: 120).output == sums)

            let leaving = ["chunkserver-2", "chunkserver-5"]
            #expect(try cell.attempt(["chunkserver", "remove", "chunkserver-2"]).status == 9)
            for server in leaving { try cell.martlet("chunkserver", "drain", server, "--detach") }
            try kill(Scenario.isFull ? 8 : 4, of: 6, in: scenario, &random)
            try eventually("two servers are drained", limit: 180) {
                try leaving.allSatisfy { try state($0, cell).contains(" drained ") }
            }
            for server in leaving {
                try cell.kill(server)
                try cell.martlet("chunkserver", "remove", server)
            }
            scenario.isShrunk = true
            try scenario.workload.progress(limit: 60)
            let place = try scenario.place()
            #expect(Set(leaving).isDisjoint(with: [place.primary] + place.backups))
            try run(["sh", "-c", "echo 1 >/proc/sys/vm/drop_caches"])
            #expect(try run(["sha256sum"] + files, limit: 120).output == sums)
        }
    }
}
