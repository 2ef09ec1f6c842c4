// Restarts and crashes of real mount processes (K30 to K36). The cases are in Tests/Restarts.

import Glibc
import Testing

@Suite(.serialized, .enabled(if: geteuid() == 0, "bind mounts need root")) struct RestartTests {
    private func check(_ cases: String...) throws {
        try Cell.with(mounted: false) { cell in
            let environment = ["MARTLET": Cell.program, "MARTLET_CELL": cell.path]
            for words in cases {
                let script = ["python3", "-B", sources + "/Tests/Restarts/check.py"]
                let command = script + words.split(separator: " ").map(String.init)
                let outcome = try Running(command, environment: environment).wait(limit: 3_000)
                try #require(outcome.status == 0, "\(words): \(outcome.output)\(outcome.errors)")
                print(outcome.output, terminator: "")
            }
        }
    }

    @Test("Descriptors, locks and mappings survive a restart; a refused one changes nothing")
    func restart() throws { try check("restart", "idmap", "refusals") }

    @Test("They survive a crash with a keeper, which repeats reads and fails changes")
    func keeper() throws { try check("keeper", "crash_loop", "calls", "both_killed") }

    @Test("Programs get right results through restarts and kills")
    func load() throws {
        guard Scenario.isFull else { return try check("load restart 3", "load kill 2") }
        try check("load restart 100", "load kill 100", "many 10000")
    }
}
