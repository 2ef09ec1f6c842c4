// Random combinations of volume operations on real cells (tools/checks/check-volumes).

import Glibc
import Testing

@Suite(.serialized) struct VolumeModelTests {
    @Test(
        "Volume operations follow their model under quotas, full disks and interruptions",
        .enabled(if: geteuid() == 0 && Scenario.isFull, "needs root"), arguments: 1...4)
    func model(seed: Int) throws {
        let place = try Cell()
        defer { place.remove() }
        let command = [sources + "/tools/checks/check-volumes", Cell.program, place.folder]
        let options = ["--seed", "\(seed)"] + (seed.isMultiple(of: 2) ? ["--kill"] : [])
        let outcome = try Running(command + options).wait(limit: 1_500)
        #expect(outcome.status == 0, "\(outcome.output.suffix(2_000))\(outcome.errors)")
    }
}
