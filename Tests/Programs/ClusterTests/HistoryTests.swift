// Short histories of one file on two real mounts. Scripts/histories.py enumerates them.

import Testing

@Suite(.serialized) struct HistoryTests {
    @Test("Both mounts show every change of a short history at once")
    func histories() throws {
        try Cell.with { cell in
            try cell.mountSecond()
            try cell.check(Scenario.isFull ? "histories.many" : "histories.few", limit: 3_000)
        }
    }
}
