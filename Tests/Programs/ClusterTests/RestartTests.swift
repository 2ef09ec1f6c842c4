// Restarts and crashes of real mount processes (K30 to K36). The cases are in ../Scripts.

import Glibc
import Testing

@Suite(.serialized, .enabled(if: geteuid() == 0, "bind mounts need root")) struct RestartTests {
    private func check(_ cases: String...) throws {
        try Cell.with(mounted: false) { cell in
            for name in cases { try cell.check("restarts.\(name)", limit: 900) }
        }
    }

    private func load(through event: String, _ count: Int) throws {
        try Cell.with(mounted: false) { cell in
            print(try cell.check("loads.load", event, "\(count)", limit: 3_000).output)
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

    @Test("Programs get right results through restarts")
    func restartsUnderLoad() throws { try load(through: "restart", Scenario.isFull ? 100 : 3) }

    @Test("Programs get right results through kills")
    func killsUnderLoad() throws { try load(through: "kill", Scenario.isFull ? 100 : 2) }

    @Test("Ten thousand locked files survive restarts and kills", .enabled(if: Scenario.isFull))
    func manyFiles() throws {
        try Cell.with(mounted: false) { cell in
            print(try cell.check("loads.many", "10000", limit: 3_000).output)
        }
    }
}
