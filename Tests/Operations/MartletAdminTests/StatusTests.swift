// The summary that `martlet status` prints.

import Base
import MartletAdmin
import MartletKit
import Testing
import Wire

@Test("The status is healthy unless a server is down or files are lost")
func statusSummary() {
    #expect(StatusReport(SampleCell().overview).text.contains(": healthy, goal 3"))
    #expect(StatusReport(SampleCell(down: [4]).overview).text.contains(": degraded, goal 3"))
    let losses = LostFiles(ranges: [SampleCell.lostRange])
    let text = StatusReport(SampleCell().overview, losses: losses).text
    #expect(text.contains(": degraded, goal 3") && text.contains("files that lost data: 1"))
}

@Test("Totals include the sets that were created after a metadata restore")
func totalsAfterRestore() {
    var later = SampleCell().set
    later.configuration.set = SetID(rawValue: Limits.loadedIDs << 8)
    let overview = SampleCell().overview(.all([SampleCell().set, later]))
    #expect(StatusReport(overview).text.contains("2.0 GiB compressed"))
}

@Test("The JSON of the status keeps the order of its fields")
func statusJSON() {
    let text = StatusReport(SampleCell().overview).json.encoded()
    #expect(text.hasPrefix(#"{"schema": 1, "cell": "#))
    #expect(text.contains(#""goal": 3, "leader": 1, "configuration": 1, "#))
    #expect(text.contains(#""first_kept": 10, "connections": null}"#))
    #expect(text.contains(#""damaged": 0, "disputed": 0, "ratio": 2.0, "coded_bytes": 0, "#))
}
