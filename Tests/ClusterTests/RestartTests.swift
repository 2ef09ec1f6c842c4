// Restarts and crashes of real mount processes (K30 to K36). The cases are in Tests/Programs.

import Glibc
import Testing

@Suite(.serialized, .enabled(if: geteuid() == 0, "bind mounts need root")) struct RestartTests {
    private func check(_ cases: String...) throws {
        try Cell.with(mounted: false) { cell in
            for name in cases { try cell.check("restarts.\(name)", limit: 900) }
        }
    }

    @Test("Descriptors, locks and mappings survive a restart; a refused one changes nothing")
    func restart() throws { try check("restart", "idmap", "refusals", "exclusive") }

    @Test("They survive a crash with a keeper, which repeats reads and fails changes")
    func keeper() throws {
        try check(
            "keeper", "crash_loop", "calls", "shortened", "bystanders", "restart_after_loss",
            "both_killed", "dead_mount")
    }

    @Test("A successor inherits the keys and the masters", .enabled(if: Scenario.isFull))
    func inheritance() throws { try check("inheritance") }

    @Test("Programs get right results through restarts and kills")
    func load() throws {
        try Cell.with(mounted: false) { cell in
            for (event, count) in [("restart", 3), ("kill", 2)] {
                let times = "\(Scenario.isFull ? 100 : count)"
                print(try cell.check("loads.load", event, times, limit: 3_000).output)
            }
            if Scenario.isFull { print(try cell.check("loads.many", "10000", limit: 3_000).output) }
        }
    }
}
