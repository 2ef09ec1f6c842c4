// Messages of real notifiers, to a mock of sendmail and to a local web server.

import Testing

@Suite(.serialized) struct NotifyTests {
    @Test("A test message reaches each receiver, a failure is shown, and the URL stays secret")
    func commands() throws {
        try Cell.with(["--masters", "1", "--chunkservers", "1"], mounted: false) { cell in
            try cell.check("messages.commands")
        }
    }

    @Test(
        "Failed disks, a dead leader and the loss of the quorum are told",
        .enabled(if: Scenario.isChosen("messages")))
    func faults() throws {
        let cell = try Cell()
        defer { cell.remove() }
        print(try cell.check("messages.faults", limit: 1_200).output)
    }
}
